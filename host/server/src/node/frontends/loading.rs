//! Handles RESP clients while the node is joining a cluster. Every command gets a `LOADING` error.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use vnode_cluster::net::next_connection;
use vnode_cluster::stream::PeerStream;
use vnode_protocol::resp::codec::{self, Args, Limits, Progress};
use vnode_protocol::resp::write;
use vnode_runtime::peer::net::{TcpListener, TcpStream};

use super::{Stage, serving};
use crate::certificates::ListenerTls;
use crate::node::listener::{admit, negotiate};

/// Maximum number of connections while joining. Further clients wait in the listen backlog.
const CONNECTIONS_MAX: usize = 128;
/// Maximum size of a request that is buffered while the node is joining. A larger request also gets
/// `LOADING`, and its connection is then closed.
const REQUEST_BYTES_MAX: usize = 128 << 10;
/// How long a client may take to complete a request and read the reply.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Accepts clients until the future is dropped. Accepted connections stay open after that.
pub(super) async fn accept(
    listener: &TcpListener,
    tls: Option<ListenerTls>,
    stage: watch::Receiver<Stage>,
    reason: watch::Receiver<String>,
) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        let (stream, _) = next_connection("RESP", || listener.accept()).await;
        let client = serve(stream, tls.clone(), stage.clone(), reason.clone());
        tokio::spawn(async move {
            if let Err(error) = client.await {
                tracing::debug!(%error, "a connection closed while the node was joining");
            }
            drop(slot);
        });
    }
}

/// Refuses commands with `LOADING` until the node has started. Then passes the connection to an
/// executor, between two requests.
async fn serve(
    socket: TcpStream,
    tls: Option<ListenerTls>,
    mut stage: watch::Receiver<Stage>,
    reason: watch::Receiver<String>,
) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let mut stream = match tls {
        Some(tls) => negotiate(socket, &tls).await?,
        None => PeerStream::plain(socket),
    };
    let mut input = Vec::new();
    loop {
        if input.is_empty() {
            tokio::select! { biased;
                about = serving(&mut stage) => {
                    if let Some(about) = about {
                        admit(stream, &about);
                    }
                    return Ok(());
                }
                read = read_more(&mut stream, &mut input) => read?,
            }
        }
        let mut reply = Vec::new();
        write::error(&mut reply, "LOADING", &reason.borrow());
        timeout(REQUEST_TIMEOUT, refuse(&mut stream, &mut input, &reply)).await??;
    }
}

/// Consumes the request at the front of `input` and answers it.
async fn refuse(stream: &mut PeerStream, input: &mut Vec<u8>, reply: &[u8]) -> io::Result<()> {
    let limits = Limits {
        request_bytes_max: REQUEST_BYTES_MAX,
        ..Limits::default()
    };
    let mut args = Args::default();
    loop {
        match codec::parse(input, &limits, &mut args) {
            Ok(Progress::Incomplete { .. }) => read_more(stream, input).await?,
            Ok(Progress::Complete { consumed }) => {
                if !args.of(input).is_empty() {
                    stream.write_all(reply).await?;
                }
                input.drain(..consumed);
                return Ok(());
            }
            Err(error) => {
                stream.write_all(reply).await?;
                // Drain the input before closing. Closing with unread input would reset the
                // connection and lose the reply.
                stream.shutdown().await?;
                tokio::io::copy(stream, &mut tokio::io::sink()).await?;
                return Err(io::Error::other(error));
            }
        }
    }
}

async fn read_more(stream: &mut PeerStream, input: &mut Vec<u8>) -> io::Result<()> {
    match stream.read_buf(input).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(()),
    }
}
