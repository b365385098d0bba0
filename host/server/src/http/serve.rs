//! Accepts HTTP connections, and enforces the connection limit.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper_util::server::graceful::GracefulShutdown;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinHandle;
use vnode_cluster::net::next_connection;
use vnode_config::Limits;

use super::placement::Placement;
use super::transport::{Connection, Handler, Transport};
use crate::open_files::http_connections_max;

/// Maximum number of open connections beyond the connection limit.
const OVERFLOW_MAX: usize = 32;
/// How long a connection beyond the connection limit is kept before a newer connection may evict
/// it.
const OVERFLOW_GRACE: Duration = Duration::from_millis(50);

/// Serves requests until `end` fires, then finishes the requests in progress.
///
/// A connection beyond the connection limit may still make one read-only request, so idle clients
/// cannot block health checks. A connection that sends no request headers within
/// `request_read_timeout` is closed.
pub(super) async fn serve(
    listener: TcpListener,
    handler: Arc<impl Handler>,
    limits: &Limits,
    transport: Transport,
    end: oneshot::Receiver<()>,
) {
    let (open, transport) = (GracefulShutdown::new(), Arc::new(transport));
    tokio::select! {
        // Dropping the sender of `end` stops the server, just as sending on it does.
        _ = end => {}
        never = accept(&listener, &handler, limits, &transport, &open) => match never {},
    }
    drop(listener);
    open.shutdown().await;
}

async fn accept(
    listener: &TcpListener,
    handler: &Arc<impl Handler>,
    limits: &Limits,
    transport: &Arc<Transport>,
    open: &GracefulShutdown,
) -> std::convert::Infallible {
    let permits = Arc::new(Semaphore::new(http_connections_max(limits)));
    let mut overflow = Overflow::default();
    loop {
        let (stream, client) = next_connection("HTTP", || listener.accept()).await;
        let permit = Arc::clone(&permits).try_acquire_owned().ok();
        let within_limit = permit.is_some();
        let placement = Arc::new(Placement::default());
        let connection = Connection {
            handler: Arc::clone(handler),
            transport: Arc::clone(transport),
            placement: Arc::clone(&placement),
            client,
            within_limit,
            header_timeout: limits.request_read_timeout,
        };
        let shutdown = open.watcher();
        let task = tokio::spawn(placement.run(Box::pin(async move {
            if let Err(error) = connection.serve(stream, shutdown).await {
                tracing::debug!(%error, "HTTP connection failed");
            }
            drop(permit);
        })));
        if !within_limit {
            overflow.add(task).await;
        }
    }
}

/// The connections beyond the limit, oldest first, with the times at which they were accepted.
#[derive(Default)]
struct Overflow(VecDeque<(Instant, JoinHandle<()>)>);

impl Overflow {
    /// Adds a connection. If there are then more than `OVERFLOW_MAX` connections, closes the oldest
    /// one before returning.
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
