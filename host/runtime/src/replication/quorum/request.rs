//! The state of one quorum request, including each replica's response so far.
//!
//! A request starts when a local vnode has committed a write or looked up the keys of a read. Its
//! clients get their replies as soon as the outcome is certain, which a [`Collector`] decides. It
//! ends when every replica has answered or its deadline has passed.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;
use tokio::time::Instant;
use vnode::replica::{INCOMPLETE, is_done};
use vnode::request::{ReplyTo, Written};
use vnode::trace::{Step, first_word, signed};
use vnode_ring::quorum::{Answer, Collector, Outcome, Quorum};
use vnode_ring::{Holder, NodeName, Role, View};

use super::REPLICAS;
use super::catch_up::{CatchUp, Pull};
use super::each::Each;
use super::in_flight::RequestId;
use super::read::Read;
use super::read_repair::Repair;
use super::trace::Traced;
use crate::observe::counters::{ReplicaOutcome, ReplicaRequests};

/// A replica's response. Most are a few bytes: an acknowledgement, or a marker that the digests
/// match.
pub(super) type AnswerBytes = SmallVec<u8, 16>;

/// A replica's answer in one word, for traces and errors: `ok`, `incomplete` or an error code.
type Status = Cow<'static, str>;

/// The operation that a quorum request performs.
pub(super) enum Purpose {
    /// The replicas merge the rows of a local write.
    Write(Written),
    /// A quorum read: the replicas return their objects for the keys that the waiting commands use.
    Read(Read),
    /// The local vnode merges the objects that one replica returned for a read.
    Merge(CatchUp),
    /// A quorum read fetches one page of a tag's rows from one replica.
    Pull(Box<Pull>, CatchUp),
    /// The request runs a command on every replica.
    Each(Each),
    /// The local vnode runs a traced command.
    Trace(Traced),
    /// The local vnode reads the objects that read repair will send.
    Repair(Repair),
    /// After a resize, a merge request is split among several vnodes, and each merges its part.
    Parts {
        to: ReplyTo,
        /// The number of vnodes that have not yet answered their part of the merge.
        left: usize,
    },
}

impl Purpose {
    /// Whether the client has requested a trace of what each replica did.
    pub(super) fn is_traced(&self) -> bool {
        match self {
            Purpose::Write(written) => written.trace.is_some(),
            Purpose::Read(read) => read.commands.iter().any(|one| one.request.trace.is_some()),
            Purpose::Each(each) => each.traced,
            Purpose::Merge(_)
            | Purpose::Pull(..)
            | Purpose::Trace(_)
            | Purpose::Repair(_)
            | Purpose::Parts { .. } => false,
        }
    }
}

/// A replica's response that is not counted towards its quorum yet.
pub(super) struct ReplicaAnswer {
    pub(super) request: RequestId,
    /// The replica's index among all replicas of the quorum request.
    pub(super) replica: u8,
    pub(super) bytes: AnswerBytes,
    /// The version of the replica's guest, if the request was traced.
    pub(super) version: Option<Arc<str>>,
}

impl ReplicaAnswer {
    pub(super) fn new(request: RequestId, replica: u8, answer: &[u8]) -> ReplicaAnswer {
        let (version, answer) = signed(answer);
        ReplicaAnswer {
            request,
            replica,
            bytes: AnswerBytes::from(answer),
            version: version.map(Arc::from),
        }
    }

    /// Returns how the response counts towards the quorum, and its status text.
    pub(super) fn classify(&self) -> (Answer, Status) {
        match is_done(&self.bytes) {
            Some(_) if self.bytes.starts_with(INCOMPLETE) => (Answer::Absent, "incomplete".into()),
            Some(_) => (Answer::Durable, "ok".into()),
            None => (Answer::Failed, first_word(&self.bytes).into()),
        }
    }
}

/// The state of one replica in a quorum request.
struct Replica {
    holder: Holder,
    /// The replica has reported that it may lack rows.
    incomplete: bool,
    /// The latency and status of the replica's answer, once it has arrived.
    answered: Option<(Duration, Status)>,
    /// The replica's guest version, if it has reported one.
    version: Option<Arc<str>>,
    /// If this replica is an alias: the position of its backing replica, whose response counts for
    /// both.
    keeper: Option<usize>,
    /// Whether the request has not been sent to this replica yet, because the other replicas may
    /// suffice for the quorum.
    is_reserve: bool,
}

