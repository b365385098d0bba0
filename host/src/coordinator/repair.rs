//! Repair: a partition is filled again from the other replicas of its ranges, because an operator asks for it, or because it came to
//! this node without its rows: whoever owned it was given up, or this node has begun with nothing.
//!
//! Anti-entropy does the same in its turn; this does it now, for one partition, one neighbour after the other, within the limits of
//! transfers (riak's `riak_core_repair`). Nothing is taken away: what this replica holds beyond the others stays.

use std::collections::BTreeSet;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use vnode_ring::{ClusterMap, Holder, NodeName, PartitionId, View};

use super::Coordinator;
use super::asks::Ask;
use super::entropy::Pair;
use super::replicas::To;
use super::sending::Stop;
use super::transfers::{Amount, Kind, Phase, Which};
use crate::vnode::service::Service;

/// How often it is looked whether a repair that waits may go on.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Time for another node to take a repair on.
const ASK_WITHIN: Duration = Duration::from_secs(2);

/// Partitions that came to this node without their rows.
#[derive(Default)]
pub(super) struct Bare {
    /// The map that was looked at last.
    seen: Option<Arc<ClusterMap>>,
    /// Those that nobody has begun to fill.
    partitions: BTreeSet<PartitionId>,
}

/// Has partitions that came without their rows filled, until the node ends.
pub async fn fill(coordinator: Arc<Coordinator>) {
    let mut views = coordinator.views();
    loop {
        views.mark_unchanged();
        let mut some_wait = false;
        for partition in coordinator.bare() {
            // Listed among the repairs from now on. What cannot begin does so when the others are up.
            match coordinator.repair_here(partition) {
                Ok(()) => drop(coordinator.lock_bare().partitions.remove(&partition)),
                Err(_) => some_wait = true,
            }
        }
        tokio::select! {
            changed = views.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(LOOK_EVERY), if some_wait => {}
        }
    }
}

/// One replica of a range, of which this node may lack rows.
struct Source {
    service: Arc<Service>,
    range: PartitionId,
    holder: Holder,
    node: NodeName,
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

    fn lock_bare(&self) -> MutexGuard<'_, Bare> {
        self.bare.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Partitions of this node that came without their rows and that nobody has begun to fill, as of now.
    pub(super) fn bare(&self) -> BTreeSet<PartitionId> {
        let mut bare = self.lock_bare();
        // Behind the lock, so that nobody goes back to an older one.
        let view = self.view();
        let map = view.map();
        let before = bare.seen.replace(Arc::clone(map));
        if before
            .as_ref()
            .is_none_or(|before| !Arc::ptr_eq(before, map))
        {
            let came = self.came_bare(before.as_deref(), &view);
            bare.partitions.extend(came);
            let mine = |partition: &PartitionId| view.owns(*partition);
            bare.partitions.retain(mine);
        }
        bare.partitions.clone()
    }

    /// What this node owns and did not own before, and nobody was to bring here. At its start that is all, if it holds nothing.
    fn came_bare(&self, before: Option<&ClusterMap>, view: &View) -> Vec<PartitionId> {
        let (me, map) = (view.me(), view.map());
        let has_copies = self.services.iter().any(|service| service.n() > 1);
        let looks = match before {
            None => map.members().len() > 1 && self.holds_nothing(),
            Some(before) => before.ring().size() == map.ring().size(),
        };
        if !looks || !has_copies {
            return Vec::new();
        }
        let is_known = |before: &ClusterMap, partition| {
            let transfer = before.transfers().get(&partition);
            before.ring().is_owner(me, partition) || transfer.is_some_and(|one| one.to == *me)
        };
        let mine = map.ring().size().partitions();
        let mine = mine.filter(|partition| view.owns(*partition));
        mine.filter(|partition| before.is_none_or(|before| !is_known(before, *partition)))
            .collect()
    }

    fn holds_nothing(&self) -> bool {
        let mut partitions = self.ring_size().partitions();
        partitions.all(|partition| self.held(partition).bytes == 0)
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
                match self.try_to_repair(which).await {
                    Ok(()) => {
                        self.tell_of(which, "is over: it has what the others have");
                        self.transfers().finish(which);
                        return;
                    }
                    Err(stop) => self.stopped(which, stop),
                }
                self.transfers().rest(which);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        self.transfers().forget(which);
    }

    async fn try_to_repair(&self, which: Which) -> Result<(), Stop> {
        let sources = self.sources(which.partition);
        let view = self.view();
        let count = sources.len();
        for (done, source) in sources.into_iter().enumerate() {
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
                first: To::Holder(source.holder),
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
                        sources.push(Source {
                            service: Arc::clone(service),
                            range,
                            holder: *holder,
                            node: node.clone(),
                        });
                    }
                }
            }
        }
        sources
    }
}
