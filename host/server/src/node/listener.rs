//! The RESP listener.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use vnode_cluster::net::next_connection;
use vnode_cluster::stream::PeerStream;
use vnode_cluster::tls::HANDSHAKE_BYTE;
use vnode_runtime::peer::net::{self, TcpStream};
use vnode_runtime::scheduler::load::first_with_time;

use crate::about::About;
use crate::certificates::ListenerTls;

const TOO_MANY: &[u8] = b"-ERR max number of clients reached\r\n";
const TLS_REQUIRED: &[u8] = b"-ERR this port requires TLS, as with redis-cli --tls\r\n";
/// Maximum number of bytes read and discarded from a refused plaintext client. Draining its input
/// lets the client receive the error before the connection closes.
const DISCARDED_BYTES_MAX: u64 = 1 << 20;

/// Accepts RESP clients and assigns each to an executor.
pub(super) async fn accept(
    listener: net::TcpListener,
    about: Arc<About>,
    tls: Option<ListenerTls>,
) {
    let handshakes = Arc::new(Semaphore::new(about.clients_max));
    loop {
        let (socket, _) = next_connection("RESP", || listener.accept()).await;
        drop(socket.set_nodelay(true));
        let Some(tls) = tls.clone() else {
            admit(PeerStream::plain(socket), &about);
            continue;
        };
        // TLS handshakes in progress count towards the connection limit. One extra handshake is
        // allowed, so that a node at its limit can send the error over TLS.
        let has_room = connected(&about) <= handshakes.available_permits();
        let permit = Arc::clone(&handshakes).try_acquire_owned().ok();
        let Some(permit) = permit.filter(|_| has_room) else {
            refuse(&PeerStream::plain(socket), &about);
            continue;
        };
        let about = Arc::clone(&about);
        tokio::spawn(async move {
            match negotiate(socket, &tls).await {
                Ok(stream) => admit(stream, &about),
                Err(error) => tracing::debug!(%error, "a RESP client's TLS handshake failed"),
            }
            drop(permit);
        });
    }
}

/// Completes the TLS handshake if the client starts one. A plaintext client is refused unless TLS
/// is optional.
pub(super) async fn negotiate(socket: TcpStream, tls: &ListenerTls) -> io::Result<PeerStream> {
    let (socket, is_tls) = if tls.optional {
        // No timeout: a pooled plaintext connection may stay idle indefinitely.
        sniff(socket).await?
    } else {
        timeout(tls.handshake_timeout, sniff(socket)).await??
    };
    if is_tls {
        // Box the handshake future, because it contains a large rustls connection.
        return timeout(
            tls.handshake_timeout,
            Box::pin(tls.certificate.accept(socket)),
        )
        .await?;
    }
    if tls.optional {
        return Ok(PeerStream::plain(socket));
    }
    timeout(tls.handshake_timeout, require_tls(socket)).await??;
    Err(io::Error::other(
        "the client did not use TLS, which this port requires",
    ))
}

/// Waits for the first byte, and returns whether it begins a TLS handshake.
#[allow(
    unused_mut,
    reason = "`peek` takes `&mut self` on the simulator's socket type"
)]
async fn sniff(mut socket: TcpStream) -> io::Result<(TcpStream, bool)> {
    let mut first = [0];
    socket.peek(&mut first).await?;
    Ok((socket, first == [HANDSHAKE_BYTE]))
}

async fn require_tls(mut socket: TcpStream) -> io::Result<()> {
    socket.write_all(TLS_REQUIRED).await?;
    socket.shutdown().await?;
    // Discard the remaining input. Closing with unread input would reset the connection and lose
    // the reply.
    let mut rest = socket.take(DISCARDED_BYTES_MAX);
    tokio::io::copy(&mut rest, &mut tokio::io::sink()).await?;
    Ok(())
}

/// Assigns a client to an executor, or refuses it at the connection limit.
pub(super) fn admit(stream: PeerStream, about: &About) {
    if connected(about) >= about.clients_max {
        return refuse(&stream, about);
    }
    let inboxes = about.coordinator.runtime.scheduler.inboxes();
    if let (Some(inbox), Ok(stream)) = (first_with_time(inboxes), stream.map(net::detach)) {
        inbox.connect_stream(stream);
    }
}

fn connected(about: &About) -> usize {
    let inboxes = about.coordinator.runtime.scheduler.inboxes();
    inboxes.iter().map(|inbox| inbox.connected()).sum()
}

/// Counts a client that was refused at the connection limit, and sends it an error if that is
/// possible without blocking.
fn refuse(stream: &PeerStream, about: &About) {
    about.refused.fetch_add(1, Ordering::Relaxed);
    drop(stream.try_write(TOO_MANY, TcpStream::try_write));
}
