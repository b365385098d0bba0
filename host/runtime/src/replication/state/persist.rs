//! Saves the replica record in the background.

use std::sync::Arc;
use std::time::Duration;

use crate::Runtime;
use crate::blocking::run_blocking;

/// The delay before a failed write of the replica record is retried.
pub const SAVE_RETRY_AFTER: Duration = Duration::from_secs(1);

/// Saves the record of the replicas after each change, for as long as the node runs.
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

/// Waits until the record of the replicas is durable.
pub async fn save(runtime: &Runtime) -> Result<(), String> {
    let state = Arc::clone(&runtime.replica_state);
    let saved = run_blocking(move || state.save().map_err(|error| error.to_string())).await;
    saved.map_err(|error| error.to_string())?
}
