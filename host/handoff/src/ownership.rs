//! Ownership handoff: copies a partition to its next owner while this node keeps serving it.
//!
//! First all rows are sent in pages (*copying*). Then hash trees find the rows that changed
//! meanwhile, and those are sent (*dual*: both nodes have the rows). Then the `vnode_cluster` crate
//! briefly freezes the partition, the last changes are sent in the same way, and the ownership
//! change (*flip*) is committed. The receiver merges rows, so sending a row twice is harmless. An
//! interrupted copy resumes at its last page, and the trees find any rows that either node has lost
//! since. After the flip, the local rows are kept for a while and then removed (*cleanup*); see
//! `hinted`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use vnode::failure::Failure;
use vnode::request::Work;
use vnode::service::Service;
use vnode_cluster::failpoint;
use vnode_cluster::worker::{self, Next, Round, Subtasks, Worker};
use vnode_ring::{NodeName, PartitionId, Role, View};
use vnode_runtime::peer::restarts::without_restart;
use vnode_runtime::peer::rpc;
use vnode_runtime::replication::anti_entropy::Pair;
use vnode_runtime::replication::replicas::{self, To};
use vnode_runtime::replication::row_pages::RowPages;
use vnode_runtime::replication::state::Manifest;
use vnode_runtime::replication::throttle::Turns;
use vnode_runtime::replication::transfer::{Amount, Kind, TransferKey};
use vnode_runtime::scheduler::vnodes;
use vnode_runtime::{Runtime, join_all};
use vnode_wasm::Hook;

use crate::resize::placement;
use crate::rows::make_durable_at;
use crate::sending::{Sending, Stop};
use crate::transfers::Phase;
use crate::{HandoffManager, hooks, partition_sizes};

/// Interval between checks for partitions to hand off.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time limit for sending a frozen partition's last changes. After it, the partition resumes
/// serving and the handoff is retried.
const FINAL_SYNC_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay before the list of complete replicas is resent to a partition's new owner that has not
/// yet learned of the handoff.
const MANIFEST_RETRY: Duration = Duration::from_millis(2);

vnode_runtime::rpc! {
    /// Tells the next owner of a partition which of its replicas are complete.
    pub Expect { manifest: Manifest } -> bool, tag [13], within rpc::PATIENT
}

/// Progress of this node's outgoing ownership handoffs.
#[derive(Debug, Default)]
pub(crate) struct HandoffProgress {
    /// Maps each partition that has been copied to the node that will own it. The copy may still
    /// lack recent writes.
    copied: BTreeMap<PartitionId, NodeName>,
    /// The next owner of each partition whose guests have agreed to the handoff.
    agreed: BTreeMap<PartitionId, NodeName>,
    /// The next owner of each partition whose final step has failed. Even an empty one then waits
    /// for a slot at that node, so that it is not frozen again and again.
    failed: BTreeMap<PartitionId, NodeName>,
}

/// Runs outgoing ownership handoffs until the node stops.
pub async fn carry(handoff: Arc<HandoffManager>) {
    handoff.transfers().reset(Kind::Ownership);
    let carrier = Carrier {
        views: handoff.runtime.router.views(),
        running: Subtasks::default(),
        handoff,
    };
    worker::run(carrier.views.clone(), carrier).await;
}

/// Starts a subtask for each handoff that is due.
struct Carrier {
    handoff: Arc<HandoffManager>,
    views: watch::Receiver<Arc<View>>,
    running: Subtasks,
}

impl Worker for Carrier {
    async fn round(&mut self) -> Round {
        let handoff = &self.handoff;
        handoff.review_failures(Kind::Ownership, &mut self.views);
        handoff.forget_ended_handoffs().await;
        for (partition, to, attempt) in handoff.start_due_handoffs() {
            let handoff = Arc::clone(handoff);
            let job = async move { handoff.run_handoff(partition, &to, attempt).await };
            self.running.spawn(worker::monitored(Box::pin(job)));
        }
        Ok(Next::Within(POLL_INTERVAL))
    }

    async fn woken(&mut self) {
        self.running.next_end().await;
    }
}

impl HandoffManager {
    /// Starts and returns the handoffs that are due, up to the concurrency limit. A handoff is due
    /// if the next owner is up, the partition still needs copying, and no backoff is pending. Empty
    /// partitions need no copying.
    fn start_due_handoffs(&self) -> Vec<(PartitionId, NodeName, u64)> {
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
        let (now, mut slots) = (self.now_ms(), self.transfers());
        due.retain(|(partition, ..)| slots.is_due(TransferKey::ownership(*partition), now));
        let mut begun = Vec::new();
        for (partition, to, attempt) in due {
            let which = TransferKey::ownership(partition);
            let total = partition_sizes::local_size(&self.runtime, partition);
            let parties = (view.me(), &to);
            if slots.begin(which, parties, attempt, total, now).is_ok() {
                begun.push((partition, to, attempt));
            }
        }
        begun
    }

