//! One HTTP connection, with or without TLS.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{ConnectInfo, Request};
use axum::response::{IntoResponse, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::Watcher;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use vnode_cluster::tls::HANDSHAKE_BYTE;

use super::placement::{Placement, Socket};
use super::problem::Problem;
use crate::certificates::ListenerTls;
use crate::peer_address::PEER_HEADER;

/// Routes served in plaintext even when TLS is required, so that probes need no CA.
const WITHOUT_TLS: [&str; 2] = ["/healthz", "/readyz"];

/// Request extension that marks a request as received over TLS.
#[derive(Clone, Copy)]
pub(super) struct OverTls;

/// Answers the requests of a listener.
pub(super) trait Handler: Send + Sync + 'static {
    /// Answers one request. The handler can use `placement` to move the request's connection to
    /// another thread.
    fn handle(
        &self,
        request: Request<Incoming>,
        placement: &Placement,
    ) -> impl Future<Output = Response> + Send;
}

/// The settings that all connections of the HTTP listener share.
pub(super) struct Transport {
    pub(super) tls: Option<ListenerTls>,
    /// This node's peer address. It is sent in the response that refuses a plaintext request. A
    /// joining node can then find the peer port even if it lacks the HTTP listener's CA
    /// certificate.
    pub(super) peer_address: String,
}

/// An accepted connection.
pub(super) struct Connection<H> {
    pub(super) handler: Arc<H>,
    pub(super) transport: Arc<Transport>,
    pub(super) placement: Arc<Placement>,
    pub(super) client: SocketAddr,
    /// A connection beyond the connection limit may make only one request, which must be read-only.
    pub(super) within_limit: bool,
    pub(super) header_timeout: Duration,
}

impl<H: Handler> Connection<H> {
    /// Serves requests until the connection ends. Its first byte tells whether it uses TLS.
    pub(super) async fn serve(self, socket: TcpStream, shutdown: Watcher) -> io::Result<()> {
        let placement = Arc::clone(&self.placement);
        if let Some(tls) = &self.transport.tls {
            let mut first = [0];
            timeout(tls.handshake_timeout, socket.peek(&mut first)).await??;
            if first == [HANDSHAKE_BYTE] {
                socket.set_nodelay(true)?;
                let socket = Socket::new(socket, placement);
                let handshake = TlsAcceptor::from(tls.certificate.config()).accept(socket);
                // Box the handshake and the stream, because a rustls connection is large.
                let stream = Box::new(timeout(tls.handshake_timeout, Box::pin(handshake)).await??);
                return self.serve_http(stream, Some(OverTls), shutdown).await;
            }
        }
        let socket = Socket::new(socket, placement);
        self.serve_http(socket, None, shutdown).await
    }

    async fn serve_http<S>(
        self,
        stream: S,
        tls: Option<OverTls>,
        shutdown: Watcher,
    ) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let mut builder = http1::Builder::new();
        builder
            .keep_alive(self.within_limit)
            .timer(TokioTimer::new())
            .header_read_timeout(self.header_timeout);
        let this = Arc::new(self);
        let service = service_fn(move |request| Arc::clone(&this).respond(request, tls));
        let connection = builder.serve_connection(TokioIo::new(stream), service);
        shutdown.watch(connection).await.map_err(io::Error::other)
    }

    async fn respond(
        self: Arc<Self>,
        mut request: Request<Incoming>,
        tls: Option<OverTls>,
    ) -> Result<Response, Infallible> {
        if let Some(marker) = tls {
            request.extensions_mut().insert(marker);
        } else if self.transport.requires_tls(request.uri().path()) {
            return Ok(self.transport.refuse_plaintext());
        }
        // A connection that exceeds the connection limit may be closed in the middle of a request,
        // so refuse its requests that have side effects.
        if !self.within_limit && !request.method().is_safe() {
            return Ok(too_many_connections());
        }
        request.extensions_mut().insert(ConnectInfo(self.client));
        Ok(self.handler.handle(request, &self.placement).await)
    }
}

impl Transport {
    fn requires_tls(&self, path: &str) -> bool {
        self.tls.as_ref().is_some_and(|tls| !tls.optional) && !WITHOUT_TLS.contains(&path)
    }

    fn refuse_plaintext(&self) -> Response {
        let problem = Problem::bad_request("this port requires TLS")
            .hint("use https://, and specify the CA certificate with --ca-cert or VNODE_CA_CERT");
        ([(PEER_HEADER, self.peer_address.clone())], problem).into_response()
    }
}

fn too_many_connections() -> Response {
    let detail = "too many HTTP connections (connections_max)";
    Problem::unavailable(detail)
        .code("BUSY")
        .hint("close idle connections and retry, or raise connections_max and the open-file limit")
        .into_response()
}
