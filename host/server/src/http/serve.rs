//! Accepts HTTP connections, and enforces the connection limit and request read timeouts.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use hyper_util::server::graceful::GracefulShutdown;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinHandle;
use tokio_stream::StreamExt;
use vnode_config::Limits;

use super::Node;
use super::problem::Problem;
use super::transport::{Connection, Transport};
use crate::open_files::http_connections_max;

/// Delay before retrying after `accept` fails, usually because file descriptors ran out.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// The deadline for a whole request body, as a multiple of the timeout for each chunk. It is long
/// enough for a slow component upload, but stops a client from holding a connection forever by
/// sending very slowly.
const BODY_TIMEOUT_FACTOR: u32 = 20;

/// Maximum number of open connections beyond the connection limit.
const OVERFLOW_MAX: usize = 32;
/// Minimum lifetime of an over-limit connection before a newer one evicts it.
const OVERFLOW_GRACE: Duration = Duration::from_millis(50);

/// Serves the routes until `end` fires, then finishes the requests in progress.
///
/// A connection beyond the connection limit may still make one read-only request, so idle clients
/// cannot block health checks. A connection that sends no request headers within
/// `request_read_timeout` is closed.
pub(super) async fn serve(
    listener: TcpListener,
    router: Router,
    limits: &Limits,
    transport: Transport,
    end: oneshot::Receiver<()>,
) {
    let open = GracefulShutdown::new();
    tokio::select! {
        // Dropping the sender also stops the server.
        _ = end => {}
        never = accept(&listener, router, limits, &transport, &open) => match never {},
    }
    drop(listener);
    open.shutdown().await;
}

async fn accept(
    listener: &TcpListener,
    router: Router,
    limits: &Limits,
    transport: &Transport,
    open: &GracefulShutdown,
) -> std::convert::Infallible {
    let read_only = transport.routes(router.clone().layer(from_fn(refuse_changes)));
    let all = transport.routes(router);
    let permits = Arc::new(Semaphore::new(http_connections_max(limits)));
    let mut overflow = Overflow::default();
    loop {
        let (stream, client) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept an HTTP connection");
                tokio::time::sleep(ACCEPT_RETRY).await;
                continue;
            }
        };
        let permit = Arc::clone(&permits).try_acquire_owned().ok();
        let within_limit = permit.is_some();
        let routes = if within_limit { &all } else { &read_only };
        let connection = Connection {
            client,
            keep_alive: within_limit,
            header_timeout: limits.request_read_timeout,
            shutdown: open.watcher(),
        };
        let connection = connection.serve(stream, routes.clone(), transport.tls.clone());
        let task = tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "HTTP connection failed");
            }
            drop(permit);
        });
        if !within_limit {
            overflow.add(task).await;
        }
    }
}

/// The connections beyond the limit, oldest first, with the times at which they were accepted.
#[derive(Default)]
struct Overflow(VecDeque<(Instant, JoinHandle<()>)>);

impl Overflow {
    /// Adds a connection. If that exceeds `OVERFLOW_MAX`, closes the oldest before returning.
    async fn add(&mut self, task: JoinHandle<()>) {
        self.0.retain(|(_, task)| !task.is_finished());
        self.0.push_back((Instant::now(), task));
        if self.0.len() > OVERFLOW_MAX
            && let Some((accepted, mut oldest)) = self.0.pop_front()
        {
            let grace = OVERFLOW_GRACE.saturating_sub(accepted.elapsed());
            if tokio::time::timeout(grace, &mut oldest).await.is_err() {
                oldest.abort();
                drop(oldest.await);
            }
        }
    }
}

/// Refuses mutating requests on an over-limit connection, which may be closed mid-request.
async fn refuse_changes(request: Request, next: Next) -> Response {
    if request.method().is_safe() {
        return next.run(request).await;
    }
    let detail = "too many HTTP connections (connections_max)";
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, detail)
        .code("BUSY")
        .hint("close idle connections and retry, or raise connections_max and the open-file limit")
        .into_response()
}

/// Middleware that responds with 408 if the request body does not arrive in time.
pub(super) async fn body_timeout(State(node): Node, request: Request, next: Next) -> Response {
    let read_timeout = node.config.limits.request_read_timeout;
    let late = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&late);
    let until = Instant::now() + read_timeout * BODY_TIMEOUT_FACTOR;
    let request = request.map(|body| {
        let parts = body.into_data_stream().timeout(read_timeout);
        Body::from_stream(parts.map(move |part| match part {
            Ok(part) if Instant::now() < until => part,
            _ => {
                seen.store(true, Ordering::Relaxed);
                Err(axum::Error::new(std::io::Error::from(ErrorKind::TimedOut)))
            }
        }))
    });
    let answer = next.run(request).await;
    if !late.load(Ordering::Relaxed) {
        return answer;
    }
    let detail =
        format!("the body did not come in time (request_read_timeout is {read_timeout:?})");
    Problem::new(StatusCode::REQUEST_TIMEOUT, detail).into_response()
}
