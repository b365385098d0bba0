//! Where the time of a command goes. A vnode reports the stages of a command as spans if the
//! command is traced, and keeps them for the slow log if it was slow.

use std::collections::{BTreeSet, VecDeque};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use vnode_protocol::trace_context::TraceContext;
use vnode_ring::rate::Debt;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// How many slow commands a node keeps the stages of, until their clients' nodes ask.
const SLOW_MAX: usize = 8192;
/// How far the traces that a node starts may be ahead of their rate.
const BURST: Duration = Duration::from_secs(1);

/// The role of a span, as in OpenTelemetry.
#[derive(Clone, Copy, Debug)]
pub enum SpanKind {
    /// It serves a client's request.
    Server,
    /// It sends a request out of the cluster.
    Client,
    /// It is work within the cluster.
    Internal,
}

/// What a span is about. It never has keys, arguments or values.
#[derive(Clone, Debug)]
pub struct Label {
    /// The span's name.
    pub name: String,
    /// Its role.
    pub kind: SpanKind,
    /// The code of the error, if the work failed.
    pub error: Option<String>,
}

impl Label {
    /// Work within the cluster that has succeeded.
    pub fn internal(name: impl Into<String>) -> Label {
        Label {
            name: name.into(),
            kind: SpanKind::Internal,
            error: None,
        }
    }
}

/// A finished span.
#[derive(Clone, Debug)]
pub struct Span {
    /// The span's own ids.
    pub context: TraceContext,
    /// The id of its parent; 0 if it has none.
    pub parent_id: u64,
    /// What it is about.
    pub label: Label,
    /// When it began and ended.
    pub period: (Instant, Instant),
}

/// How long a command spent in each stage at its vnode. The last two run at the same time, and are
/// measured only in strong services.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stages {
    /// Waiting for the vnode.
    pub queue: Duration,
    /// Running the guest and committing, together with the commands that share the commit.
    pub guest: Duration,
    /// Waiting for the primary's disk.
    pub sync: Duration,
    /// Waiting for the followers.
    pub replication: Duration,
}

impl std::ops::AddAssign for Stages {
    fn add_assign(&mut self, other: Stages) {
        self.queue += other.queue;
        self.guest += other.guest;
        self.sync += other.sync;
        self.replication += other.replication;
    }
}

/// The moments in the life of one commit.
#[derive(Clone, Copy)]
pub(crate) struct Moments {
    pub(crate) begun: Instant,
    pub(crate) committed: Instant,
    pub(crate) synced: Instant,
    pub(crate) replicated: Instant,
}

impl Moments {
    /// A commit that has waited for nothing yet.
    pub(crate) fn of(begun: Instant, committed: Instant) -> Moments {
        Moments {
            begun,
            committed,
            synced: committed,
            replicated: committed,
        }
    }

    #[inline]
    fn ended(&self) -> Instant {
        self.synced.max(self.replicated)
    }
}

/// What a report needs to know of a request.
pub(crate) struct Subject {
    pub(crate) id: u64,
    pub(crate) arrived: Instant,
    pub(crate) parent: Option<Box<TraceContext>>,
}

impl Subject {
    /// Whether the request is traced, or has arrived early enough to be slow.
    #[inline]
    pub(crate) fn is_reported(&self, slow_before: Option<Instant>) -> bool {
        self.parent.is_some() || slow_before >= Some(self.arrived)
    }
}

type Export = Box<dyn Fn(Span) + Send + Sync>;

/// A node's destination for spans and for the stages of slow commands.
pub struct Tracer {
    export: OnceLock<Export>,
    /// The interval between the traces that this node starts; 0 if it starts none.
    interval_ns: AtomicU64,
    debt: Mutex<Debt<Instant>>,
    /// The same for the traces that web clients ask for.
    untrusted_debt: Mutex<Debt<Instant>>,
    slow_ns: AtomicU64,
    slow: Mutex<VecDeque<(u64, Stages)>>,
}

impl Default for Tracer {
    fn default() -> Tracer {
        Tracer {
            export: OnceLock::new(),
            interval_ns: AtomicU64::new(0),
            debt: Mutex::default(),
            untrusted_debt: Mutex::default(),
            slow_ns: AtomicU64::new(u64::MAX),
            slow: Mutex::default(),
        }
    }
}

impl Tracer {
    /// Hands spans to `export`, which must not block, and starts up to `per_second` traces for
    /// requests that are part of none.
    pub fn export_to(&self, export: impl Fn(Span) + Send + Sync + 'static, per_second: u64) {
        self.export.get_or_init(|| Box::new(export));
        let interval_ns = 1_000_000_000_u64.checked_div(per_second).unwrap_or(0);
        self.interval_ns.store(interval_ns, Ordering::Relaxed);
    }

    /// Keeps the stages of the commands that spend at least this long at their vnode.
    pub fn keep_slow(&self, threshold: Duration) {
        let slow_ns = threshold.as_nanos().try_into().unwrap_or(u64::MAX);
        self.slow_ns.store(slow_ns, Ordering::Relaxed);
    }