    /// Whether a partition is ready to be handed off to `to`: all rows except recent writes have
    /// been copied, and `to` is known to be able to serve them.
    pub fn is_carried(&self, partition: PartitionId, to: &NodeName) -> bool {
        // Use the view in `replica_state`, even though it may be older than the caller's view. That
        // view determines which replicas must be filled with rows before the handoff.
        let followed = self.runtime.replica_state.view();
        let is_known = followed.map().transfers().contains_key(&partition);
        if !is_known || self.awaits_aliases() || !self.unserved().services().is_empty() {
            return false;
        }
        let holds = partition_sizes::local_size(&self.runtime, partition).bytes > 0
            || self.runtime.scheduler.is_filling(partition);
        // A guest with lifecycle hooks may veto the handoff, even of an empty partition.
        let has_hooks = self
            .runtime
            .causal_services()
            .any(|service| service.has_lifecycle());
        let needs_copy =
            holds || has_hooks || vnodes::came_with_other_versions(&self.runtime, to, partition);
        let carried = self.carried.lock();
        let has_failed = carried.failed.get(&partition) == Some(to);
        !(needs_copy || has_failed) || carried.copied.get(&partition) == Some(to)
    }

    /// Forgets handoffs that are no longer in the cluster map, so that a later handoff copies the
    /// partition again. If a guest had accepted a handoff that was then cancelled, notifies that
    /// guest.
    async fn forget_ended_handoffs(&self) {
        let view = self.runtime.view();
        let goes = |partition: &PartitionId, to: &NodeName| {
            let transfer = view.map().transfers().get(partition);
            transfer.is_some_and(|transfer| transfer.to == *to)
        };
        let stay: Vec<_> = {
            let mut carried = self.carried.lock();
            carried.copied.retain(|partition, to| goes(partition, to));
            carried.failed.retain(|partition, to| goes(partition, to));
            let agreed = &mut carried.agreed;
            agreed.extract_if(.., |one, to| !goes(one, to)).collect()
        };
        for (partition, to) in stay {
            if view.owns(partition) {
                let hook = Hook::HandoffCancelled(to.to_string());
                hooks::notify_guests(&self.runtime, partition, &hook).await;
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

    async fn run_handoff(&self, partition: PartitionId, to: &NodeName, attempt: u64) {
        let which = TransferKey::ownership(partition);
        match self.try_handoff(which, to, attempt).await {
            Ok(()) => {
                self.carried.lock().copied.insert(partition, to.clone());
                self.transfers().explain(
                    which,
                    "all rows are copied; the ownership change comes next",
                );
                self.partition_copied.notify_one();
            }
            Err(stop) => self.stopped(which, stop),
        }
    }

    async fn try_handoff(
        &self,
        which: TransferKey,
        to: &NodeName,
        attempt: u64,
    ) -> Result<(), Stop> {
        if let Some(why) = self.unserved().obstacle(self.runtime.view().me()) {
            self.transfers().rest(which);
            return Err(Stop::Held(why));
        }
        let partition = which.partition;
        let total = partition_sizes::local_size(&self.runtime, partition);
        let mut sending = self.begin_sending(which, to, attempt, total).await?;
        if self.carried.lock().agreed.get(&partition) != Some(to) {
            hooks::request_handoff(&self.runtime, partition, to).await?;
            self.carried.lock().agreed.insert(partition, to.clone());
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
        // Send the rows that changed during the copy. This also finishes building both nodes' hash
        // trees, which makes it fast to find later changes.
        for service in self.runtime.causal_services() {
            self.push_ranges(service, partition, next).await?;
        }
        failpoint("trees-equal");
        Ok(())
    }

    /// Sends all rows of a vnode, resuming at the saved cursor.
    async fn copy(
        &self,
        service: &Arc<Service>,
        which: TransferKey,
        next: To<'_>,
        sending: &mut Sending<'_>,
    ) -> Result<(), Stop> {
        let partition = which.partition;
        let cursor = || self.transfers().cursor(which, service.index);
        let mut pages = RowPages::new(&self.runtime, service, partition);
        let (mut ahead, mut turns) = (None, Turns::default());
        while let position @ Some(_) = cursor() {
            let begun = Instant::now();
            let rows = match ahead.take().filter(|(from, _)| *from == position) {
                Some((_, rows)) => rows,
                None => {
                    pages.cursor = position;
                    pages.next().await?.unwrap_or_default()
                }
            };
            let after = pages.cursor.clone();
            let send = async {
                if rows.is_empty() {
                    return Ok::<_, Failure>(0);
                }
                let sent = self.send_page(service, partition, next, &rows).await?;
                failpoint("page-sent");
                Ok(sent)
            };
            // Read the next page while the receiver merges the current page.
            let (sent, read) = tokio::join!(send, pages.next());
            let amount = Amount {
                objects: sent?,
                bytes: rows.len() as u64,
            };
            ahead = read?.map(|rows| (after.clone(), rows));
            let took = begun.elapsed();
            sending.moved(amount, Some((service.index, after))).await?;
            turns.after(took).await;
        }
        Ok(())
    }

    /// Sends the last changes of a frozen partition. Returns true if the next owner has all rows.
    pub async fn carry_rest(&self, partition: PartitionId, to: &NodeName) -> bool {
        // Check again that the partition has been copied. An empty partition is not copied, but it
        // may have received rows since the last check. For example, the next owner may have sent
        // hints and then deleted its own copy of them.
        if !self.is_carried(partition, to) {
            return false;
        }
        let which = TransferKey::ownership(partition);
        if self.transfers().enter(which, Phase::Flip, self.now_ms()) {
            self.log_event(
                which,
                "entered the flip phase, in which the partition changes owner",
            );
        }
        let next = To::Vnode(to, partition, Role::Fallback);
        let occupied = self.runtime.causal_services().filter(|service| {
            let cell = self.runtime.scheduler.lock_cell(service.index, partition);
            cell.is_some_and(|cell| cell.figures().store.bytes > 0)
        });
        let pushes = occupied.map(|service| self.push_ranges(service, partition, next));
        let pushes = join_all(pushes.collect());
        let rest = async {
            let (manifest_sent, pushed) = tokio::join!(self.send_manifest(partition, to), pushes);
            pushed
                .into_iter()
                .chain([manifest_sent])
                .collect::<Result<(), Failure>>()
        };
        let rest = without_restart(&self.runtime, to, rest);
        let failed = match tokio::time::timeout(FINAL_SYNC_TIMEOUT, rest).await {
            Ok(Ok(())) => return true,
            Ok(Err(failure)) => failure.to_string(),
            Err(_) => format!(
                "sending the partition's last rows took longer than {FINAL_SYNC_TIMEOUT:?}, or \
                 the receiver is not ready for it"
            ),
        };
        // Mark the partition as not copied, so that the next attempt repeats the background copy,
        // during which the partition keeps serving commands.
        self.carried.lock().copied.remove(&partition);
        self.carried.lock().failed.insert(partition, to.clone());
        self.stopped(which, Stop::Failed(failed));
        false
    }

    /// Handles [`Expect`]. Returns false if this node cannot take the partition over yet.
    #[doc(hidden)]
    pub fn accept_manifest(&self, manifest: Manifest) -> bool {
        !placement::is_renumbering(&self.runtime) && self.runtime.replica_state.expect(manifest)
    }

    /// Sends the next owner the list of the partition's replicas that are complete.
    async fn send_manifest(&self, partition: PartitionId, to: &NodeName) -> Result<(), Failure> {
        let request = Expect {
            manifest: self.runtime.replica_state.manifest(partition),
        };
        // Retry while the next owner rejects the list, because it may learn of the transfer
        // slightly later than this node.
        while rpc::if_supported(rpc::call(&self.runtime, to, &request).await)? == Some(false) {
            tokio::time::sleep(MANIFEST_RETRY).await;
        }
        Ok(())
    }

    /// Sends the next owner the rows that it lacks, for each range of a partition. Then waits until
    /// the next owner has written them to disk.
    async fn push_ranges(
        &self,
        service: &Arc<Service>,
        partition: PartitionId,
        next: To<'_>,
    ) -> Result<(), Failure> {
        // Push the ranges concurrently, because sequential round trips would keep the partition
        // frozen for too long.
        let pairs = self.pairs(service, partition, next);
        let pushes = pairs.map(|pair| async move { pair.push_all().await });
        for pushed in join_all(pushes.collect()).await {
            pushed?;
        }
        make_durable_at(&self.runtime, service, partition, next).await
    }

    /// Returns one `Pair` for each range that the partition replicates. Each pair compares the
    /// local rows with the next owner's copy by anti-entropy.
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

    /// Sends a page of rows for another vnode to merge. Returns the number of rows.
    pub(crate) async fn send_page(
        &self,
        service: &Arc<Service>,
        partition: PartitionId,
        to: To<'_>,
        rows: &[u8],
    ) -> Result<u64, Failure> {
        let args = replicas::page_words(rows);
        replicas::request(&self.runtime, service, partition, to, Work::Merge, args).await?;
        Ok(vnode_store::Changes::new(rows).count() as u64)
    }
}

/// The ranges that `partition` replicates.
pub(crate) fn ranges_of(
    runtime: &Runtime,
    service: &Service,
    partition: PartitionId,
) -> impl Iterator<Item = PartitionId> + use<> {
    let size = runtime.ring_size();
    let several = 0..service.n().min(size.get());
    several.map(move |behind| size.before(partition, behind))
}
