//! The TCP socket types. They are tokio's by default. With the `sim` feature, they are wrappers
//! that also work in the simulator.

#[cfg(feature = "sim")]
mod switched;

#[cfg(not(feature = "sim"))]
#[doc(hidden)]
pub use std::net::TcpStream as Detached;
use std::time::Duration;

#[cfg(not(feature = "sim"))]
pub use tokio::net::{
    TcpListener, TcpStream,
    tcp::{OwnedReadHalf, OwnedWriteHalf},
};

#[cfg(feature = "sim")]
pub use self::switched::{Detached, OwnedReadHalf, OwnedWriteHalf, TcpListener, TcpStream};

/// The pause after `accept` fails, usually because file descriptors have run out.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// Calls `accept` until it yields a connection. `kind` names the listener in the log.
#[doc(hidden)]
pub async fn next_connection<T, F>(kind: &str, accept: impl Fn() -> F) -> T
where
    F: Future<Output = std::io::Result<T>>,
{
    loop {
        match accept().await {
            Ok(accepted) => return accepted,
            Err(error) => tracing::warn!(%error, kind, "cannot accept a connection; retrying"),
        }
        tokio::time::sleep(ACCEPT_RETRY).await;
    }
}
