//! Ring resize: each node splits or merges its own partitions locally, without other nodes.
//!
//! While the resize is *filling*, each vnode copies its rows to its resize targets
//! (`vnode_ring::Split`), which sit in cells of the new ring and do not serve yet. Later changes
//! are tracked and copied repeatedly. When the ring *flips*, the old cells close and their queued
//! commands are rerouted by the new partition numbers. The targets hold those commands until the
//! last changes are copied. While *cleaning*, each row is merged into its target once more,
//! normally a no-op, before the old rows are removed. A node that was down or restarts does the
//! same with more to copy. Rows of partitions that other nodes own are copied too, and then
//! returned by hinted handoff.
//!
//! Copying merges rows, so it is safe to repeat. [`copying`] copies rows, [`placement`] manages the
//! cells of both rings, and this file drives the stages.

mod copying;
pub(crate) mod placement;
mod strong;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use vnode::Vnode;
use vnode::failure::Failure;
use vnode::service::Service;
use vnode_cluster::worker::{self, Next};
use vnode_cluster::{failpoint, fails};
use vnode_ring::{MapChange, PartitionId, Resize, ResizeEvent, ResizeStage, RingSize, Split, View};
use vnode_runtime::Runtime;
use vnode_runtime::replication::transfer::Amount;
use vnode_runtime::scheduler::ring_clashes::Clash;
use vnode_runtime::scheduler::{partitions, vnodes};
use vnode_store::data_dir::DataDirError;

use self::placement::cells_of_ring;
use crate::{HandoffManager, aliases, partition_sizes};

/// Interval between checks for resize work.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A callback that records on disk which ring size the local rows are partitioned by, so that the
/// next start can use it.
pub type KeepRing = Box<dyn Fn(RingSize) -> Result<(), DataDirError> + Send + Sync>;

/// This node's progress in a resize.
#[derive(Clone, Debug, Default)]
pub struct Resizing {
    /// The id of the resize.
    id: u64,
    /// The cell numbers of the vnodes whose rows have been fully copied to the resized ring once.
    /// These vnodes track later changes, which still have to be copied.
    copied: BTreeSet<usize>,
    /// Whether this node has deleted all its rows of the ring that the resize discarded.
    cleaned: bool,
    /// The ring size for which this node last verified that it stores no rows of an obsolete ring,
    /// and how many services it had installed then. The rows of later ones were not checked.
    settled: Option<(RingSize, usize)>,
    /// When the resize began, in milliseconds of the steady clock.
    pub since_ms: u64,
    /// The rows and bytes to copy, as measured when the resize began.
    pub total: Amount,
    /// The rows and bytes copied so far.
    pub moved: Amount,
    /// Why the resize is blocked, if it is.
    pub reason: Option<String>,
}

/// Carries out this node's part of every resize until the node stops.
pub async fn tend(resizer: Arc<Resizer>) {
    tokio::join!(follow(Arc::clone(&resizer)), wake_filling_cells(resizer));
}

/// Periodically wakes the vnodes that are still waiting for their rows to be copied, so that their
/// queued commands can time out. This is needed because the copy may be slow or fail repeatedly.
async fn wake_filling_cells(resizer: Arc<Resizer>) {
    worker::run((), async move || {
        let (size, scheduler) = (resizer.runtime.ring_size(), &resizer.runtime.scheduler);
        let settled = resizer.resizing().settled;
        if settled.is_none_or(|(ring, _)| ring != size) {
            placement::filling_cells(&resizer.runtime, size).for_each(|cell| scheduler.wake(cell));
        }
        Ok(Next::After(POLL_INTERVAL))
    })
    .await;
}

async fn follow(resizer: Arc<Resizer>) {
    worker::run(resizer.runtime.router.views(), async move || {
        let (view, mut views) = (resizer.runtime.view(), resizer.runtime.router.views());
        let size = view.ring().size();
        let report = |why: &Failure| resizer.resizing().reason = Some(why.to_string());
        resizer.resolve_clashes(&view).await.inspect_err(report)?;
        let done = tokio::select! {
            biased;
            // Abort the step if the ring changes. On a restored node, the new ring may reuse the
            // partition ids that the step works on.
            _ = views.wait_for(|now| now.ring().size() != size) => Ok(()),
            done = resizer.step(&view) => done,
        };
        done.inspect_err(report)?;
        Ok(Next::Within(POLL_INTERVAL))
    })
    .await;
}

