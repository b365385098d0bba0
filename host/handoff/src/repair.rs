//! Repairs a partition by merging in the rows from the other replicas of its ranges. A repair is
//! started by an operator or by a [`refill`](crate::refill).
//!
//! Anti-entropy eventually does the same. A repair starts immediately, for one partition, and reads
//! one source after another within the transfer limits (like Riak's `riak_core_repair`). It never
//! removes rows that only this replica has.

use std::sync::Arc;
use std::time::Duration;

use vnode::failure::Failure;
use vnode::service::Service;
use vnode_protocol::fault::Cause;
use vnode_replica::ReplicaId;
use vnode_ring::{NodeName, PartitionId, Role, View};
use vnode_runtime::peer::rpc;
use vnode_runtime::replication::anti_entropy::Pair;
use vnode_runtime::replication::replicas::To;
use vnode_runtime::replication::state::{Location, Survey};
use vnode_runtime::replication::transfer::{Amount, Kind, TransferKey};

use crate::rows::make_durable;
use crate::sending::Stop;
use crate::survey::survey;
use crate::transfers::Phase;
use crate::{HandoffManager, ownership};

/// Interval between checks whether a waiting repair can continue.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

vnode_runtime::rpc! {
    /// Makes the node refill a partition from its other replicas.
    pub StartRepair { partition: PartitionId } -> Result<(), String>,
    tag [2], within Duration::from_secs(2)
}

/// A vnode from which a repair reads the rows of one range.
pub struct Source {
    service: Arc<Service>,
    range: PartitionId,
    node: NodeName,
    partition: PartitionId,
    role: Role,
}

impl Source {
    pub(crate) fn new(
        view: &View,
        service: &Arc<Service>,
        range: PartitionId,
        (node, partition): Location<'_>,
    ) -> Source {
        Source {
            service: Arc::clone(service),
            range,
            node: node.clone(),
            partition,
            role: match view.ring().is_owner(node, partition) {
                true => Role::Primary,
                false => Role::Fallback,
            },
        }
    }
}

pub(crate) fn repair(partition: PartitionId) -> TransferKey {
    TransferKey {
        kind: Kind::Repair,
        partition,
        service: None,
    }
}

/// Starts a repair on the partition's owner, and returns the owner. The repair continues in the
/// background.
///
/// # Errors
/// A message for the operator that explains why the repair did not start.
pub async fn start(
    handoff: &Arc<HandoffManager>,
    partition: PartitionId,
) -> Result<NodeName, String> {
    let view = handoff.runtime.view();
    if !view.ring().size().contains(partition) {
        return Err(format!("partition {partition} no longer exists"));
    }
    let owner = view.ring().owner(partition).clone();
    if owner == *view.me() {
        start_here(handoff, partition)?;
        return Ok(owner);
    }
    rpc::call(&handoff.runtime, &owner, &StartRepair { partition }).await??;
    Ok(owner)
}

/// Starts to repair a partition that this node owns, unless a repair is already running.
pub fn start_here(handoff: &Arc<HandoffManager>, partition: PartitionId) -> Result<(), String> {
    let view = handoff.runtime.view();
    let (which, me) = (repair(partition), view.me());
    if !view.owns(partition) {
        return Err(format!(
            "partition {partition} now belongs to another node; retry"
        ));
    }
    if handoff.transfers().all().contains_key(&which) {
        return Ok(());
    }
    let sources = sources(handoff, partition);
    let Some(first) = sources.first() else {
        return Err(format!(
            "cannot repair partition {partition}: no other replica is up"
        ));
    };
    // Register the transfer even if a limit keeps it from starting now. The task below retries it.
    let parties = (&first.node, me);
    let begun = handoff
        .transfers()
        .begin(which, parties, 0, Amount::default(), handoff.now_ms());
    drop(begun);
    handoff.transfers().rest(which);
    let this = Arc::clone(handoff);
    tokio::spawn(async move { run_to_completion(&this, which).await });
    Ok(())
}

