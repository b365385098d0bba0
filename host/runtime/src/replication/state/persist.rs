//! Saves the node's record of complete replicas to disk in the background.

use std::sync::Arc;
use std::time::Duration;

use crate::Runtime;
use crate::blocking::run_blocking;

/// The delay before retrying a failed write of the file that records which replicas are complete.
pub const SAVE_RETRY_AFTER: Duration = Duration::from_secs(1);

/// Writes the node's record of complete replicas to disk after each change. Runs until the node
/// stops.
pub async fn keep_saved(runtime: Arc<Runtime>) {
    let mut changes = runtime.replica_state.changes();
    loop {
        changes.mark_unchanged();
        if let Err(error) = save(&runtime).await {
            tracing::warn!(error, "cannot record which replicas are complete; retrying");
            while save(&runtime).await.is_err() {
                tokio::time::sleep(SAVE_RETRY_AFTER).await;
            }
        }
        drop(changes.changed().await);
    }
}

/// Saves this node's replica state, and waits until it is on disk.
pub async fn save(runtime: &Runtime) -> Result<(), String> {
    let state = Arc::clone(&runtime.replica_state);
    let saved = run_blocking(move || state.save().map_err(|error| error.to_string())).await;
    saved.map_err(|error| error.to_string())?
}
