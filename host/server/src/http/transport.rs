//! One HTTP connection, with or without TLS.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::Watcher;
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use vnode_cluster::tls::HANDSHAKE_BYTE;

use super::problem::Problem;
use crate::certificates::ListenerTls;
use crate::peer_address::PEER_HEADER;

/// Routes served in plaintext even when TLS is required, so that probes need no CA.
const WITHOUT_TLS: [&str; 2] = ["/healthz", "/readyz"];

/// Request extension that marks a request as received over TLS.
#[derive(Clone, Copy)]
pub(super) struct OverTls;

/// The TLS settings of the HTTP listener, and the peer address that it reports.
pub(super) struct Transport {
    pub(super) tls: Option<ListenerTls>,
    /// This node's peer address. It is sent in the response that refuses a plaintext request. A
    /// joining node can then find the peer port even if it lacks the HTTP listener's CA
    /// certificate.
    pub(super) peer_address: String,
}

/// The routes for connections with and without TLS.
#[derive(Clone)]
pub(super) struct Routes {
    secure: Router,
    plain: Router,
}

impl Transport {
    pub(super) fn routes(&self, router: Router) -> Routes {
        let plain = match &self.tls {
            Some(tls) if !tls.optional => {
                let refusal = from_fn_with_state(self.peer_address.clone(), require_tls);
                router.clone().layer(refusal)
            }
            _ => router.clone(),
        };
        Routes {
            secure: router,
            plain,
        }
    }
}

async fn require_tls(State(peer): State<String>, request: Request, next: Next) -> Response {
    if WITHOUT_TLS.contains(&request.uri().path()) {
        return next.run(request).await;
    }
    let problem = Problem::new(StatusCode::BAD_REQUEST, "this port requires TLS")
        .hint("use https://, and name the CA with --ca-cert or VNODE_CA_CERT");
    ([(PEER_HEADER, peer)], problem).into_response()
}

/// An accepted connection.
pub(super) struct Connection {
    pub(super) client: SocketAddr,
    pub(super) keep_alive: bool,
    pub(super) header_timeout: Duration,
    pub(super) shutdown: Watcher,
}

impl Connection {
    /// Serves requests until the connection ends. Its first byte tells whether it uses TLS.
    pub(super) async fn serve(
        self,
        socket: TcpStream,
        routes: Routes,
        tls: Option<ListenerTls>,
    ) -> io::Result<()> {
        if let Some(tls) = tls {
            let mut first = [0];
            timeout(tls.handshake_timeout, socket.peek(&mut first)).await??;
            if first == [HANDSHAKE_BYTE] {
                socket.set_nodelay(true)?;
                let handshake = TlsAcceptor::from(tls.certificate.config()).accept(socket);
                // Boxed, because a rustls connection is large.
                let stream = Box::new(timeout(tls.handshake_timeout, Box::pin(handshake)).await??);
                return self.serve_http(stream, routes.secure, Some(OverTls)).await;
            }
        }
        self.serve_http(socket, routes.plain, None).await
    }

    async fn serve_http<S>(self, stream: S, router: Router, tls: Option<OverTls>) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (router, client) = (TowerToHyperService::new(router), self.client);
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(ConnectInfo(client));
            if let Some(marker) = tls {
                request.extensions_mut().insert(marker);
            }
            router.call(request)
        });
        let connection = http1::Builder::new()
            .keep_alive(self.keep_alive)
            .timer(TokioTimer::new())
            .header_read_timeout(self.header_timeout)
            .serve_connection(TokioIo::new(stream), service);
        self.shutdown
            .watch(connection)
            .await
            .map_err(io::Error::other)
    }
}
