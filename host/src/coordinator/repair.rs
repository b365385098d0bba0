//! Repair: a partition takes in the rows of the other replicas of its ranges, on an operator's
//! request or for a [`refill`](super::refill).
//!
//! Anti-entropy does the same in its turn; this does it now, for one partition, one neighbour after the other, within the limits of
//! transfers (riak's `riak_core_repair`). Nothing is taken away: what this replica holds beyond the others stays.

use std::sync::Arc;
use std::time::Duration;

use vnode_ring::{NodeName, PartitionId, Role, View};

use super::Coordinator;
use super::asks::Ask;
use super::entropy::Pair;
pub use super::refill::fill;
use super::replicas::To;
use super::rows::make_durable;
use super::sending::Stop;
use super::transfers::{Amount, Kind, Phase, Which};
use crate::replica_state::Location;
use crate::vnode::service::Service;

/// How often it is looked whether a repair that waits may go on.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Time for another node to take a repair on.
const ASK_WITHIN: Duration = Duration::from_secs(2);

/// A vnode with rows of a range that this node may lack.
pub(super) struct Source {
    service: Arc<Service>,
    range: PartitionId,
    node: NodeName,
    partition: PartitionId,
    role: Role,
}

impl Source {
    pub(super) fn new(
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

pub(super) fn repair(partition: PartitionId) -> Which {
    Which {
        kind: Kind::Repair,
        partition,
        service: None,
    }
}

impl Coordinator {
    /// Has the owner of a partition fill it again. Returns the owner, which goes on by itself.
    ///
    /// # Errors
    /// Why it does not, in words for an operator.
    pub async fn repair(&self, partition: PartitionId) -> Result<NodeName, String> {
        let view = self.view();
        if !view.ring().size().contains(partition) {
            return Err(format!("there is no partition {partition} any more"));
        }
        let owner = view.ring().owner(partition).clone();
        if owner == *view.me() {
            self.repair_here(partition)?;
            return Ok(owner);
        }
        let deadline = tokio::time::Instant::now() + ASK_WITHIN;
        let ask = Ask::Repair(partition);
        match self.ask_node(&owner, &ask, deadline).await {
            Ok(answer) => answer.map(|()| owner),
            Err(failure) => Err(failure.to_string()),
        }
    }

    /// Begins to fill a partition of this node, unless that is under way.
    pub(super) fn repair_here(&self, partition: PartitionId) -> Result<(), String> {
        let view = self.view();
        let (which, me) = (repair(partition), view.me());
        if !view.owns(partition) {
            return Err(format!(
                "partition {partition} belongs to another node by now; ask again"
            ));
        }
        if self.transfers().all().contains_key(&which) {
            return Ok(());
        }
        let sources = self.sources(partition);
        let Some(first) = sources.first() else {
            return Err(format!(
                "partition {partition} has no other replica that is up: there is nothing to repair it from"
            ));
        };
        // What it would be held up by it waits for.
        let parties = (&first.node, me);
        let begun = self
            .transfers()
            .begin(which, parties, 0, Amount::default(), self.steady_ms());
        drop(begun);
        self.transfers().rest(which);
        let Some(this) = self.me.upgrade() else {
            return Err("the node ends".into());
        };
        tokio::spawn(async move { this.see_through(which).await });
        Ok(())
    }

    async fn see_through(&self, which: Which) {
        let mine = |view: &View| view.owns(which.partition);
        while mine(&self.view()) {
            let due = self.transfers().is_due(which, self.steady_ms());
            if due {
                match self.pull(which, &self.sources(which.partition)).await {
                    Ok(()) => return,
                    Err(stop) => self.stopped(which, stop),
                }
                self.transfers().rest(which);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        self.transfers().forget(which);
    }

    /// Merges the rows of the sources, waits until they are durable and finishes the transfer.
    pub(super) async fn pull(&self, which: Which, sources: &[Source]) -> Result<(), Stop> {
        let view = self.view();
        let count = sources.len();
        for (done, source) in sources.iter().enumerate() {
            let parties = (&source.node, view.me());
            {
                let mut transfers = self.transfers();
                transfers
                    .begin(which, parties, 0, Amount::default(), self.steady_ms())
                    .map_err(Stop::Held)?;
                transfers.enter(which, Phase::Copying, self.steady_ms());
                transfers.share(which, done, count);
            }
            let pair = Pair {
                coordinator: self,
                service: &source.service,
                range: source.range,
                first: To::Vnode(&source.node, source.partition, source.role),
                other: To::Here(which.partition),
            };
            let mut push = pair.push().await?;
            while let Some(amount) = push.next().await? {
                self.healing().exchanged(amount.objects);
                self.transfers()
                    .moved(which, amount, None, self.steady_ms());
                while !self.may_go_on().await? {}
            }
        }
        for service in &self.services {
            make_durable(self, service, which.partition).await?;
        }
        self.tell_of(which, "is over: it has what the others have");
        self.transfers().finish(which);
        Ok(())
    }

    /// The other replicas of what a partition holds, as far as they are up.
    fn sources(&self, partition: PartitionId) -> Vec<Source> {
        let view = self.view();
        let mut sources = Vec::new();
        for service in self.services.iter().filter(|service| service.n() > 1) {
            for range in self.ranges_of(service, partition) {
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
}
