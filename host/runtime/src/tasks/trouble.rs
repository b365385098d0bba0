//! Tells the status which tasks keep failing or renewing themselves.

use std::time::Duration;

use tokio::time::Instant;
use vnode::service::Service;
use vnode_replica::tasks::{Action, StoredTask};

use crate::Runtime;
use crate::observe::overloads::{Cause, origin_of};

/// The longest backoff of a task.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Records whether a task has failed by its own fault and may be tried again. Failures are counted
/// by queue, since each attempt of a workflow's step is another task.
pub(super) fn note_attempt(service: &Service, stored: &StoredTask, has_failed: bool) {
    let (id, streaks) = (stored.version.id, &service.failing_tasks);
    let queue = (id.hash, id.queue);
    if !has_failed {
        return streaks.end(&queue);
    }
    // The backoff doubles, so the next pause is as long as all earlier ones together.
    let now = Instant::now();
    let pause = streaks.age(&queue, now).min(PAUSE_MAX);
    streaks.note((queue, &describe(stored)), now, pause);
}

/// Records that a task of an endless chain starts.
pub(super) fn note_endless(runtime: &Runtime, service: &Service, stored: &StoredTask) {
    runtime.note_overload(Cause::Loop(service.index, describe(stored)));
}

/// Describes a task without its keys, arguments or path, because every user may read the status.
fn describe(StoredTask { version, task }: &StoredTask) -> String {
    let text = match &task.action {
        Action::Http { request, .. } => format!("requests to {}", origin_of(&request.url)),
        action if vnode_workflow::tasks::is_own(version.id.queue, action) => {
            "steps of workflows".into()
        }
        Action::Timer { run, .. } => format!("timers for {}", run.command),
        Action::Message { service, run } => format!("messages to {service}.{}", run.command),
    };
    text.escape_debug().take(160).collect()
}