    /// Whether [`start_trace`](Self::start_trace) would allow a trace now.
    #[inline]
    pub fn wants_trace(&self, now: Instant) -> bool {
        self.interval_ns.load(Ordering::Relaxed) > 0 && self.debt.lock().at(now) < BURST
    }

    /// Counts a trace that anybody may have asked for, if the rate allows one. Those have a budget
    /// of their own, so that the node's new traces do not crowd them out.
    #[doc(hidden)]
    pub fn admit_untrusted(&self, now: Instant) -> bool {
        /// Applies on a node that starts no traces.
        const DEFAULT_INTERVAL: Duration = Duration::from_millis(10);
        let interval = match self.interval_ns.load(Ordering::Relaxed) {
            0 => DEFAULT_INTERVAL,
            interval_ns => Duration::from_nanos(interval_ns),
        };
        self.export.get().is_none()
            || self
                .untrusted_debt
                .lock()
                .try_charge(interval, Duration::from_secs(1), now)
    }

    /// Counts a new trace against the rate, if the rate allows one.
    pub fn start_trace(&self, now: Instant) -> bool {
        let is_wanted = self.wants_trace(now);
        if is_wanted {
            let interval = Duration::from_nanos(self.interval_ns.load(Ordering::Relaxed));
            self.debt.lock().charge(interval, now);
        }
        is_wanted
    }

    /// The context of a new span. `id` distinguishes it from its siblings. If the span will not be
    /// exported, its children belong to its parent.
    pub fn child(&self, parent: TraceContext, id: u64) -> TraceContext {
        let span_id = match parent.is_sampled && self.export.get().is_some() {
            true => xxh3_64_with_seed(&id.to_le_bytes(), parent.span_id).max(1),
            false => parent.span_id,
        };
        TraceContext { span_id, ..parent }
    }

    /// Exports the span that [`child`](Self::child) has the context of.
    pub fn finish(
        &self,
        (parent, id): (TraceContext, u64),
        period: (Instant, Instant),
        label: impl FnOnce() -> Label,
    ) {
        if let Some(export) = self.export.get().filter(|_| parent.is_sampled) {
            export(Span {
                context: self.child(parent, id),
                parent_id: parent.span_id,
                label: label(),
                period,
            });
        }
    }

    /// The time before which a command must have arrived to be slow when its commit ends.
    #[inline]
    pub(crate) fn slow_before(&self, moments: &Moments) -> Option<Instant> {
        let threshold = Duration::from_nanos(self.slow_ns.load(Ordering::Relaxed));
        moments.ended().checked_sub(threshold)
    }

    /// Reports the stages of a command that is traced or slow.
    #[cold]
    pub(crate) fn report(&self, request: &Subject, at: &Moments, label: impl FnOnce() -> Label) {
        let begun = at.begun.max(request.arrived);
        let periods = [
            ("queue", (request.arrived, begun)),
            ("guest", (begun, at.committed)),
            ("sync", (at.committed, at.synced)),
            ("replication", (at.committed, at.replicated)),
        ];
        if self.slow_before(at) >= Some(request.arrived) {
            let [queue, guest, sync, replication] = periods.map(|(_, (from, to))| to - from);
            let mut slow = self.slow.lock();
            if slow.len() >= SLOW_MAX {
                slow.pop_front();
            }
            slow.push_back((
                request.id,
                Stages {
                    queue,
                    guest,
                    sync,
                    replication,
                },
            ));
        }
        let Some(&parent) = request.parent.as_deref() else {
            return;
        };
        let own = self.child(parent, request.id);
        self.finish((parent, request.id), (request.arrived, at.ended()), label);
        for (nth, (name, (from, to))) in (0..).zip(periods) {
            if from != at.committed || to > from {
                self.finish((own, nth), (from, to), || Label::internal(name));
            }
        }
    }

    /// The stages of those requests that were slow on this node.
    pub fn stages_of(&self, ids: &BTreeSet<u64>) -> Vec<(u64, Stages)> {
        let slow = self.slow.lock();
        slow.iter()
            .filter(|(id, _)| ids.contains(id))
            .copied()
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_starts_traces_at_its_rate_and_none_without_an_exporter() {
        let (tracer, now) = (Tracer::default(), Instant::now());
        let started = |at| (0..100).filter(|_| tracer.start_trace(at)).count();
        assert_eq!(started(now), 0);
        tracer.export_to(drop, 10);
        assert_eq!(
            [now, now + BURST / 2, now + BURST * 9].map(started),
            [10, 5, 10]
        );
    }

    #[test]
    fn the_traces_of_web_clients_have_a_rate_of_their_own() {
        let (tracer, now) = (Tracer::default(), Instant::now());
        tracer.export_to(drop, 10);
        let admitted = (0..100).filter(|_| tracer.admit_untrusted(now)).count();
        assert!((10..=11).contains(&admitted) && tracer.start_trace(now));
    }
}
