//! Transfer status for operators. Each node reports the transfers that it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use vnode_ring::{NodeName, PartitionId, Resize, ResizeStage, RingSize, View};
use vnode_runtime::peer::rpc;
use vnode_runtime::replication::hints;
use vnode_runtime::replication::transfer::{Amount, Kind, TransferKey};
use vnode_runtime::{Runtime, join_all};

use crate::repair::repair;
use crate::resize::Resizer;
use crate::transfers::{Phase, Transfer};
use crate::{HandoffManager, aliases, hinted, partition_sizes, trim};

/// The first transfer id used for hinted handoffs.
const HINT_IDS: u64 = 1 << 48;
/// The first transfer id used for repairs.
const REPAIR_IDS: u64 = 1 << 49;

vnode_runtime::rpc! {
    /// Requests the node's transfers in progress.
    pub GetTransfers -> Vec<TransferStatus>, tag [8], within rpc::QUICK
}

/// All transfers in the cluster.
#[derive(Debug)]
pub struct ClusterTransfers {
    /// Each transfer, as reported by the node that runs it.
    pub all: Vec<TransferStatus>,
    /// Members that are up but did not report their transfers.
    pub silent: Vec<NodeName>,
}

/// Whether a transfer is running or waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TransferState {
    /// The transfer is moving rows.
    Running,
    /// The transfer is not moving rows; see its `reason`.
    Waiting,
}

/// The status of one transfer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TransferStatus {
    /// The transfer's id, which is unique among the sender's transfers.
    pub id: u64,
    /// The kind of transfer.
    pub kind: Kind,
    /// The service whose rows move; `None` for all services.
    pub service: Option<String>,
    /// The partition that moves; `None` for a resize, which is local to the node.
    pub partition: Option<PartitionId>,
    /// The size of the ring before a resize.
    pub from_size: Option<RingSize>,
    /// The size of the ring after a resize.
    pub to_size: Option<RingSize>,
    /// The sending node.
    pub from: NodeName,
    /// The destination node.
    pub to: NodeName,
    /// Whether the transfer is running or waiting.
    pub state: TransferState,
    /// The current phase.
    pub phase: Phase,
    /// The fraction of the transfer that is done, from 0 to 1.
    pub done_ratio: f64,
    /// Number of rows to move, if known.
    pub objects: Option<u64>,
    /// Number of bytes to move, if known.
    pub bytes: Option<u64>,
    /// Number of rows delivered so far.
    pub moved_objects: u64,
    /// Number of bytes delivered so far.
    pub moved_bytes: u64,
    /// The recent transfer rate.
    pub rate_bytes_per_second: f64,
    /// Estimated time until all rows are delivered, at the recent rate.
    pub eta_seconds: Option<f64>,
    /// Why the transfer is waiting.
    pub reason: Option<String>,
    /// When the current phase began, as RFC 3339.
    pub since: Option<String>,
    /// When the transfer will be retried, as RFC 3339.
    pub next_try: Option<String>,
}

impl TransferStatus {
    /// The status of a transfer that has not been attempted yet.
    fn waiting(id: u64, which: TransferKey, (from, to): (&NodeName, &NodeName)) -> TransferStatus {
        TransferStatus {
            id,
            kind: which.kind,
            service: None,
            partition: Some(which.partition),
            from_size: None,
            to_size: None,
            from: from.clone(),
            to: to.clone(),
            state: TransferState::Waiting,
            phase: Phase::Waiting,
            done_ratio: 0.0,
            objects: None,
            bytes: None,
            moved_objects: 0,
            moved_bytes: 0,
            rate_bytes_per_second: 0.0,
            eta_seconds: None,
            reason: None,
            since: None,
            next_try: None,
        }
    }

    fn with_size(mut self, held: Amount) -> TransferStatus {
        (self.objects, self.bytes) = (Some(held.objects), Some(held.bytes));
        self
    }

    fn with_reason(mut self, reason: Option<String>) -> TransferStatus {
        self.reason = reason;
        self
    }

    /// Adds the progress of `transfer`, if it has been attempted.
    fn with_progress(self, transfer: Option<&Transfer>, now: u64) -> TransferStatus {
        let Some(one) = transfer else {
            return self;
        };
        TransferStatus {
            state: match one.is_running() {
                true => TransferState::Running,
                false => TransferState::Waiting,
            },
            phase: one.phase,
            done_ratio: one.done_ratio(),
            objects: self.objects.or(Some(one.total.objects)),
            bytes: self.bytes.or(Some(one.total.bytes)),
            moved_objects: one.moved.objects,
            moved_bytes: one.moved.bytes,
            rate_bytes_per_second: one.rate(now),
            eta_seconds: one.eta(now),
            reason: one.reason.clone().or(self.reason),
            since: Some(time(one.since_ms)),
            next_try: one.next_try_ms.map(time),
            ..self
        }
    }
}