impl Replica {
    /// This replica's node and role for the purpose of counting a quorum. An owner that may lack
    /// rows counts as a fallback.
    fn counts_as(&self) -> Holder {
        match self.incomplete {
            true => Holder {
                role: Role::Fallback,
                ..self.holder
            },
            false => self.holder,
        }
    }
}

/// A request that waits for several replicas. Each replica is identified by its index in
/// `replicas`.
pub(super) struct QuorumRequest {
    /// The view at the start of the request. The replicas' node numbers are indexes into this view.
    view: Arc<View>,
    replicas: SmallVec<Replica, REPLICAS>,
    pub(super) started: Instant,
    deadline: Instant,
    pub(super) collector: Collector,
    /// Whether the request has already succeeded or failed. If so, it only collects the remaining
    /// responses.
    pub(super) decided: bool,
    pub(super) first_error: Option<AnswerBytes>,
    pub(super) purpose: Purpose,
}

impl QuorumRequest {
    pub(super) fn new(
        view: Arc<View>,
        holders: &[Holder],
        quorum: Quorum,
        deadline: Instant,
        purpose: Purpose,
    ) -> QuorumRequest {
        let replica = |holder: &Holder| Replica {
            holder: *holder,
            incomplete: false,
            answered: None,
            version: None,
            keeper: None,
            is_reserve: false,
        };
        QuorumRequest {
            view,
            replicas: holders.iter().map(replica).collect(),
            started: Instant::now(),
            deadline,
            collector: Collector::new(quorum, holders),
            decided: false,
            first_error: None,
            purpose,
        }
    }

    /// Records and counts the answer of the replica at `position`.
    pub(super) fn record(
        &mut self,
        position: usize,
        answer: Answer,
        status: Status,
        version: Option<Arc<str>>,
    ) {
        // Measure the latency only for traced requests, since reading the clock is the most
        // expensive step here.
        let took = match self.purpose.is_traced() {
            true => self.elapsed(),
            false => Duration::ZERO,
        };
        if let Some(replica) = self.replicas.get_mut(position) {
            replica.answered.get_or_insert((took, status));
            replica.version = replica.version.take().or(version);
            self.collector.answer(position, answer);
        }
        for alias in position + 1..self.replicas.len() {
            if self.replicas.get(alias).and_then(|one| one.keeper) == Some(position) {
                self.answer_like(alias, position);
            }
        }
    }

    /// Counts the response of the replica at position `keeper` for the replica at position `alias`
    /// too, because `keeper` stores the rows of both. The response may arrive before or after this
    /// call.
    pub(super) fn answer_like(&mut self, alias: usize, keeper: usize) {
        let Ok([copy, original]) = self.replicas.get_disjoint_mut([alias, keeper]) else {
            return;
        };
        copy.keeper = Some(keeper);
        copy.answered.clone_from(&original.answered);
        copy.version.clone_from(&original.version);
        if original.incomplete {
            self.mark_incomplete(alias);
        }
        if let Some(answer) = self.collector.answer_of(keeper) {
            self.collector.answer(alias, answer);
        }
    }

    /// Finds the first replica before `position` that is on the same node as the replica at
    /// `position`. Returns its position.
    pub(super) fn first_on_node_of(&self, position: usize) -> Option<usize> {
        let node = self.replicas.get(position)?.holder.node;
        let mut earlier = self.replicas.iter().take(position);
        earlier.position(|one| one.holder.node == node)
    }

    /// Replaces the replica at `position` with `holder`, which comes from the `current` view. The
    /// quorum then uses the new holder's role, owner or fallback.
    pub(super) fn replace_replica(&mut self, position: usize, holder: Holder, current: &View) {
        let Some(replica) = self.replicas.get_mut(position) else {
            return;
        };
        let name = current.nodes().get(usize::from(holder.node));
        let node = name.and_then(|name| self.view.nodes().binary_search(name).ok());
        let holder = Holder {
            // A node that joined after the request started has no index in the request's view. In
            // that case, keep the node index of the replica that is being replaced.
            node: node
                .and_then(|node| u16::try_from(node).ok())
                .unwrap_or(replica.holder.node),
            ..holder
        };
        if std::mem::replace(&mut replica.holder, holder) != holder {
            self.recount();
        }
    }

