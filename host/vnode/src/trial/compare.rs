//! Runs commands without committing them, and compares the results of two guest versions. Used by
//! guarded rollouts and shadow runs.

use std::time::Duration;

use tokio::time::Instant;
use vnode_protocol::resp::write;
use vnode_ring::rollout::guard::Distance;
use vnode_wasm::{CoveragePage, GuestError, Instance, Prepared, VnodeState};

use crate::frames::scope;
use crate::guard::Guard;
use crate::job::Job;
use crate::outcome::Outcome;
use crate::request::Request;

/// How two versions' results for one command relate.
pub(super) enum Verdict {
    Same,
    Differs(Box<Mismatch>),
    /// A result could not be read or normalized, or a read needs an index that is not filled yet.
    Unknown,
}

/// The differing results of the serving version (`old`) and the version under test (`new`).
pub(super) struct Mismatch {
    pub(super) old: Outcome,
    pub(super) new: Outcome,
}

pub(super) fn compare(old: Option<Outcome>, new: Option<Outcome>) -> Verdict {
    match old.zip(new) {
        None => Verdict::Unknown,
        Some((old, new)) if old.distance(&new) == Distance::Same => Verdict::Same,
        Some((old, new)) if new.lacks_index() && old.effects.is_empty() => Verdict::Unknown,
        Some((old, new)) => Verdict::Differs(Box::new(Mismatch { old, new })),
    }
}

/// Like [`compare`], but for results from the batch interface. Both are first normalized against
/// the vnode's `rows`.
pub(super) fn compare_on_rows(
    old: Option<Outcome>,
    new: Option<Outcome>,
    rows: &mut VnodeState,
) -> Verdict {
    compare(
        old.map(|old| old.on_rows_of(rows)),
        new.map(|new| new.on_rows_of(rows)),
    )
}

/// Like [`compare_on_rows`], but `rows` is optional. The rows are needed only if the two results
/// write different keys or set different lifetimes.
pub(super) fn compare_answers(
    old: Option<Outcome>,
    new: Option<Outcome>,
    rows: Option<&mut VnodeState>,
) -> Verdict {
    let is_alike = |(old, new): (&Outcome, &Outcome)| {
        old.effects.keys().eq(new.effects.keys()) && old.lifetimes == new.lifetimes
    };
    match rows {
        _ if old.as_ref().zip(new.as_ref()).is_none_or(is_alike) => compare(old, new),
        Some(rows) => compare_on_rows(old, new, rows),
        None => Verdict::Unknown,
    }
}

/// The result of running a job in one of the two guest versions that are compared.
pub(super) struct Attempt {
    /// The job's reply and effects; `None` if they cannot be read or compared.
    pub(super) outcome: Option<Outcome>,
    /// The cursor of the next page.
    pub(super) next: Option<Vec<u8>>,
    /// How long the command ran. This excludes conversions between schemas, because they are needed
    /// only during the rollout.
    pub(super) took: Duration,
    /// Whether the rows of an added table have been pruned from the outcome.
    pub(super) writes_more: bool,
}

impl Attempt {
    /// Removes the new version's additions from its outcome. Returns whether there were any.
    pub(super) fn prune(&mut self, old: Option<&Outcome>, guard: &Guard, job: &Job<'_>) -> bool {
        let Some((new, old)) = self.outcome.as_mut().zip(old) else {
            return false;
        };
        let rows = new.effects.len();
        let is_extended = new.prune(old, guard.additions(), || job.callee());
        self.writes_more = new.effects.len() < rows;
        is_extended
    }
}

/// Runs a job without committing it.
pub(super) fn attempt(
    instance: &mut Instance,
    job: &Job<'_>,
    budget: Duration,
) -> Result<(Prepared<CoveragePage>, Attempt), GuestError> {
    let begun = Instant::now();
    let prepared = job.prepare(instance, budget)?;
    let took = begun.elapsed().saturating_sub(instance.state().waited());
    let (reply, next) = match &prepared {
        Ok(page) => {
            let mut reply = Vec::new();
            if job.page.is_some() {
                write::array(&mut reply, page.count);
            }
            reply.extend_from_slice(&page.items);
            (Ok(reply), page.next.clone())
        }
        Err(refusal) => (Err(refusal.clone()), None),
    };
    let outcome = Outcome::of_pending(instance.state(), reply);
    Ok((
        prepared,
        Attempt {
            outcome,
            next,
            took,
            writes_more: false,
        },
    ))
}

/// Runs encoded commands on `instance`, with the same clock and random seed that the serving
/// instance had.
pub(super) fn repeat_batch(
    instance: &mut Instance,
    first: &Request,
    frames: (&[u8], usize),
    shared: bool,
    budget: Duration,
) -> Result<Vec<u8>, GuestError> {
    instance.state().allow(budget);
    instance.state().begin(scope(first));
    instance.state().set_shared(shared);
    let answered = instance.handle_batch(frames, budget);
    instance.state().set_shared(false);
    answered
}
