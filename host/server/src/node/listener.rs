//! The RESP listener.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use vnode_runtime::peer::net;
use vnode_runtime::scheduler::load::first_with_time;

use crate::about::About;

/// Takes clients in and gives each to an executor.
pub(super) async fn accept(listener: net::TcpListener, about: Arc<About>) {
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                // Out of file descriptors, most likely: it passes when clients leave.
                tracing::warn!(%error, "a client could not be accepted");
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        admit(stream, &about);
    }
}

/// Gives a client to an executor, unless there are too many.
pub(super) fn admit(stream: net::TcpStream, about: &About) {
    let inboxes = about.coordinator.runtime.scheduler.inboxes();
    let total: usize = inboxes.iter().map(|inbox| inbox.connected()).sum();
    if total >= about.clients_max {
        about.refused.fetch_add(1, Ordering::Relaxed);
        // The client gets the reason if it can be said at once.
        drop(stream.try_write(b"-ERR max number of clients reached\r\n"));
        return;
    }
    drop(stream.set_nodelay(true));
    if let (Some(inbox), Ok(stream)) = (first_with_time(inboxes), net::detach(stream)) {
        inbox.connect(stream);
    }
}