/// Formats Unix milliseconds as RFC 3339.
fn time(ms: u64) -> String {
    let at = UNIX_EPOCH + Duration::from_millis(ms);
    humantime::format_rfc3339_millis(at).to_string()
}

/// Describes transfers for operators.
pub struct TransferReport<'a> {
    runtime: &'a Runtime,
    handoff: &'a HandoffManager,
    resizer: &'a Resizer,
}

impl<'a> TransferReport<'a> {
    /// Creates a report for the node that owns `resizer`.
    pub fn new(resizer: &'a Resizer) -> TransferReport<'a> {
        TransferReport {
            runtime: &resizer.runtime,
            handoff: &resizer.handoff,
            resizer,
        }
    }

    /// Queries all nodes for their transfers. For a node that does not reply, lists its pending
    /// transfers from the cluster map.
    pub async fn cluster_transfers(&self) -> ClusterTransfers {
        let view = self.runtime.view();
        let members = view.map().members().keys();
        let others = members.filter(|node| *node != view.me() && view.is_seen(node));
        let others: Vec<&NodeName> = others.collect();
        let queries = others
            .iter()
            .map(|node| rpc::call(self.runtime, node, &GetTransfers {}));
        let replies = join_all(queries.collect()).await;
        let mut reported = BTreeSet::from([view.me()]);
        let mut found = ClusterTransfers {
            all: self.transfers_here(),
            silent: Vec::new(),
        };
        for (node, reply) in others.into_iter().zip(replies) {
            match reply.ok() {
                Some(transfers) => {
                    reported.insert(node);
                    found.all.extend(transfers);
                }
                None => found.silent.push(node.clone()),
            }
        }
        for (partition, pending) in view.map().transfers() {
            let from = view.ring().owner(*partition);
            if !reported.contains(from) {
                let (which, ends) = (TransferKey::ownership(*partition), (from, &pending.to));
                let one = TransferStatus::waiting(pending.attempt, which, ends);
                let reason = match view.is_seen(from) {
                    true => format!("{from}, the partition's owner, does not respond"),
                    false => format!("{from}, the owner, is unreachable"),
                };
                found.all.push(one.with_reason(Some(reason)));
            }
        }
        found
            .all
            .sort_by_key(|one| (one.kind, one.partition, one.id));
        found
    }

    /// This node's running and pending transfers.
    pub fn transfers_here(&self) -> Vec<TransferStatus> {
        let (view, now) = (self.runtime.view(), self.runtime.clock.steady_ms());
        let hints = hints::due(self.runtime);
        let mine = view.map().transfers().iter();
        let mine = mine.filter(|(partition, _)| view.ring().owner(**partition) == view.me());
        // Measure the partitions before locking the transfer table.
        let held: BTreeMap<_, _> = mine
            .clone()
            .map(|(one, _)| (*one, partition_sizes::local_size(self.runtime, *one)))
            .collect();
        let awaits_aliases = self.handoff.awaits_aliases();
        let transfers = self.handoff.transfers();
        let mut all = Vec::new();
        for (partition, pending) in mine {
            let which = TransferKey::ownership(*partition);
            let held = held.get(partition).copied().unwrap_or_default();
            let one = TransferStatus::waiting(pending.attempt, which, (view.me(), &pending.to));
            let reason = match awaits_aliases && view.is_seen(&pending.to) {
                true => aliases::FILLING.into(),
                false => reason(&view, &pending.to, held.objects),
            };
            let one = one.with_size(held).with_reason(Some(reason));
            all.push(one.with_progress(transfers.all().get(&which), now));
        }
        // Skip hints of partitions that are not in this view's ring: a resize may have happened
        // since the view was read.
        let hints = hints
            .iter()
            .filter(|hint| view.ring().size().contains(hint.partition));
        all.extend(hints.map(|hint| {
            let (which, owner) = (hint.which(), view.ring().owner(hint.partition));
            let id = HINT_IDS + hint.seat as u64;
            let held = hinted::size_of_hint(hint);
            let mut one = TransferStatus::waiting(id, which, (view.me(), owner)).with_size(held);
            one.service = Some(hint.service.name().to_owned());
            // Derive the reason from the view, because the hinted handoff task may not have
            // recorded a reason for this hint yet.
            let away = (!view.is_seen(owner)).then(|| format!("{owner} is not up"));
            one.with_reason(away)
                .with_progress(transfers.all().get(&which), now)
        }));
        let repairs = transfers.all().iter();
        let repairs = repairs.filter(|(which, _)| which.kind == Kind::Repair);
        all.extend(repairs.map(|(which, repair)| {
            let id = REPAIR_IDS + u64::from(which.partition.number());
            let ends = (&repair.from, &repair.to);
            TransferStatus::waiting(id, *which, ends).with_progress(Some(repair), now)
        }));
        let mut waiting = self.runtime.replica_state.incomplete();
        waiting.retain(|partition| !transfers.all().contains_key(&repair(*partition)));
        drop(transfers);
        let here = (view.me(), view.me());
        let why = self.runtime.replica_state.obstacle();
        let why = why.unwrap_or_else(|| "the partition is incomplete and queued for repair".into());
        all.extend(waiting.into_iter().map(|partition| {
            let id = REPAIR_IDS + u64::from(partition.number());
            TransferStatus::waiting(id, repair(partition), here).with_reason(Some(why.clone()))
        }));
        all.extend(self.trim_status(&view));
        all.extend(self.resize_status(&view, now));
        all
    }

    /// The transfer status of each local vnode that must remove rows of ranges that it no longer
    /// stores.
    fn trim_status(&self, view: &View) -> impl Iterator<Item = TransferStatus> {
        trim::pending(self.handoff)
            .into_iter()
            .map(|(service, partition)| {
                let id =
                    HINT_IDS + self.runtime.scheduler.cell(service.index.into(), partition) as u64;
                let (which, n) = (trim::transfer(service, partition), service.n());
                TransferStatus {
                    service: Some(service.name().to_owned()),
                    phase: Phase::Cleanup,
                    reason: Some(format!(
                        "removing redundant rows from this node; if a range has more than {n} \
                         replicas, the extra replicas are removed once all members are up"
                    )),
                    ..TransferStatus::waiting(id, which, (view.me(), view.me()))
                }
            })
    }

    /// This node's progress in the current resize.
    fn resize_status(&self, view: &View, now: u64) -> Option<TransferStatus> {
        let resize = view.map().resize()?;
        let me = view.me();
        let (phase, reason) = resize_phase(view, resize);
        let progress = self.resizer.resizing();
        let (total, moved) = (progress.total, progress.moved);
        let seconds = now.saturating_sub(progress.since_ms) as f64 / 1e3;
        let rate = moved.bytes as f64 / seconds.max(1e-3);
        let left = total.bytes.saturating_sub(moved.bytes) as f64;
        let copies = phase == Phase::Copying;
        let ratio = moved.bytes as f64 / total.bytes.max(1) as f64;
        Some(TransferStatus {
            id: resize.id,
            kind: Kind::Resize,
            service: None,
            partition: None,
            from_size: Some(resize.from),
            to_size: Some(resize.to),
            from: me.clone(),
            to: me.clone(),
            state: match phase {
                Phase::Waiting => TransferState::Waiting,
                _ => TransferState::Running,
            },
            phase,
            done_ratio: if copies { ratio.min(1.0) } else { 1.0 },
            objects: Some(total.objects),
            bytes: Some(total.bytes),
            moved_objects: moved.objects,
            moved_bytes: moved.bytes,
            rate_bytes_per_second: if copies { rate } else { 0.0 },
            eta_seconds: (copies && rate > 0.0).then(|| left / rate),
            reason: progress.reason.clone().or(reason),
            since: None,
            next_try: None,
        })
    }
}

/// This node's phase in a resize, and what it is waiting for.
fn resize_phase(view: &View, resize: &Resize) -> (Phase, Option<String>) {
    let me = view.me();
    match &resize.stage {
        ResizeStage::Cleaning { .. } if resize.is_left(me) => (Phase::Cleanup, None),
        ResizeStage::Cleaning { left } => {
            let other = left.first();
            let why = other.map(|node| {
                format!(
                    "{node} has not yet deleted its rows of the ring that the resize left unused"
                )
            });
            (Phase::Waiting, why)
        }
        ResizeStage::Filling { .. } if !view.map().transfers().is_empty() => {
            let why = "the resize is waiting for ownership transfers to finish";
            (Phase::Waiting, Some(why.into()))
        }
        ResizeStage::Filling { .. } if !resize.has_filled(me) => (Phase::Copying, None),
        ResizeStage::Filling { filled, .. } => {
            let mut members = view.map().members().keys();
            let other = members.find(|node| !filled.contains(*node));
            let why = other.map(|node| format!("{node} is still copying its rows"));
            (Phase::Dual, why)
        }
    }
}

/// Why the handoff of a partition has not started yet.
fn reason(view: &View, to: &NodeName, objects: u64) -> String {
    match objects {
        _ if !view.is_seen(to) => format!("{to}, the new owner, is unreachable"),
        0 => "the partition is about to be handed over".into(),
        objects => format!(
            "{} still serves the partition, which holds {objects} objects",
            view.me()
        ),
    }
}
