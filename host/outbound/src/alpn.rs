//! Chooses the HTTP version of a TLS connection: HTTP/2 only if the endpoint does not agree to
//! HTTP/1.1, like Apple's push service.
//!
//! Most servers would pick HTTP/2 if both were offered. All requests to one of them would then share
//! a connection, and wait for each other once long streams have used up its limit.

use std::collections::BTreeSet;
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::{AlertDescription, ClientConfig};
use tokio::net::TcpStream;
use tower_service::Service;

use crate::connector::Tcp;

const HTTP_1: &[u8] = b"http/1.1";
const HTTP_2: &[u8] = b"h2";
/// The endpoints that are remembered. Forgetting one costs a handshake.
const ENDPOINTS_MAX: usize = 1024;

type Stream = MaybeHttpsStream<TokioIo<TcpStream>>;
type Failure = Box<dyn Error + Send + Sync>;

/// Offers HTTP/1.1, and connects again with both versions if that is not accepted. Nothing has been
/// sent by then.
#[derive(Clone)]
pub(crate) struct Negotiator {
    only_http_1: HttpsConnector<Tcp>,
    both: HttpsConnector<Tcp>,
    /// The endpoints that have not accepted the first offer.
    declined: Arc<Mutex<BTreeSet<String>>>,
}

impl Negotiator {
    pub(crate) fn new(tcp: &Tcp, tls: &ClientConfig) -> Negotiator {
        let offering = |protocols: &[&[u8]]| {
            let mut tls = tls.clone();
            tls.alpn_protocols = protocols.iter().map(|one| one.to_vec()).collect();
            HttpsConnector::from((tcp.clone(), tls))
        };
        Negotiator {
            only_http_1: offering(&[HTTP_1]),
            both: offering(&[HTTP_1, HTTP_2]),
            declined: Arc::default(),
        }
    }

    async fn connect(mut self, uri: Uri) -> Result<Stream, Failure> {
        let endpoint = uri.authority().map(ToString::to_string).unwrap_or_default();
        if !self.declined.lock().contains(&endpoint) {
            let first = self.only_http_1.call(uri.clone()).await;
            if !is_declined(&first) {
                return first;
            }
            let mut declined = self.declined.lock();
            if declined.len() >= ENDPOINTS_MAX {
                declined.pop_first();
            }
            declined.insert(endpoint);
        }
        self.both.call(uri).await
    }
}

impl Service<Uri> for Negotiator {
    type Response = Stream;
    type Error = Failure;
    type Future = BoxFuture<'static, Result<Stream, Failure>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        Box::pin(self.clone().connect(uri))
    }
}

/// A server declines with an alert (RFC 7301), or by choosing no protocol.
fn is_declined(handshake: &Result<Stream, Failure>) -> bool {
    match handshake {
        Ok(MaybeHttpsStream::Http(_)) => false,
        Ok(MaybeHttpsStream::Https(tls)) => tls.inner().get_ref().1.alpn_protocol().is_none(),
        Err(failure) => {
            let mut cause: &(dyn Error + 'static) = &**failure;
            while let Some(inner) = cause.downcast_ref().and_then(io::Error::get_ref) {
                cause = inner;
            }
            let alert = rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol);
            cause.downcast_ref() == Some(&alert)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use bytes::Bytes;
    use http::Version;
    use http_body_util::Full;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioExecutor;
    use rustls::server::Acceptor;
    use rustls::{RootCertStore, ServerConfig};
    use tokio::net::TcpListener;
    use tokio_rustls::LazyConfigAcceptor;

    use super::*;
    use crate::{client, connector};

    /// Serves HTTP in the version that ALPN has chosen. Unless it `alerts`, the server chooses no
    /// protocol if it has none in common with the client.
    async fn serve(listener: TcpListener, tls: ServerConfig, alerts: bool) {
        loop {
            let (socket, mut tls) = (listener.accept().await.unwrap().0, tls.clone());
            let start = LazyConfigAcceptor::new(Acceptor::default(), socket)
                .await
                .unwrap();
            let offered = Vec::from_iter(start.client_hello().alpn().unwrap().map(Vec::from));
            (tls.alpn_protocols).retain(|one| alerts || offered.contains(one));
            let Ok(stream) = start.into_stream(Arc::new(tls)).await else {
                continue;
            };
            let is_http_2 = stream.get_ref().1.alpn_protocol() == Some(HTTP_2);
            let answer =
                |_| async { Ok::<_, Infallible>(http::Response::new(Full::<Bytes>::default())) };
            let (stream, service) = (TokioIo::new(stream), service_fn(answer));
            if is_http_2 {
                let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                tokio::spawn(builder.serve_connection(stream, service));
            } else {
                tokio::spawn(
                    hyper::server::conn::http1::Builder::new().serve_connection(stream, service),
                );
            }
        }
    }

    #[tokio::test]
    async fn only_an_endpoint_that_declines_http_1_gets_http_2() {
        let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(own.cert.der().clone()).unwrap();
        let key = own.signing_key.serialize_der().try_into().unwrap();
        let mut tls = ServerConfig::builder_with_provider(connector::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], key)
            .unwrap();
        let pool = client::pool_of(connector::trusting(roots).unwrap());
        for (protocols, alerts, expected) in [
            (&[HTTP_2, HTTP_1][..], true, Version::HTTP_11),
            (&[], false, Version::HTTP_11),
            (&[HTTP_2], true, Version::HTTP_2),
            (&[HTTP_2], false, Version::HTTP_2),
        ] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("https://{}/", listener.local_addr().unwrap());
            tls.alpn_protocols = protocols.iter().map(|one| one.to_vec()).collect();
            tokio::spawn(serve(listener, tls.clone(), alerts));
            let response = pool.get(url.parse().unwrap()).await.unwrap();
            assert_eq!(response.version(), expected, "{protocols:?} {alerts}");
        }
    }
}
