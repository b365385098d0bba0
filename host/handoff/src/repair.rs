//! Repair: a partition takes in the rows of the other replicas of its ranges, on an operator's
//! request or for a [`refill`](crate::refill).
//!
//! Anti-entropy does the same in its turn; this does it now, for one partition, one neighbour after the other, within the limits of
//! transfers (riak's `riak_core_repair`). Nothing is taken away: what this replica holds beyond the others stays.

use std::sync::Arc;
use std::time::Duration;

use vnode::service::Service;
use vnode_ring::{NodeName, PartitionId, Role, View};
use vnode_runtime::peer::rpc::{self, Rpc};
use vnode_runtime::replication::anti_entropy::Pair;
use vnode_runtime::replication::replicas::To;
use vnode_runtime::replication::state::Location;
use vnode_runtime::replication::transfer::{Amount, Kind, Which};

use crate::rows::make_durable;
use crate::sending::Stop;
use crate::transfers::Phase;
use crate::{HandoffManager, ownership};

/// How often it is looked whether a repair that waits may go on.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Time for another node to take a repair on.
const ASK_WITHIN: Duration = Duration::from_secs(2);

/// A vnode with rows of a range that this node may lack.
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

pub(crate) fn repair(partition: PartitionId) -> Which {
    Which {
        kind: Kind::Repair,
        partition,
        service: None,
    }
}

/// Has the owner of a partition fill it again. Returns the owner, which goes on by itself.
///
/// # Errors
/// Why it does not, in words for an operator.
pub async fn start(
    handoff: &Arc<HandoffManager>,
    partition: PartitionId,
) -> Result<NodeName, String> {
    let view = handoff.runtime.view();
    if !view.ring().size().contains(partition) {
        return Err(format!("there is no partition {partition} any more"));
    }
    let owner = view.ring().owner(partition).clone();
    if owner == *view.me() {
        start_here(handoff, partition)?;
        return Ok(owner);
    }
    let deadline = tokio::time::Instant::now() + ASK_WITHIN;
    let ask = Rpc::Repair(partition);
    match rpc::request(&handoff.runtime, &owner, &ask, deadline).await {
        Ok(answer) => answer.map(|()| owner),
        Err(failure) => Err(failure.to_string()),
    }
}

/// Begins to fill a partition of this node, unless that is under way.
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
            "partition {partition} has no other replica that is up: there is nothing to repair it from"
        ));
    };
    // What it would be held up by it waits for.
    let parties = (&first.node, me);
    let begun = handoff.transfers().begin(
        which,
        parties,
        0,
        Amount::default(),
        handoff.runtime.clock.steady_ms(),
    );
    drop(begun);
    handoff.transfers().rest(which);
    let this = Arc::clone(handoff);
    tokio::spawn(async move { see_through(&this, which).await });
    Ok(())
}

async fn see_through(handoff: &HandoffManager, which: Which) {
    let mine = |view: &View| view.owns(which.partition);
    while mine(&handoff.runtime.view()) {
        let due = handoff
            .transfers()
            .is_due(which, handoff.runtime.clock.steady_ms());
        if due {
            match pull(handoff, which, &sources(handoff, which.partition)).await {
                Ok(()) => return,
                Err(stop) => handoff.stopped(which, stop),
            }
            handoff.transfers().rest(which);
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    handoff.transfers().forget(which);
}

/// Merges the rows of the sources, waits until they are durable and finishes the transfer.
pub(crate) async fn pull(
    handoff: &HandoffManager,
    which: Which,
    sources: &[Source],
) -> Result<(), Stop> {
    let view = handoff.runtime.view();
    let count = sources.len();
    for (done, source) in sources.iter().enumerate() {
        let parties = (&source.node, view.me());
        {
            let mut transfers = handoff.transfers();
            transfers
                .begin(
                    which,
                    parties,
                    0,
                    Amount::default(),
                    handoff.runtime.clock.steady_ms(),
                )
                .map_err(Stop::Held)?;
            transfers.enter(which, Phase::Copying, handoff.runtime.clock.steady_ms());
            transfers.share(which, done, count);
        }
        let pair = Pair {
            runtime: &handoff.runtime,
            service: &source.service,
            range: source.range,
            first: To::Vnode(&source.node, source.partition, source.role),
            other: To::Here(which.partition),
        };
        let mut push = pair.push().await?;
        while let Some(amount) = push.next().await? {
            handoff.runtime.repairs.exchanged(amount.objects);
            handoff
                .transfers()
                .moved(which, amount, None, handoff.runtime.clock.steady_ms());
            while !handoff.may_go_on().await? {}
        }
    }
    for service in handoff.runtime.causal_services() {
        make_durable(&handoff.runtime, service, which.partition).await?;
    }
    handoff.log_event(
        which,
        "is over: the partition has the data of its other replicas",
    );
    handoff.transfers().finish(which);
    Ok(())
}

/// The other replicas of what a partition holds, as far as they are up.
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
