//! Saves the node's record of complete replicas to disk in the background.

use std::sync::Arc;
use std::time::Duration;

use vnode_cluster::worker::{self, Next, Stop};

use crate::Runtime;
use crate::blocking::run_blocking;

/// The delay before retrying a failed write of the file that records which replicas are complete.
pub const SAVE_RETRY_AFTER: Duration = Duration::from_secs(1);

/// Writes the node's record of complete replicas to disk after each change. Runs until the node
/// stops.
pub async fn keep_saved(runtime: Arc<Runtime>) {
    let changes = runtime.replica_state.changes();
    worker::run_with_retry(changes, SAVE_RETRY_AFTER, async move || {
        save(&runtime).await.map_err(Stop::Failed)?;
        Ok(Next::OnChange)
    })
    .await;
}

/// Saves this node's replica state, and waits until it is on disk.
pub async fn save(runtime: &Runtime) -> Result<(), String> {
    let state = Arc::clone(&runtime.replica_state);
    let saved = run_blocking(move || state.save().map_err(|error| error.to_string())).await;
    saved.map_err(|error| error.to_string())?
}
