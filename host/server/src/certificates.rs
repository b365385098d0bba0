//! The certificates of a node: reloads them on change and on SIGHUP, and reports their expiry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use parking_lot::Mutex;
use tokio::signal::unix::Signal;
use vnode_cluster::tls::{ClientTls, Expiry, Reload, Tls, TlsError};
use vnode_config::Config;
use vnode_ring::NodeName;

use crate::problem::Problem;

/// How often the certificate files are checked for changes.
const POLL_EVERY: Duration = Duration::from_secs(1);

/// How the RESP and HTTP listeners use TLS.
#[derive(Clone)]
pub(crate) struct ListenerTls {
    pub(crate) certificate: Arc<ClientTls>,
    /// Whether clients without TLS are served too.
    pub(crate) optional: bool,
    pub(crate) handshake_timeout: Duration,
}

/// The certificates for peers, for clients and for the web listener. Each is optional.
pub(crate) struct Certificates {
    pub(crate) peer: Option<Arc<Tls>>,
    pub(crate) client: Option<ListenerTls>,
    web: Option<Arc<ClientTls>>,
    warn_within: Duration,
    /// The error of the latest failed reload, keyed by `peer`, `client` or `web`.
    failures: Mutex<BTreeMap<&'static str, TlsError>>,
}

impl Certificates {
    pub(crate) fn load(config: &Config, node: &NodeName) -> Result<Certificates, TlsError> {
        let peer = config.tls_dir.as_deref();
        let peer = peer
            .map(|directory| Tls::load(directory, node))
            .transpose()?;
        let client = config.client_tls_dir.as_deref();
        let client = client.map(ClientTls::load).transpose()?;
        let web = config
            .web
            .tls_dir
            .as_deref()
            .map(ClientTls::load)
            .transpose()?;
        Ok(Certificates {
            peer: peer.map(Arc::new),
            client: client.map(|certificate| ListenerTls {
                certificate: Arc::new(certificate),
                optional: config.client_tls_optional,
                handshake_timeout: config.limits.request_read_timeout,
            }),
            web: web.map(Arc::new),
            warn_within: config.tls_expiry_warning,
            failures: Mutex::default(),
        })
    }

    fn all(&self) -> impl Iterator<Item = (&'static str, &dyn Reload)> {
        let peer = self.peer.iter().map(|tls| ("peer", &**tls as &dyn Reload));
        let client = self.client.iter();
        let web = self.web.iter().map(|tls| ("web", &**tls as &dyn Reload));
        peer.chain(client.map(|tls| ("client", &*tls.certificate as &dyn Reload)))
            .chain(web)
    }

    /// The web listener's certificate: its own, or else that of the other listeners.
    pub(crate) fn for_web(&self) -> Option<Arc<ClientTls>> {
        let shared = self.client.as_ref().map(|tls| &tls.certificate);
        self.web.as_ref().or(shared).cloned()
    }

    /// Reloads the certificates on change or SIGHUP until the node stops.
    #[allow(clippy::disallowed_methods, reason = "not simulated")]
    pub(crate) async fn watch(self: Arc<Self>, mut hangup: Signal) {
        let has_any = self.all().next().is_some();
        loop {
            let force = tokio::select! {
                Some(()) = hangup.recv() => true,
                () = tokio::time::sleep(POLL_EVERY), if has_any => false,
                else => return,
            };
            if !has_any {
                tracing::info!("SIGHUP ignored: this node has no certificates to reload");
                continue;
            }
            let certificates = Arc::clone(&self);
            drop(tokio::task::spawn_blocking(move || certificates.reload(force)).await);
        }
    }

    fn reload(&self, force: bool) {
        for (certificate, source) in self.all() {
            match source.reload(force) {
                Ok(reloaded) => {
                    self.failures.lock().remove(certificate);
                    if reloaded {
                        tracing::info!(certificate, "certificate reloaded");
                    }
                }
                Err(error) => {
                    let summary = error.summary();
                    let earlier = self.failures.lock().insert(certificate, error);
                    // Unless SIGHUP forced the reload, log only the first of consecutive failures,
                    // because every poll retries the reload. Errors cannot be deduplicated by their
                    // text, which may contain the current time.
                    if force || earlier.is_none() {
                        tracing::warn!(certificate, error = summary, "certificate not reloaded");
                    }
                }
            }
        }
    }

    /// When the certificates in use expire.
    pub(crate) fn expiries(&self) -> Vec<Expiry> {
        // The web listener's files are loaded like those for clients, and would get their labels.
        let expiries = |(name, source): (&'static str, &dyn Reload)| {
            let label = move |expiry: Expiry| match (name, expiry.certificate) {
                ("web", "client_ca") => Expiry {
                    certificate: "web_ca",
                    ..expiry
                },
                ("web", _) => Expiry {
                    certificate: "web",
                    ..expiry
                },
                _ => expiry,
            };
            source.expiries().into_iter().map(label)
        };
        self.all().flat_map(expiries).collect()
    }

    /// Returns the health problems of the certificates: failed reloads, and past or imminent
    /// expiry.
    pub(crate) fn problems(&self, now_ms: u64) -> Vec<Problem> {
        let now = Duration::from_millis(now_ms);
        let expiries = self.expiries();
        let expiring = expiries
            .iter()
            .filter_map(|one| expiring(one, now, self.warn_within));
        let failures = self.failures.lock();
        let failed = failures.iter().map(|(certificate, error)| {
            let why = error.summary();
            let text = format!("the previous {certificate} certificate stays in use: {why}");
            Problem::new("certificate_reload_failed", text, error.remedy()).about(certificate)
        });
        expiring.chain(failed).collect()
    }
}

/// Reports a certificate that has expired or soon will. `now` is the time since the Unix epoch.
fn expiring(expiry: &Expiry, now: Duration, warn_within: Duration) -> Option<Problem> {
    let not_after = Duration::from_secs(expiry.not_after.try_into().unwrap_or(0));
    let (code, verb) = match not_after.checked_sub(now) {
        None => ("certificate_expired", "expired"),
        Some(left) if left < warn_within => ("certificate_expiring", "expires"),
        Some(_) => return None,
    };
    let Expiry {
        certificate, file, ..
    } = expiry;
    let date = humantime::format_rfc3339_seconds(UNIX_EPOCH + not_after);
    let text = format!(
        "the {certificate} certificate {} {verb} at {date}",
        file.display()
    );
    let hint = "replace the certificate files, which the node reloads automatically; new \
                connections fail with an expired certificate";
    Some(Problem::new(code, text, hint).about(certificate))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_close_to_expiry_is_reported_as_a_health_problem() {
        let expiry = Expiry {
            certificate: "peer",
            file: "/certs/node.pem".into(),
            not_after: 1000,
        };
        let at = |now| expiring(&expiry, Duration::from_secs(now), Duration::from_secs(100));
        assert!(at(900).is_none());
        assert_eq!(at(901).unwrap().code, "certificate_expiring");
        let expired = at(1001).unwrap();
        assert_eq!(expired.code, "certificate_expired");
        assert_eq!(
            expired.text,
            "the peer certificate /certs/node.pem expired at 1970-01-01T00:16:40Z"
        );
    }
}