/// Tracks this node's progress in a ring resize.
pub struct Resizer {
    pub(crate) runtime: Arc<Runtime>,
    pub(crate) handoff: Arc<HandoffManager>,
    resizing: Mutex<Resizing>,
    keep_ring: KeepRing,
}

impl Resizer {
    /// Creates a resizer. It calls `keep_ring` to record the ring size in the data directory.
    pub fn new(handoff: Arc<HandoffManager>, keep_ring: KeepRing) -> Resizer {
        Resizer {
            runtime: Arc::clone(&handoff.runtime),
            handoff,
            resizing: Mutex::default(),
            keep_ring,
        }
    }

    /// Locks this node's progress in the current resize.
    pub fn resizing(&self) -> MutexGuard<'_, Resizing> {
        let resizing = self.resizing.lock();
        resizing.unwrap_or_else(PoisonError::into_inner)
    }

    /// Resolves each [`Clash`] after a change of ring. It must precede any use of the new ring's
    /// stores, and the data directory's record of that ring.
    async fn resolve_clashes(&self, view: &View) -> Result<(), Failure> {
        let (engine, cells) = (&self.runtime.engine, self.runtime.scheduler.cells());
        let size = view.ring().size();
        if cells.cleared_ring() == size {
            return Ok(());
        }
        let clashes = Clash::find(engine, cells.cleared_ring(), view.map());
        for clash in &clashes {
            cells.retire(clash.ring);
        }
        if !cells.remove_unreachable() {
            let why = "a vnode of another ring is in use; the node retries by itself";
            return Err(Failure::Usage(why.into()));
        }
        for clash in clashes {
            let reason = format!(
                "setting aside the rows of {} on an older ring",
                clash.service
            );
            self.resizing().reason = Some(reason);
            let failed = |why| Failure::Usage(format!("{why}; the node retries by itself"));
            clash.resolve(engine).await.map_err(failed)?;
            self.resizing().reason = None;
        }
        cells.set_cleared_ring(size);
        Ok(())
    }

    async fn step(&self, view: &View) -> Result<(), Failure> {
        if let Some(resize) = view.map().resize() {
            return self.advance_resize(view, resize).await;
        }
        // Forget the last resize's id. If this node joins another cluster, a different resize may
        // have the same id.
        let has_ended = std::mem::take(&mut self.resizing().id) != 0;
        // A node that was restored from an older copy may have missed the cleanup.
        self.resizing().settled.take_if(|_| has_ended);
        self.settle(view.ring().size()).await
    }

    async fn advance_resize(&self, view: &View, resize: &Resize) -> Result<(), Failure> {
        let Some(split) = resize.split() else {
            return Ok(());
        };
        self.begin_resizing(resize);
        if resize.is_filling() {
            self.settle(resize.from).await?;
        }
        let me = view.me().clone();
        let id = resize.id;
        match &resize.stage {
            ResizeStage::Filling { .. } => {
                // If every member has finished copying, the claimant switches to the new ring. Rows
                // written since the copy are copied after the switch.
                if view.claimant() == Some(view.me()) && view.map().flips().is_some() {
                    failpoint("resize-flips");
                    self.propose_step(ResizeEvent::Flipped { id }).await;
                    return Ok(());
                }
                if view.map().transfers().is_empty() && self.can_proceed(resize) {
                    let filled = self.fill(resize, &split).await;
                    if !resize.has_filled(&me) && self.is_filled(resize) && !fails("resize-reports")
                    {
                        failpoint("resize-filled");
                        self.propose_step(ResizeEvent::Filled { id, node: me })
                            .await;
                    }
                    filled?;
                }
            }
            ResizeStage::Cleaning { .. } => {
                // A node that has reported its cleanup may since have been restored.
                if !self.resizing().cleaned {
                    self.clean(view, resize).await?;
                    failpoint("resize-cleaned");
                }
                // No other resize may start while this node has rows of still older rings.
                self.settle(view.ring().size()).await?;
                if resize.is_left(&me) {
                    self.propose_step(ResizeEvent::Cleaned { id, node: me })
                        .await;
                }
            }
        }
        Ok(())
    }

    /// Empties the ring that the resize has left unused. After the flip, fails until the node runs
    /// every service, but lets the others serve meanwhile.
    async fn clean(&self, view: &View, resize: &Resize) -> Result<(), Failure> {
        let unused = if view.map().flipped_resize().is_some() {
            // Look for missing services first, because a service that is installed from now on
            // misses this round.
            let missing = self.runtime.registry.pending(view.map());
            self.persist_ring_size(resize.to)?;
            self.inherit((resize.from, resize.to), Some(resize.n))
                .await?;
            if let Some(service) = missing.first() {
                return Err(Failure::Usage(format!(
                    "{} cannot move its rows of {service} without that service's guest; if no \
                     member has it, restart the node with `--vnode FILE`",
                    view.me()
                )));
            }
            resize.from
        } else {
            self.forget_copies(resize).await?;
            resize.to
        };
        self.runtime.scheduler.cells().retire(unused);
        let mut resizing = self.resizing();
        (resizing.cleaned, resizing.reason) = (true, None);
        Ok(())
    }

    /// Moves any local rows that belong to another ring into the partitions of the cluster's ring.
    /// Such rows exist if this node joined a cluster with a different ring, was removed from a
    /// cluster during a resize, or was restored from a copy that predates some resizes.
    async fn settle(&self, size: RingSize) -> Result<(), Failure> {
        let settled = Some((size, self.runtime.registry.all().count()));
        if self.resizing().settled == settled {
            return Ok(());
        }
        self.persist_ring_size(size)?;
        loop {
            let view = self.runtime.view();
            if view.ring().size() != size {
                let why = "the ring has changed meanwhile; the node retries by itself";
                return Err(Failure::Usage(why.into()));
            }
            let next = view.map().resize().map(|resize| resize.to);
            let Some(from) = placement::leftover_ring(&self.runtime, size, next) else {
                break;
            };
            copying::inject_failure("resize-renumbers", from.at(0))?;
            tracing::info!(%from, to = %size, "moving rows to the current ring's partitions");
            self.inherit((from, size), None).await?;
            self.runtime.scheduler.cells().retire(from);
        }
        // An outdated map may have made vnodes wait for rows that had already been moved.
        for number in placement::filling_cells(&self.runtime, size) {
            placement::start_serving(&self.runtime, number);
        }
        self.resizing().settled = settled;
        Ok(())
    }

    fn persist_ring_size(&self, size: RingSize) -> Result<(), Failure> {
        let kept = (self.keep_ring)(size);
        kept.map_err(|error| Failure::Usage(error.to_string()))
    }

    async fn propose_step(&self, event: ResizeEvent) {
        if let Err(error) = self
            .runtime
            .cluster
            .change_map(MapChange::Resize(event))
            .await
        {
            tracing::debug!(%error, "a resize step was not committed; retrying");
        }
    }

    /// Whether the resize can proceed on this node. Every causal service must have the `n` that the
    /// resize was planned for, the node must have no unserved service, and all aliases must have
    /// been filled. If the resize cannot proceed, records the reason for operators.
    fn can_proceed(&self, resize: &Resize) -> bool {
        let mut services = self.runtime.causal_services();
        let other = services.find(|service| service.n() != resize.n);
        let reason = other.map(|service| {
            let (name, n, wanted) = (service.name(), service.n(), resize.n);
            format!("{name} has n={n} on this node, but the resize was planned for n={wanted}")
        });
        let mut resizing = self.resizing();
        resizing.reason =
            reason.or_else(|| self.handoff.unserved().obstacle(self.runtime.view().me()));
        if self.runtime.replica_state.has_filling_aliases() {
            resizing.reason = Some(match self.handoff.awaits_aliases() {
                true => aliases::FILLING.into(),
                false => "the store has no room to give each local replica its own copy of the \
                          rows; add space or nodes, or cancel the resize"
                    .into(),
            });
        }
        resizing.reason.is_none()
    }

    fn begin_resizing(&self, resize: &Resize) {
        if self.resizing().id == resize.id {
            return;
        }
        let mut total = Amount::default();
        for source in resize.from.partitions() {
            total += partition_sizes::local_size(&self.runtime, source);
        }
        *self.resizing() = Resizing {
            id: resize.id,
            since_ms: self.runtime.clock.steady_ms(),
            total,
            ..Resizing::default()
        };
    }

    /// Sends the resize targets all rows that have not been copied yet, including rows that changed
    /// since the last copy.
    async fn fill(&self, resize: &Resize, split: &Split) -> Result<(), Failure> {
        placement::place_vnodes(&self.runtime, resize.to)?;
        for (number, source) in cells_of_ring(&self.runtime, resize.from) {
            // Stop copying if the resize was cancelled, since the disk may be short of space.
            // Also stop while the store may be a restored older copy that still contains
            // deleted keys. The purge of those keys would miss the copied rows.
            if !self.is_wanted(resize) || !self.runtime.replica_state.is_trusted() {
                return Ok(());
            }
            self.copy_to_targets(number, source, split).await?;
        }
        Ok(())
    }

    /// Whether `resize` is still the current resize and is still in its filling stage.
    fn is_wanted(&self, resize: &Resize) -> bool {
        let view = self.runtime.view();
        let now = view.map().resize();
        now.is_some_and(|now| now.id == resize.id && now.is_filling())
    }

    /// Whether all rows have been copied, except for the latest changes.
    fn is_filled(&self, resize: &Resize) -> bool {
        let mut sources = cells_of_ring(&self.runtime, resize.from);
        let resizing = self.resizing();
        sources.all(|(number, _)| resizing.copied.contains(&number))
    }

    /// Copies the old ring's remaining rows to the resize targets, lets the targets serve, and
    /// removes the old vnodes. Without the `n` of a resize, each service's own applies.
    async fn inherit(
        &self,
        (from, to): (RingSize, RingSize),
        n: Option<u16>,
    ) -> Result<(), Failure> {
        let split_of = |service: &Service| Split::between(from, to, n.unwrap_or(service.n()));
        // A service that is installed later may have no vnodes on the old ring yet.
        let services = Vec::from_iter(self.runtime.services());
        placement::place_vnodes(&self.runtime, to)?;
        placement::place_closed(&self.runtime, from, &services)?;
        let view = self.runtime.view();
        let (owned, others): (Vec<_>, Vec<_>) =
            to.partitions().partition(|successor| view.owns(*successor));
        failpoint("resize-inherits");
        let mut done = BTreeSet::new();
        for successor in owned.into_iter().chain(others) {
            for service in &services {
                if service.is_strong() {
                    self.inherit_range(service, (from, to), successor, &mut done)
                        .await?;
                    continue;
                }
                let (split, service) = (&split_of(service), usize::from(service.index));
                for source in split.sources(successor) {
                    let number = self.runtime.scheduler.cell(service, source);
                    if !done.insert(number) || self.runtime.scheduler.cells().is_vacant(number) {
                        continue;
                    }
                    self.copy_to_targets(number, source, split).await?;
                }
                let cell = self.runtime.scheduler.cell(service, successor);
                if !view.owns(successor) {
                    let sources = split.sources(successor).into_iter();
                    placement::inherit_retention(
                        &self.runtime,
                        cell,
                        sources.map(|source| self.runtime.scheduler.cell(service, source)),
                    );
                }
                placement::start_serving(&self.runtime, cell);
            }
        }
        failpoint("resize-inherited");
        for source in from.partitions() {
            for service in &services {
                let number = self.runtime.scheduler.cell(service.index.into(), source);
                if !self.runtime.scheduler.cells().is_vacant(number) {
                    self.remove_source(number, source, &split_of(service))
                        .await?;
                }
            }
        }
        Ok(())
    }

    /// Removes the copies made for a cancelled resize.
    async fn forget_copies(&self, resize: &Resize) -> Result<(), Failure> {
        // First move the rows that this node brought along when it joined, because they may have
        // the same partition ids as the copies.
        let leftover = placement::leftover_ring(&self.runtime, resize.from, Some(resize.to));
        if leftover.is_some_and(|ring| ring != resize.to) {
            self.settle(resize.from).await?;
        }
        for (number, _) in cells_of_ring(&self.runtime, resize.from) {
            vnodes::with_vnode(&self.runtime, number, Vnode::ignore_changes).await?;
        }
        let services = Vec::from_iter(self.runtime.services());
        placement::place_closed(&self.runtime, resize.to, &services)?;
        for (number, partition) in cells_of_ring(&self.runtime, resize.to) {
            if !self.runtime.scheduler.cells().is_vacant(number) {
                self.remove_vnode(number, partition).await?;
            }
        }
        // Services that this node does not run have no vnodes. Their rows are copies only if they
        // also have partitions on the current ring.
        let stored = BTreeSet::from_iter(self.runtime.engine.partitions());
        let is_copy = |name: &str, one: PartitionId| {
            resize.to.contains(one) && stored.contains(&(name.into(), resize.from.at(0).id()))
        };
        let deleted = partitions::delete(&self.runtime.engine, is_copy).await;
        deleted.map_err(Failure::Usage)
    }
}
