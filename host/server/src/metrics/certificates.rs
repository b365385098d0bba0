//! The metric that reports when the node's certificates expire.

use std::fmt;

use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use crate::health::HealthReport;

pub(super) fn encode(health: &HealthReport, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let expiries = health.certificates.get().map(|all| all.expiries());
    let Some(expiries) = expiries.filter(|expiries| !expiries.is_empty()) else {
        return Ok(());
    };
    let name = "tls_certificate_expiry_timestamp_seconds";
    let help = "Expiry time of each TLS certificate in use, in seconds since 1970";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for expiry in expiries {
        let labels = [("certificate", expiry.certificate)];
        family
            .encode_family(&labels)?
            .encode_gauge(&expiry.not_after)?;
    }
    Ok(())
}
