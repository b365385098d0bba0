//! Limits how long a procedure may last until it is concurrent.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use vnode::failure::Failure;
use vnode_protocol::resp::catalog::GuestCommand;

use super::concurrent::LIFETIME;
use super::{Invoke, Liveness, Outcome};
use crate::Runtime;

pub(super) const TIME_MAX: Duration = Duration::from_secs(30);
/// How often conflicts renew the time limit, which suffices for a run with reserved entities.
const RENEWALS_MAX: u32 = 4;

/// The time limit of one call.
pub(super) struct TimeLimit {
    target: GuestCommand,
    is_step: bool,
    is_query: bool,
    is_lifted: AtomicBool,
    /// Whether a conflict has made the procedure run again since the limit was last checked.
    has_rerun: AtomicBool,
}

impl TimeLimit {
    pub(super) fn of(invoke: &Invoke) -> TimeLimit {
        TimeLimit {
            target: invoke.target,
            is_step: matches!(invoke.liveness, Liveness::Step(_)),
            is_query: matches!(invoke.liveness, Liveness::Query(_)),
            is_lifted: AtomicBool::new(false),
            has_rerun: AtomicBool::new(false),
        }
    }

    /// Lifts the limit, except for a live query, whose run holds one of the node's permits.
    pub(super) fn note_concurrent(&self) {
        self.is_lifted.store(!self.is_query, Relaxed);
    }

    pub(super) fn note_rerun(&self) {
        self.has_rerun.store(true, Relaxed);
    }

    /// Waits for the call until the limit expires.
    pub(super) async fn enforce(
        &self,
        runtime: &Runtime,
        mut running: impl Future<Output = Result<Outcome, Failure>> + Unpin,
    ) -> Result<Outcome, Failure> {
        let begun = Instant::now();
        if let Ok(finished) = timeout_at(begun + TIME_MAX, &mut running).await {
            return finished;
        }
        let within = self.period(runtime);
        let mut limit = "the time limit of a procedure that keeps meeting conflicts";
        for periods in 1..=1 + RENEWALS_MAX {
            match timeout_at(begun + periods * within, &mut running).await {
                Ok(finished) => return finished,
                Err(_) if self.is_lifted.load(Relaxed) => return running.await,
                Err(_) if self.has_rerun.swap(false, Relaxed) => {}
                Err(_) => {
                    limit = "the time limit of a procedure";
                    break;
                }
            }
        }
        Err(Failure::Timeout { within, limit })
    }

    /// The limit before any renewal. A long computation may have to queue.
    fn period(&self, runtime: &Runtime) -> Duration {
        let service = runtime.service_at(self.target.service);
        let compute_ms = service.and_then(|one| runtime.view().map().compute_ms(one.name()));
        match self.is_step {
            true => LIFETIME,
            false => TIME_MAX + 10 * Duration::from_millis(compute_ms.unwrap_or(0)),
        }
    }
}
