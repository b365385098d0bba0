//! Ownership handoff: what a partition holds is carried to its next owner while this node serves it.
//!
//! First all rows go over in pages (*copying*), then what has changed meanwhile, found by hash trees (*dual*: both nodes have the
//! rows). After that the partition is frozen for a moment by `vnode_cluster`'s hand-over, the rest follows in the same way, and the
//! *flip* is committed. Rows are merged where they arrive, so nothing is lost or counted twice however often they are sent. A copy
//! that was interrupted goes on at its last page; what either node has lost since is found by the trees. What is left here after
//! the flip is kept for a while and then removed (*cleanup*), see `hinted`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::MutexGuard;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::request::Work;
use vnode::service::Service;
use vnode_cluster::failpoint;
use vnode_ring::{NodeName, PartitionId, Role};
use vnode_runtime::peer::rpc::{self, Rpc};
use vnode_runtime::replication::anti_entropy::Pair;
use vnode_runtime::replication::replicas::{self, To};
use vnode_runtime::replication::throttle::Turns;
use vnode_runtime::replication::transfer::{Amount, Kind, Which};
use vnode_runtime::scheduler::vnodes;
use vnode_runtime::{Runtime, join_all};
use vnode_wasm::Hook;

use crate::sending::{Sending, Stop};
use crate::transfers::Phase;
use crate::{HandoffManager, hooks, partition_sizes};

/// How often it is looked for partitions that are to go.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// A frozen partition for which the rest takes longer than this is let go on, and tried again.
const REST_WITHIN: Duration = Duration::from_secs(1);
/// Delay before a manifest that came too early is sent again.
const MANIFEST_RETRY: Duration = Duration::from_millis(2);

/// Which partitions have been carried, and whose guests have been told that they go.
#[derive(Debug, Default)]
pub(crate) struct Carried {
    /// All rows of these were at that node a moment ago.
    there: BTreeMap<PartitionId, NodeName>,
    /// The guests of these have agreed to go to that node.
    told: BTreeMap<PartitionId, NodeName>,
}

/// Carries what is to go elsewhere, for as long as the node runs.
pub async fn carry(handoff: Arc<HandoffManager>) {
    let mut views = handoff.runtime.router.views();
    let mut under_way = JoinSet::new();
    handoff.transfers().reset(Kind::Ownership);
    loop {
        handoff.forget_carried().await;
        for (partition, to, attempt) in handoff.to_be_carried() {
            let handoff = Arc::clone(&handoff);
            under_way.spawn(async move { handoff.carry_one(partition, &to, attempt).await });
        }
        tokio::select! {
            () = tokio::time::sleep(LOOK_EVERY) => {}
            Some(ended) = under_way.join_next() => {
                if let Err(Ok(panic)) = ended.map_err(JoinError::try_into_panic) {
                    std::panic::resume_unwind(panic);
                }
            }
            changed = views.changed() => match changed {
                // Somebody may have come back: no reason to wait any longer.
                Ok(()) => handoff.transfers().hurry(),
                Err(_) => return,
            },
        }
    }
}

impl HandoffManager {
    /// What is to go to a node that is up, has not been carried there, and has not just been tried: as many as may be sent at once.
    /// What holds nothing needs no carrying.
    fn to_be_carried(&self) -> Vec<(PartitionId, NodeName, u64)> {
        let view = self.runtime.view();
        if self.awaits_aliases() {
            return Vec::new();
        }
        let transfers = view.map().transfers().iter();
        let mine = transfers.filter(|(partition, transfer)| {
            view.ring().owner(**partition) == view.me()
                && view.is_up(&transfer.to)
                && !self.is_carried(**partition, &transfer.to)
        });
        let mut due: Vec<_> = mine
            .map(|(partition, transfer)| (*partition, transfer.to.clone(), transfer.attempt))
            .collect();
        let (now, mut places) = (self.runtime.clock.steady_ms(), self.transfers());
        due.retain(|(partition, ..)| places.is_due(Which::ownership(*partition), now));
        let mut begun = Vec::new();
        for (partition, to, attempt) in due {
            let which = Which::ownership(partition);
            let total = partition_sizes::local_size(&self.runtime, partition);
            let parties = (view.me(), &to);
            if places.begin(which, parties, attempt, total, now).is_ok() {
                begun.push((partition, to, attempt));
            }
        }
        begun
    }

