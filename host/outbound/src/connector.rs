//! Opens connections: name resolution, TCP and TLS. It uses no proxy, which could reach endpoints
//! that are not allowed.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use parking_lot::Mutex;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, RootCertStore};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::alpn::Negotiator;

const CONNECT_WITHIN: Duration = Duration::from_secs(30);
/// The kernel probes a silent connection, which also keeps it known to address translators.
const PROBE_AFTER: Duration = Duration::from_secs(60);
/// How long the result of a lookup is reused.
const RESOLVED_FOR: Duration = Duration::from_secs(1);

pub(crate) type Tcp = HttpConnector<Resolver>;

/// A connector that trusts the system's CAs and Mozilla's. Reading those blocks the thread.
pub(crate) fn connector() -> Result<Negotiator, rustls::Error> {
    let mut roots = RootCertStore::from_iter(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    roots.add_parsable_certificates(system_roots());
    trusting(roots)
}

pub(crate) fn system_roots() -> Vec<CertificateDer<'static>> {
    let system = rustls_native_certs::load_native_certs();
    for error in system.errors {
        tracing::warn!(%error, "cannot read some of the system's CA certificates");
    }
    system.certs
}

#[expect(deprecated, reason = "ring needs only a C compiler; see build.md")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

pub(crate) fn trusting(roots: RootCertStore) -> Result<Negotiator, rustls::Error> {
    let tls = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let mut tcp = HttpConnector::new_with_resolver(Resolver::default());
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_WITHIN));
    tcp.set_keepalive(Some(PROBE_AFTER));
    Ok(Negotiator::new(&tcp, &tls))
}

type Addresses = std::vec::IntoIter<SocketAddr>;
type Lookup = Shared<BoxFuture<'static, Result<Addresses, String>>>;

/// Resolves each name on one thread, however many requests wait for it. hyper's resolver would
/// occupy the blocking threads on which an executor reads from disk.
#[derive(Clone, Default)]
pub(crate) struct Resolver(Arc<Mutex<BTreeMap<String, (Lookup, Instant)>>>);

impl tower_service::Service<Name> for Resolver {
    type Response = Addresses;
    type Error = String;
    type Future = Lookup;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), String>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Lookup {
        let (key, mut lookups) = (name.to_string(), self.0.lock());
        lookups.retain(|_, (lookup, begun)| {
            begun.elapsed() < RESOLVED_FOR || lookup.clone().now_or_never().is_none()
        });
        let begin = || (look_up(name).boxed().shared(), Instant::now());
        lookups.entry(key).or_insert_with(begin).0.clone()
    }
}

#[allow(clippy::disallowed_methods, reason = "the simulator has no HTTP")]
async fn look_up(name: Name) -> Result<Addresses, String> {
    let (sender, found) = oneshot::channel();
    let resolve = move || drop(sender.send((name.as_str(), 0).to_socket_addrs()));
    let thread = std::thread::Builder::new().name("resolver".into());
    thread.spawn(resolve).map_err(|why| why.to_string())?;
    let found = found.await.map_err(|why| why.to_string())?;
    found.map_err(|why| why.to_string())
}
