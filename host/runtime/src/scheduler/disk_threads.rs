//! Threads that wait for the disk in an executor's place. See [`vnode::cold`].
//!
//! They are the blocking threads of the executor's tokio runtime, so they exist only while needed.

use std::sync::Arc;
use std::time::Duration;

use vnode::cold::Load;
use vnode_store::vital::Vital;

use crate::Runtime;
use crate::scheduler::blocking_pool::{self, Loan};
use crate::scheduler::inbox::Message;

/// Disk threads of one executor.
pub const DISK_THREADS_MAX: usize = 16;
/// How long the disk takes in the simulator.
const SIMULATED_READ: Duration = Duration::from_millis(1);

/// Runs a load, and then has an executor run the requests in `cell` that have waited for it.
pub(super) fn load(runtime: &Arc<Runtime>, (executor, cell): (usize, usize), load: Load) {
    let runtime = Arc::clone(runtime);
    spawn(move || {
        load.run();
        if let Some(mut cell) = runtime.scheduler.cells().lock(cell) {
            cell.note_load();
        }
        if let Some(inbox) = runtime.scheduler.inboxes().get(executor) {
            inbox.send(Message::Look(cell));
        }
    });
}

/// Runs a loan. The vnode goes back to its cell when it is done.
pub(super) fn lend(loan: Loan) {
    spawn(move || blocking_pool::run(loan));
}

#[allow(clippy::disallowed_methods, reason = "not in the simulator")]
fn spawn(work: impl FnOnce() + Send + 'static) {
    if cfg!(feature = "sim") {
        return drop(tokio::task::spawn_local(async {
            tokio::time::sleep(SIMULATED_READ).await;
            work();
        }));
    }
    drop(tokio::task::spawn_blocking(move || {
        let _vital = Vital("disk");
        work();
    }));
}
