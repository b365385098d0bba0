//! The metric that reports when the node's certificates expire.

use std::fmt;

use super::family::Exposition;
use crate::health::HealthReport;

pub(super) fn encode(health: &HealthReport, out: &mut Exposition<'_>) -> fmt::Result {
    let expiries = health.certificates.get().map(|all| all.expiries());
    let Some(expiries) = expiries.filter(|expiries| !expiries.is_empty()) else {
        return Ok(());
    };
    let name = "tls_certificate_expiry_timestamp_seconds";
    let help = "Expiry time of each TLS certificate in use, in seconds since 1970";
    let mut family = out.gauges(name, help)?;
    for expiry in expiries {
        let labels = [("certificate", expiry.certificate)];
        family.add(labels, expiry.not_after)?;
    }
    Ok(())
}