    /// Marks a replica as incomplete. Call it before recording that replica's answer.
    pub(super) fn mark_incomplete(&mut self, position: usize) {
        if let Some(replica) = self.replicas.get_mut(position) {
            replica.incomplete = true;
            self.recount();
        }
    }

    /// Recounts the responses towards the quorum, after a replica has changed between owner and
    /// fallback.
    fn recount(&mut self) {
        let holders: SmallVec<Holder, REPLICAS> =
            self.replicas.iter().map(Replica::counts_as).collect();
        let before = self.collector.clone();
        self.collector = Collector::new(before.quorum(), &holders);
        for position in 0..holders.len() {
            if let Some(answer) = before.answer_of(position) {
                self.collector.answer(position, answer);
            }
        }
    }

    /// Counts the replicas that have not answered as failed, and returns the final outcome. They
    /// get no status, so errors report them as timed out.
    pub(super) fn stop_waiting(&mut self) -> Outcome {
        for position in 0..self.replicas.len() {
            if self.collector.answer_of(position).is_none() {
                self.collector.answer(position, Answer::Failed);
            }
        }
        self.collector.outcome()
    }

    /// Whether the responses so far are insufficient to conclude that a key is absent. That
    /// conclusion needs a response from one owner whose replica is complete, or from all `n`
    /// replicas if they are all incomplete.
    pub(super) fn is_inconclusive(&self, n: u16) -> bool {
        let is_evidence = |(position, replica): (usize, &Replica)| {
            replica.counts_as().is_primary()
                && self.collector.answer_of(position) == Some(Answer::Durable)
        };
        let incomplete = self.replicas.iter().filter(|one| one.incomplete).count();
        incomplete < usize::from(n) && !self.replicas.iter().enumerate().any(is_evidence)
    }

    /// Whether all queried replicas have answered.
    pub(super) fn all_answered(&self) -> bool {
        self.silent().next().is_none()
    }

    /// The replicas that were queried and have not answered.
    pub(super) fn silent(&self) -> impl Iterator<Item = &Holder> {
        let replicas = self.replicas.iter();
        let silent = replicas.filter(|one| one.answered.is_none() && !one.is_reserve);
        silent.map(|one| &one.holder)
    }

    /// Marks the replicas at these positions as not queried yet.
    pub(super) fn hold_in_reserve(&mut self, positions: &[usize]) {
        for (position, replica) in self.replicas.iter_mut().enumerate() {
            replica.is_reserve = positions.contains(&position);
        }
    }

    /// The positions of the replicas that have not been queried yet.
    pub(super) fn reserve(&self) -> impl Iterator<Item = usize> {
        let replicas = self.replicas.iter().enumerate();
        replicas.filter_map(|(position, one)| one.is_reserve.then_some(position))
    }

    pub(super) fn has_reserve(&self) -> bool {
        self.reserve().next().is_some()
    }

    /// The time from the request's start to its deadline.
    pub(super) fn time_allowed(&self) -> Duration {
        self.deadline.saturating_duration_since(self.started)
    }

    /// Returns the replicas that have not been queried yet, with their positions, and marks them as
    /// queried.
    pub(super) fn take_reserve(&mut self) -> SmallVec<(usize, Holder), REPLICAS> {
        let replicas = self.replicas.iter_mut().enumerate();
        let reserve = replicas.filter_map(|(position, one)| {
            std::mem::take(&mut one.is_reserve).then_some((position, one.holder))
        });
        reserve.collect()
    }

