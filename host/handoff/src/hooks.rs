//! What guests are told of their partition's moves.
//!
//! A guest is told between two of its commands, by whoever finds its vnode in its cell. It may refuse to begin, and nothing else.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};
use vnode_ring::{NodeName, PartitionId};
use vnode_runtime::Runtime;
use vnode_runtime::blocking::run_blocking;
use vnode_wasm::Hook;

use crate::sending::Stop;

/// Time of a guest for what it is told.
const BUDGET: Duration = Duration::from_millis(100);
/// A vnode that has no time for that long is not told.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Asks the guests of a partition whether it may go.
pub(crate) async fn ask_guests(
    runtime: &Arc<Runtime>,
    partition: PartitionId,
    to: &NodeName,
) -> Result<(), Stop> {
    let hook = Hook::HandoffStarting(to.to_string());
    let mut agreed = Vec::new();
    for service in runtime.causal_services() {
        if !service.has_lifecycle() {
            continue;
        }
        let number = runtime
            .scheduler
            .cell(usize::from(service.index), partition);
        if let Err(why) = tell_guest(runtime, number, &hook).await {
            let cancelled = Hook::HandoffCancelled(to.to_string());
            for number in agreed {
                drop(tell_guest(runtime, number, &cancelled).await);
            }
            let name = service.name();
            return Err(Stop::Failed(format!("the guest of {name} refuses: {why}")));
        }
        agreed.push(number);
    }
    Ok(())
}

/// Tells the guests of a partition something that they cannot change.
pub(crate) async fn tell_guests(runtime: &Arc<Runtime>, partition: PartitionId, hook: &Hook) {
    for service in runtime.causal_services() {
        if service.has_lifecycle() {
            let number = runtime
                .scheduler
                .cell(usize::from(service.index), partition);
            drop(tell_guest(runtime, number, hook).await);
        }
    }
}

/// Tells a guest of its partition's new owner: at once if its vnode is free, and otherwise in the
/// background.
pub(crate) fn finish_handoff_soon(runtime: &Arc<Runtime>, number: usize) {
    if !runtime.scheduler.cells().finish_handoff(number, BUDGET)
        && let Ok(tasks) = tokio::runtime::Handle::try_current()
    {
        let runtime = Arc::clone(runtime);
        tasks.spawn(async move { finish_handoff(&runtime, number).await });
    }
}

/// Tells a guest of its partition's new owner if that is still due, waiting for its vnode.
pub(crate) async fn finish_handoff(runtime: &Arc<Runtime>, number: usize) {
    loop {
        let here = Arc::clone(runtime);
        let finished = run_blocking(move || {
            let finished = here.scheduler.cells().finish_handoff(number, BUDGET);
            here.scheduler.wake(number);
            finished
        });
        // A draining node takes its vnodes away for good.
        if finished.await.unwrap_or(true) || runtime.router.is_draining() {
            return;
        }
        drop(timeout(WAIT_MAX, runtime.scheduler.vnode_returned(number)).await);
    }
}

/// Tells one guest. A vnode that is never in its cell agrees to everything.
pub(crate) async fn tell_guest(
    runtime: &Arc<Runtime>,
    number: usize,
    hook: &Hook,
) -> Result<(), String> {
    let until = Instant::now() + WAIT_MAX;
    while Instant::now() < until && !runtime.scheduler.cells().is_vacant(number) {
        let (here, hook) = (Arc::clone(runtime), hook.clone());
        // A guest must not keep a control thread.
        let heard = run_blocking(move || {
            let heard = here
                .scheduler
                .cells()
                .with(number, |vnode| vnode.hear(&hook, BUDGET));
            here.scheduler.wake(number);
            heard
        });
        match heard.await {
            Ok(Some(answer)) => return answer,
            Ok(None) => drop(timeout_at(until, runtime.scheduler.vnode_returned(number)).await),
            Err(_) => return Ok(()),
        }
    }
    Ok(())
}
