//! Calls the guests' lifecycle hooks when their partition moves.
//!
//! A hook runs between two commands, while the vnode is idle in its cell. A guest may veto the
//! start of a handoff, but no later step.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};
use vnode_ring::{NodeName, PartitionId};
use vnode_runtime::Runtime;
use vnode_runtime::blocking::run_blocking;
use vnode_wasm::Hook;

use crate::sending::Stop;

/// Time limit for one hook call.
const BUDGET: Duration = Duration::from_millis(100);
/// How long `call_hook` waits for a busy vnode before it skips the guest's hook. `finish_handoff`
/// tries again after this time instead.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Calls the handoff-starting hook of a partition's guests. Fails if any guest vetoes the handoff.
pub(crate) async fn request_handoff(
    runtime: &Arc<Runtime>,
    partition: PartitionId,
    to: &NodeName,
) -> Result<(), Stop> {
    let hook = Hook::HandoffStarting(to.to_string());
    let mut agreed = Vec::new();
    for service in Vec::from_iter(runtime.causal_services().filter(|one| one.has_lifecycle())) {
        let number = runtime.scheduler.cell(service.index.into(), partition);
        if let Err(why) = call_hook(runtime, number, &hook).await {
            let cancelled = Hook::HandoffCancelled(to.to_string());
            for number in agreed {
                drop(call_hook(runtime, number, &cancelled).await);
            }
            let name = service.name();
            return Err(Stop::Failed(format!(
                "the guest of {name} refuses the handoff: {why}"
            )));
        }
        agreed.push(number);
    }
    Ok(())
}

/// Calls a notification hook on all guests of a partition. The guests cannot veto it.
pub(crate) async fn notify_guests(runtime: &Arc<Runtime>, partition: PartitionId, hook: &Hook) {
    for service in runtime.causal_services() {
        if service.has_lifecycle() {
            let number = runtime.scheduler.cell(service.index.into(), partition);
            drop(call_hook(runtime, number, hook).await);
        }
    }
}

/// Notifies a guest of its partition's new owner: at once if its vnode is idle, and otherwise in
/// the background.
pub(crate) fn finish_handoff_soon(runtime: &Arc<Runtime>, number: usize) {
    if !runtime.scheduler.cells().finish_handoff(number, BUDGET)
        && let Ok(tasks) = tokio::runtime::Handle::try_current()
    {
        let runtime = Arc::clone(runtime);
        tasks.spawn(async move { finish_handoff(&runtime, number).await });
    }
}

/// Notifies a guest of its partition's new owner, if that notification is still pending. Waits
/// while the guest's vnode is busy.
pub(crate) async fn finish_handoff(runtime: &Arc<Runtime>, number: usize) {
    loop {
        let here = Arc::clone(runtime);
        let finished = run_blocking(move || {
            let finished = here.scheduler.cells().finish_handoff(number, BUDGET);
            here.scheduler.wake(number);
            finished
        });
        // Stop waiting if the node is draining, because its vnodes will never return to their
        // cells.
        if finished.await.unwrap_or(true) || runtime.router.is_draining() {
            return;
        }
        drop(timeout(WAIT_MAX, runtime.scheduler.vnode_returned(number)).await);
    }
}

/// Calls a hook of one guest. Returns `Ok` without calling it if the vnode is absent or stays busy.
pub(crate) async fn call_hook(
    runtime: &Arc<Runtime>,
    number: usize,
    hook: &Hook,
) -> Result<(), String> {
    let until = Instant::now() + WAIT_MAX;
    while Instant::now() < until && !runtime.scheduler.cells().is_vacant(number) {
        let (here, hook) = (Arc::clone(runtime), hook.clone());
        // Run the hook on a blocking thread, because guest code must not block a control thread.
        let outcome = run_blocking(move || {
            let outcome = here
                .scheduler
                .cells()
                .with(number, |vnode| vnode.hear(&hook, BUDGET));
            here.scheduler.wake(number);
            outcome
        });
        match outcome.await {
            Ok(Some(answer)) => return answer,
            Ok(None) => drop(timeout_at(until, runtime.scheduler.vnode_returned(number)).await),
            Err(_) => return Ok(()),
        }
    }
    Ok(())
}