    pub(super) fn is_expired(&self, now: Instant) -> bool {
        self.deadline <= now
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    pub(super) fn is_fallback(&self, position: usize) -> bool {
        let replica = self.replicas.get(position);
        replica.is_some_and(|replica| !replica.holder.is_primary())
    }

    /// The number of replicas that answered `ok`.
    pub(super) fn successes(&self) -> usize {
        let is_ok = |one: &&Replica| matches!(&one.answered, Some((_, status)) if status == "ok");
        self.replicas.iter().filter(is_ok).count()
    }

    /// Adds the outcome of each replica of a finished read or write to the metrics.
    pub(super) fn count_replicas(&self, counters: &ReplicaRequests) {
        if !matches!(
            self.purpose,
            Purpose::Write(_) | Purpose::Read(_) | Purpose::Each(_)
        ) {
            return;
        }
        for (position, replica) in self.replicas.iter().enumerate() {
            let outcome = match (self.collector.answer_of(position), &replica.answered) {
                // Skip a replica that had not answered when the request finished.
                (None, _) => continue,
                (Some(Answer::Failed), None) => ReplicaOutcome::Timeout,
                (Some(Answer::Failed), Some(_)) => ReplicaOutcome::Error,
                (Some(_), _) => ReplicaOutcome::Ok,
            };
            counters.count(replica.holder.role, outcome);
        }
    }

    /// The read and its replicas, if this request is a read.
    pub(super) fn as_read(&mut self) -> Option<(&mut Read, impl Iterator<Item = Holder>)> {
        let Purpose::Read(read) = &mut self.purpose else {
            return None;
        };
        Some((read, self.replicas.iter().map(|one| one.holder)))
    }

    /// Like [`Self::as_read`], but consumes a finished request.
    pub(super) fn into_read(self) -> Option<(Read, SmallVec<Holder, REPLICAS>)> {
        let Purpose::Read(read) = self.purpose else {
            return None;
        };
        Some((read, self.replicas.iter().map(|one| one.holder).collect()))
    }

    /// Builds one trace step for each replica.
    pub(super) fn steps(&self) -> Vec<Step> {
        let step = |replica: &Replica| {
            let (took, outcome) = match &replica.answered {
                Some((took, status)) => (*took, status.to_string()),
                None => (self.elapsed(), "waiting".into()),
            };
            let node = self.view.nodes().get(usize::from(replica.holder.node));
            Step {
                node: node.unwrap_or(self.view.me()).clone(),
                partition: replica.holder.partition.number(),
                role: replica.holder.role,
                outcome,
                took,
                version: replica.version.clone(),
                part: None,
            }
        };
        self.replicas.iter().map(step).collect()
    }

    /// Describes why the quorum was missed, for example `wanted w=2, got 1 in 1000ms: p14 node1 ok,
    /// p15 node3 timeout`.
    pub(super) fn describe_shortfall(&self, wanted: &str) -> String {
        let silent = match self.is_expired(Instant::now()) {
            true => "timeout",
            false => "waiting",
        };
        let describe = |replica: &Replica| {
            let answered = replica.answered.as_ref();
            let status = answered.map_or(silent, |(_, status)| status);
            format!("{} {status}", describe_replica(&self.view, &replica.holder))
        };
        let replicas: Vec<String> = self.replicas.iter().map(describe).collect();
        let (got, ms) = (self.successes(), self.elapsed().as_millis());
        format!(
            "wanted {wanted}, got {got} in {ms}ms: {}",
            replicas.join(", ")
        )
    }

    /// Describes how many replicas store a write that missed its quorum, for example `the write is
    /// stored on 1 replica, and possibly on 2 more`.
    pub(super) fn describe_copies(&self) -> String {
        let certain = match self.successes() {
            1 => "the write is stored on 1 replica".to_owned(),
            count => format!("the write is stored on {count} replicas"),
        };
        let silent = self.replicas.iter().filter(|one| one.answered.is_none());
        match silent.count() {
            0 => certain,
            silent => format!("{certain}, and may also be stored on {silent} more"),
        }
    }
}

/// Formats a replica for an error message: `p14 node1@host (fallback, node3@host is down)`.
pub(crate) fn describe_replica(view: &View, holder: &Holder) -> String {
    let partition = holder.partition;
    let fallback = match holder.role {
        Role::Primary => String::new(),
        // Do not look up the owner: after a resize, the partition may belong to a newer ring than
        // the view's.
        Role::Fallback if !view.ring().size().contains(partition) => " (fallback)".into(),
        Role::Fallback => {
            let owner = view.ring().owner(partition);
            format!(" (fallback, {owner} is down)")
        }
    };
    let node = view.nodes().get(usize::from(holder.node));
    let node = node.map_or("?", NodeName::as_str);
    format!("p{partition} {node}{fallback}")
}
