//! The metric that reports when the node's certificates expire.

use std::fmt;

use super::family::Exposition;
use crate::health::HealthReport;

pub(super) fn encode(health: &HealthReport, out: &mut Exposition<'_>) -> fmt::Result {
    let files = health
        .certificates
        .get()
        .into_iter()
        .flat_map(|all| all.expiries());
    let mut expiries = Vec::from_iter(files.map(|one| (one.certificate, one.not_after)));
    expiries.extend(
        health
            .web
            .get()
            .and_then(|web| Some(("acme", web.acme_expiry()?))),
    );
    if expiries.is_empty() {
        return Ok(());
    }
    let name = "tls_certificate_expiry_timestamp_seconds";
    let help = "Expiry time of each TLS certificate in use, in seconds since 1970";
    let mut family = out.gauges(name, help)?;
    for (certificate, not_after) in expiries {
        family.add([("certificate", certificate)], not_after)?;
    }
    Ok(())
}
