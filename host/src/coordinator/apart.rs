//! What may take long is done where it keeps no control thread.

use tokio::task::{JoinError, spawn_blocking};

/// Does something on a thread of its own; in the simulator, which has one thread, at once.
///
/// # Errors
/// It panicked.
#[allow(clippy::disallowed_methods, reason = "not in the simulator")]
pub(super) async fn apart<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    match cfg!(feature = "sim") {
        true => Ok(work()),
        false => spawn_blocking(work).await,
    }
}
