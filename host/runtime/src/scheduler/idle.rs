//! Stops idle guest instances. A vnode starts a new instance for its next command.

use std::sync::Arc;
use std::time::Duration;

use vnode::Vnode;
use vnode_cluster::worker::{self, Next};

use crate::Runtime;
use crate::blocking::run_blocking;
use crate::scheduler::inbox::Message;

/// Stops each guest instance that has been idle for `timeout`. Checks run once per `timeout`, so
/// this can take up to twice as long. A `timeout` of 0 disables the checks.
pub async fn stop_idle(runtime: Arc<Runtime>, timeout: Duration) {
    if timeout.is_zero() {
        return;
    }
    tokio::time::sleep(timeout).await;
    worker::run((), async move || {
        let runtime = Arc::clone(&runtime);
        // Stopping calls the guest's lifecycle hook, if it has one, so this may block.
        drop(run_blocking(move || sweep(&runtime)).await);
        Ok(Next::After(timeout))
    })
    .await;
}

fn sweep(runtime: &Runtime) {
    for version in runtime.services().flat_map(|one| one.guest_versions()) {
        vnode_wasm::workflow::stop_idle(&version.guest, runtime.clock.now_ms());
        version.procedures.stop_idle();
    }
    let cells = runtime.scheduler.cells();
    let mut has_stopped = false;
    for number in cells.numbers() {
        if cells.lock(number).is_some_and(|mut cell| cell.check_idle()) {
            cells.with(number, Vnode::stop_if_idle);
            runtime.scheduler.wake(number);
            has_stopped = true;
        }
    }
    if has_stopped {
        for inbox in runtime.scheduler.inboxes() {
            inbox.send(Message::Inspect(Box::new(|_| crate::heap::trim())));
        }
    }
}
