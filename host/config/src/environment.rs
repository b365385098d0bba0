//! Handles `VNODE_…` environment variables that are not settings, such as misspelt names and
//! variables that Kubernetes injects.

use super::settings::{SETTINGS, nearest};

/// Names of the `VNODE_…` environment variables that are not settings, but that other parts of the
/// program read.
const OTHERS: [&str; 10] = [
    "VNODE_CA_CERT",
    "VNODE_CONFIG",
    "VNODE_ENDPOINT",
    "VNODE_FAILPOINTS",
    "VNODE_LAUNCHER_PID",
    "VNODE_PASSWORD",
    "VNODE_PROGRAM",
    "VNODE_PYTHON_EXTENSIONS",
    "VNODE_TOKEN",
    "VNODE_USER",
];

/// Whether this looks like a variable that Kubernetes injects for a Service named `vnode` or
/// `vnode-…`.
pub(super) fn is_service_link(name: &str, value: &str) -> bool {
    let is_url = ["tcp://", "udp://", "sctp://"]
        .iter()
        .any(|scheme| value.starts_with(scheme));
    let names_a_port = name
        .rsplit_once("_PORT_")
        .is_some_and(|(_, rest)| rest.starts_with(|c: char| c.is_ascii_digit()));
    (name.ends_with("_PORT") && is_url)
        || names_a_port
        || name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
}

/// Returns a warning for a variable that looks like a setting but is not one. The warning omits the
/// value, which may be a secret.
pub(super) fn unknown_warning(name: &str, value: &str) -> Option<String> {
    let lower = name.to_ascii_lowercase();
    let key = lower.strip_prefix("vnode_")?;
    let is_known = OTHERS.contains(&name) || SETTINGS.iter().any(|setting| setting.env == name);
    if is_known || is_service_link(name, value) {
        return None;
    }
    let suggestion = nearest(key.trim_start_matches("limits_"))
        .map(|setting| format!("; did you mean {}?", setting.env))
        .unwrap_or_default();
    Some(format!(
        "{name} is not a setting and is ignored{suggestion}"
    ))
}