async fn run_to_completion(handoff: &HandoffManager, which: TransferKey) {
    let mine = |view: &View| view.owns(which.partition);
    while mine(&handoff.runtime.view()) {
        let due = handoff.transfers().is_due(which, handoff.now_ms());
        if due {
            match pull(handoff, which, &sources(handoff, which.partition)).await {
                Ok(()) => return,
                Err(stop) => handoff.stopped(which, stop),
            }
            handoff.transfers().rest(which);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    handoff.transfers().forget(which);
}

/// Merges the rows from `sources` into the local replica, waits until they are durable, and
/// finishes the transfer. Fails if damage has kept a range from being copied.
pub(crate) async fn pull(
    handoff: &HandoffManager,
    which: TransferKey,
    sources: &[Source],
) -> Result<(), Stop> {
    let damaged = merge(handoff, which, sources).await?;
    if !damaged.0.is_empty() {
        let survey = survey(handoff).await.map_err(Stop::Held)?;
        for (source, _) in &damaged.0 {
            let (partition, range) = (which.partition, source.range);
            damaged
                .check(&survey, &source.service, ReplicaId { partition, range })
                .map_err(Stop::Failed)?;
        }
    }
    finish(handoff, which);
    Ok(())
}

pub(crate) fn finish(handoff: &HandoffManager, which: TransferKey) {
    let what = "finished: the rows of the other replicas were merged into the partition";
    handoff.log_event(which, what);
    handoff.transfers().finish(which);
}

/// The sources whose rows could not all be read, each with its error.
#[derive(Default)]
pub(crate) struct Damaged<'a>(Vec<(&'a Source, Failure)>);

impl Damaged<'_> {
    /// Fails if a local replica needs one of these sources. As with a source that is down, a
    /// complete replica on another node makes up for it.
    pub(crate) fn check(
        &self,
        survey: &Survey,
        service: &Service,
        ReplicaId { partition, range }: ReplicaId,
    ) -> Result<(), String> {
        let mut intact = survey.complete(service.storage_name(), service.n(), range);
        for (source, failure) in &self.0 {
            if (source.service.index, source.range) == (service.index, range) {
                intact.retain(|(node, other)| **node != source.node && *other != partition);
                if intact.is_empty() {
                    return Err(format!("cannot copy from {}: {failure}", source.node));
                }
            }
        }
        Ok(())
    }
}

/// Merges the rows from `sources` into the local replica, and waits until they are durable. Skips
/// the rest of a source at its first damaged row.
pub(crate) async fn merge<'a>(
    handoff: &HandoffManager,
    which: TransferKey,
    sources: &'a [Source],
) -> Result<Damaged<'a>, Stop> {
    let view = handoff.runtime.view();
    let (count, mut damaged) = (sources.len(), Damaged::default());
    for (done, source) in sources.iter().enumerate() {
        let parties = (&source.node, view.me());
        {
            let mut transfers = handoff.transfers();
            transfers
                .begin(which, parties, 0, Amount::default(), handoff.now_ms())
                .map_err(Stop::Held)?;
            transfers.enter(which, Phase::Copying, handoff.now_ms());
            transfers.share(which, done, count);
        }
        let pair = Pair {
            runtime: &handoff.runtime,
            service: &source.service,
            range: source.range,
            first: To::Vnode(&source.node, source.partition, source.role),
            other: To::Here(which.partition),
        };
        let sent = |amount: Amount| async move {
            handoff.runtime.repairs.exchanged(amount.objects);
            handoff
                .transfers()
                .moved(which, amount, None, handoff.now_ms());
            while !handoff.await_throttle().await.map_err(Interrupted::Other)? {}
            Ok::<(), Interrupted>(())
        };
        match pair.push_with(sent).await {
            Ok(()) => {}
            Err(Interrupted::Damage(failure)) => damaged.0.push((source, failure)),
            Err(Interrupted::Other(stop)) => return Err(stop),
        }
    }
    for service in handoff.runtime.causal_services() {
        make_durable(&handoff.runtime, service, which.partition).await?;
    }
    Ok(damaged)
}

/// Why the copy from one source has ended early.
enum Interrupted {
    Damage(Failure),
    Other(Stop),
}

impl From<Failure> for Interrupted {
    fn from(failure: Failure) -> Interrupted {
        match failure.fault().cause == Cause::Damage {
            true => Interrupted::Damage(failure),
            false => Interrupted::Other(failure.into()),
        }
    }
}

/// The replicas from which a partition can be repaired: the other replicas of its ranges, on nodes
/// that are up.
fn sources(handoff: &HandoffManager, partition: PartitionId) -> Vec<Source> {
    let view = handoff.runtime.view();
    let mut sources = Vec::new();
    for service in handoff
        .runtime
        .causal_services()
        .filter(|service| service.n() > 1)
    {
        let ranges = ownership::ranges_of(&handoff.runtime, service, partition);
        for range in ranges.filter(|range| !service.gaps.is_idle(partition, *range)) {
            let others = view.holders(range, service.n()).iter();
            for holder in others.filter(|other| other.partition != partition) {
                if let Some(node) = view.nodes().get(usize::from(holder.node)) {
                    sources.push(Source::new(&view, service, range, (node, holder.partition)));
                }
            }
        }
    }
    sources
}
