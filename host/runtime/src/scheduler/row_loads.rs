//! Loads [cold rows](vnode::cold) off the executor's thread.
//!
//! Loads run on the blocking threads of the executor's tokio runtime, where no guest can delay
//! them.

use std::sync::Arc;
use std::time::Duration;

use vnode::cold::Load;
use vnode_store::vital::Vital;

use crate::Runtime;
use crate::scheduler::inbox::Message;

/// The maximum number of concurrent row loads from disk per executor.
pub const LOADS_MAX: usize = 16;
/// How long loading rows from disk takes in the simulator.
const SIMULATED_LOAD: Duration = Duration::from_millis(1);

/// Loads rows from disk, and then wakes the executor to run the requests in `cell` that waited for
/// them.
#[allow(
    clippy::disallowed_methods,
    reason = "`spawn_blocking` is called only outside the simulator"
)]
pub(crate) fn start(runtime: &Arc<Runtime>, (executor, cell): (usize, usize), load: Load) {
    let runtime = Arc::clone(runtime);
    let run = move || {
        load.run();
        if let Some(mut cell) = runtime.scheduler.cells().lock(cell) {
            cell.note_load();
        }
        if let Some(inbox) = runtime.scheduler.inboxes().get(executor) {
            inbox.send(Message::Look(cell));
        }
    };
    if vnode_cluster::simulation::is_active() {
        return drop(tokio::task::spawn_local(async {
            tokio::time::sleep(SIMULATED_LOAD).await;
            run();
        }));
    }
    drop(tokio::task::spawn_blocking(move || {
        let _vital = Vital("load");
        run();
    }));
}
