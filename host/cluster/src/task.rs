//! Catches panics of background tasks, which tokio would otherwise discard.

use std::any::Any;
use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;

/// Runs a task that is essential to the node, and aborts the process if the task panics.
pub async fn essential(name: &'static str, task: impl Future<Output = ()>) {
    if let Err(panic) = catch_panic(task).await {
        tracing::error!(
            task = name,
            panic,
            "an essential task failed; stopping the node"
        );
        std::process::abort();
    }
}

/// Runs `task` and returns the message of any panic. In the simulator the panic is rethrown, which
/// fails the run.
pub fn catch_panic(task: impl Future<Output = ()>) -> impl Future<Output = Result<(), String>> {
    let caught = AssertUnwindSafe(Box::pin(task)).catch_unwind();
    caught.map(|outcome| match outcome {
        Ok(()) => Ok(()),
        Err(panic) if crate::simulation::is_active() => std::panic::resume_unwind(panic),
        Err(panic) => Err(message(&*panic).to_owned()),
    })
}

fn message(panic: &(dyn Any + Send)) -> &str {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    let literal = panic.downcast_ref::<&str>().copied();
    formatted.or(literal).unwrap_or("no message")
}