    fn carried(&self) -> MutexGuard<'_, Carried> {
        self.carried.lock()
    }

    /// Whether all that the vnodes of a partition held a moment ago is on that node, and it is known to be able to serve them.
    pub fn is_carried(&self, partition: PartitionId, to: &NodeName) -> bool {
        // The aliases follow that view, which may be behind the caller's.
        let followed = self.runtime.replica_state.view();
        let is_known = followed.map().transfers().contains_key(&partition);
        if !is_known || self.awaits_aliases() || !self.unserved().services().is_empty() {
            return false;
        }
        let holds = partition_sizes::local_size(&self.runtime, partition).bytes > 0
            || self.runtime.scheduler.is_filling(partition);
        // A guest that listens has a word in it, whatever it holds.
        let listens = self
            .runtime
            .causal_services()
            .any(|service| service.has_lifecycle());
        let needs_carrying =
            holds || listens || vnodes::came_with_other_versions(&self.runtime, to, partition);
        !needs_carrying || self.carried().there.get(&partition) == Some(to)
    }

    /// Forgets what is not under way any more: a partition that goes again later has to be carried again. Guests that have agreed to
    /// go and stay are told so.
    async fn forget_carried(&self) {
        let view = self.runtime.view();
        let goes = |partition: &PartitionId, to: &NodeName| {
            let transfer = view.map().transfers().get(partition);
            transfer.is_some_and(|transfer| transfer.to == *to)
        };
        let stay: Vec<_> = {
            let mut carried = self.carried();
            carried.there.retain(|partition, to| goes(partition, to));
            let over = |(partition, to): (&PartitionId, &NodeName)| {
                (!goes(partition, to)).then(|| (*partition, to.clone()))
            };
            let over: Vec<_> = carried.told.iter().filter_map(over).collect();
            for (partition, _) in &over {
                carried.told.remove(partition);
            }
            over
        };
        for (partition, to) in stay {
            if view.owns(partition) {
                let hook = Hook::HandoffCancelled(to.to_string());
                hooks::tell_guests(&self.runtime, partition, &hook).await;
            }
        }
        let over = self.transfers().moot(Kind::Ownership, |which, one| {
            goes(&which.partition, &one.to)
        });
        for which in over {
            if view.owns(which.partition) {
                self.log_event(which, "was cancelled");
                self.transfers().forget(which);
            }
        }
    }

    async fn carry_one(&self, partition: PartitionId, to: &NodeName, attempt: u64) {
        let which = Which::ownership(partition);
        match self.try_to_carry(which, to, attempt).await {
            Ok(()) => {
                self.carried().there.insert(partition, to.clone());
                self.transfers().explain(
                    which,
                    "all rows are copied; the ownership change comes next",
                );
                self.carried_one.notify_one();
            }
            Err(stop) => self.stopped(which, stop),
        }
    }

    async fn try_to_carry(&self, which: Which, to: &NodeName, attempt: u64) -> Result<(), Stop> {
        if let Some(why) = self.unserved().obstacle(self.runtime.view().me()) {
            self.transfers().rest(which);
            return Err(Stop::Held(why));
        }
        let partition = which.partition;
        let total = partition_sizes::local_size(&self.runtime, partition);
        let mut sending = self.begin_sending(which, to, attempt, total).await?;
        if self.carried().told.get(&partition) != Some(to) {
            hooks::ask_guests(&self.runtime, partition, to).await?;
            self.carried().told.insert(partition, to.clone());
        }
        let next = To::Vnode(to, partition, Role::Fallback);
        sending.enter(Phase::Copying);
        failpoint("copy-begins");
        for service in self.runtime.causal_services() {
            for pair in self.pairs(service, partition, next) {
                pair.begin().await?;
            }
            self.copy(service, which, next, &mut sending).await?;
        }
        failpoint("copy-ends");
        sending.enter(Phase::Dual);
        // What has changed since it was read. Afterwards the trees of both are complete, so that the rest is found at once.
        for service in self.runtime.causal_services() {
            self.push_ranges(service, partition, next).await?;
        }
        failpoint("trees-equal");
        Ok(())
    }

    /// Sends all rows of a vnode, or those that were not sent yet.
    async fn copy(
        &self,
        service: &Arc<Service>,
        which: Which,
        next: To<'_>,
        sending: &mut Sending<'_>,
    ) -> Result<(), Stop> {
        let partition = which.partition;
        let cursor = || self.transfers().cursor(which, service.index);
        let (mut ahead, mut turns) = (None, Turns::default());
        while let Some(place) = cursor() {
            let begun = Instant::now();
            let (rows, after) = match ahead.take().filter(|(from, _)| *from == place) {
                Some((_, page)) => page,
                None => replicas::local_rows(&self.runtime, service, partition, &place).await?,
            };
            let send = async {
                if rows.is_empty() {
                    return Ok::<_, Failure>(0);
                }
                let sent = self.send_page(service, partition, next, &rows).await?;
                failpoint("page-sent");
                Ok(sent)
            };
            // Both nodes work at the same time: the next page is read while this one is merged.
            let read = async {
                if after.is_empty() {
                    return Ok(None);
                }
                let page = replicas::local_rows(&self.runtime, service, partition, &after).await?;
                Ok::<_, Failure>(Some((after.clone(), page)))
            };
            let (sent, read) = tokio::join!(send, read);
            let amount = Amount {
                objects: sent?,
                bytes: rows.len() as u64,
            };
            ahead = read?;
            let after = (!after.is_empty()).then_some(after);
            let took = begun.elapsed();
            sending.moved(amount, Some((service.index, after))).await?;
            turns.after(took).await;
        }
        Ok(())
    }

    /// Brings the rest of a frozen partition over. True when everything is there.
    pub async fn carry_rest(&self, partition: PartitionId, to: &NodeName) -> bool {
        // Something may have come to an empty one: perhaps from its next owner, which removes there what it hands back.
        if !self.is_carried(partition, to) {
            return false;
        }
        let which = Which::ownership(partition);
        if self
            .transfers()
            .enter(which, Phase::Flip, self.runtime.clock.steady_ms())
        {
            self.log_event(which, "is flip");
        }
        let next = To::Vnode(to, partition, Role::Fallback);
        let occupied = self.runtime.causal_services().filter(|service| {
            let cell = self
                .runtime
                .scheduler
                .cells()
                .lock(self.runtime.scheduler.cell(service.index.into(), partition));
            cell.is_some_and(|cell| cell.figures().store.bytes > 0)
        });
        let pushes = occupied.map(|service| self.push_ranges(service, partition, next));
        let pushes = join_all(pushes.collect());
        let rest = async {
            let (told, pushed) = tokio::join!(self.send_manifest(partition, to), pushes);
            pushed
                .into_iter()
                .chain([told])
                .collect::<Result<(), Failure>>()
        };
        let failed = match tokio::time::timeout(REST_WITHIN, rest).await {
            Ok(Ok(())) => return true,
            Ok(Err(failure)) => failure.to_string(),
            Err(_) => format!("sending the partition's last rows took longer than {REST_WITHIN:?}"),
        };
        // It is brought over again while it is served.
        self.carried().there.remove(&partition);
        self.stopped(which, Stop::Failed(failed));
        false
    }

    /// Tells the next owner which replicas of a partition are complete.
    async fn send_manifest(&self, partition: PartitionId, to: &NodeName) -> Result<(), Failure> {
        let request = Rpc::Manifest(self.runtime.replica_state.manifest(partition));
        // It may hear of the transfer a moment later than this node.
        while rpc::call_optional(&self.runtime, to, &request)
            .await
            .map_err(Failure::Unanswered)?
            == Some(false)
        {
            tokio::time::sleep(MANIFEST_RETRY).await;
        }
        Ok(())
    }

    /// Sends what the next owner lacks of the ranges that a partition has, and waits until all that it has is on its disk.
    async fn push_ranges(
        &self,
        service: &Arc<Service>,
        partition: PartitionId,
        next: To<'_>,
    ) -> Result<(), Failure> {
        // All at once: a frozen partition cannot afford a round trip for each range.
        let pushes = self.pairs(service, partition, next).map(|pair| async move {
            let mut push = pair.push().await?;
            while push.next().await?.is_some() {}
            Ok::<(), Failure>(())
        });
        for pushed in join_all(pushes.collect()).await {
            pushed?;
        }
        let confirmed = replicas::confirm(
            &self.runtime,
            service,
            partition,
            next,
            CommandArgs::default(),
        );
        confirmed.await.map(drop)
    }

    /// A partition here and its next owner, for each range that it has.
    fn pairs<'a>(
        &'a self,
        service: &'a Arc<Service>,
        partition: PartitionId,
        next: To<'a>,
    ) -> impl Iterator<Item = Pair<'a>> {
        ranges_of(&self.runtime, service, partition).map(move |range| Pair {
            runtime: &self.runtime,
            service,
            range,
            first: To::Here(partition),
            other: next,
        })
    }

    /// Has another vnode merge a page of rows. Returns how many there were.
    pub(crate) async fn send_page(
        &self,
        service: &Arc<Service>,
        partition: PartitionId,
        to: To<'_>,
        rows: &[u8],
    ) -> Result<u64, Failure> {
        let words = replicas::page_words(rows);
        replicas::request(&self.runtime, service, partition, to, Work::Merge, words).await?;
        Ok(vnode_store::Changes::new(rows).count() as u64)
    }
}

/// The ranges of which a partition has a replica.
pub(crate) fn ranges_of(
    runtime: &Runtime,
    service: &Service,
    partition: PartitionId,
) -> impl Iterator<Item = PartitionId> + use<> {
    let size = runtime.ring_size();
    let several = 0..service.n().min(size.get());
    several.map(move |behind| size.before(partition, behind))
}
