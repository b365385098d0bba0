//! Resizing the ring: this node divides its own rows, or joins them, and no other node has a part in it.
//!
//! While the resize is *filling*, each vnode of a partition copies its rows to its resize targets (`vnode_ring::Split`), which sit in cells of
//! the next ring and serve nobody; what changes after it was copied is taken down and copied again and again. When the ring *flips*,
//! the old cells close and what waits there is sent by the new numbers; the resize targets hold their commands until the last changes are
//! copied, too. Then, *cleaning*, each row is merged once more, which finds it there, before the old ones are removed. A node that
//! was away, or starts again, does the same with more to copy. Rows of partitions that other nodes own go the same way, and from
//! there home like all hints.
//!
//! Copying is merging, so nothing is lost or counted twice however often it is done. [`copying`] does that, [`placement`] has the cells of
//! both rings, and this file is the course of it all.

mod copying;
pub(crate) mod placement;
mod strong;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use vnode::Vnode;
use vnode::failure::Failure;
use vnode_cluster::failpoint;
use vnode_ring::{MapEvent, PartitionId, Resize, ResizeEvent, ResizeStage, RingSize, Split, View};
use vnode_runtime::Runtime;
use vnode_runtime::replication::transfer::Amount;
use vnode_runtime::scheduler::vnodes;
use vnode_store::data_dir::DataDirError;

use crate::{HandoffManager, aliases, partition_sizes};

/// How often it is looked for what is to be done.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// After a failure it is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Writes down by the numbers of which ring rows lie here, for the next start.
pub type KeepRing = Box<dyn Fn(RingSize) -> Result<(), DataDirError> + Send + Sync>;

/// How far this node is with a resize.
#[derive(Clone, Debug, Default)]
pub struct Resizing {
    /// Which one.
    id: u64,
    /// The cells whose rows are all copied, but for changes that their vnodes have taken down.
    copied: BTreeSet<usize>,
    /// Nothing is left here by the numbers of the other ring.
    cleaned: bool,
    /// The ring by whose numbers all rows lay when no resize was under way.
    settled: Option<RingSize>,
    /// When it began, milliseconds of the steady clock.
    pub since_ms: u64,
    /// What there was to copy when it began.
    pub total: Amount,
    /// What has been copied.
    pub moved: Amount,
    /// Why it does not go on, if it does not.
    pub reason: Option<String>,
}

/// Resizes what this node has, for as long as it runs.
pub async fn tend(resizer: Arc<Resizer>) {
    tokio::select! {
        () = follow(&resizer) => {}
        never = look_at_late(&resizer) => match never {},
    }
}

/// Has the executors refuse what has waited for too long where rows are not all there yet. To bring them there may take long, or fail
/// again and again.
async fn look_at_late(resizer: &Resizer) -> Infallible {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let size = resizer.runtime.ring_size();
        if resizer.resizing().settled == Some(size) {
            continue;
        }
        for number in size
            .partitions()
            .flat_map(|one| resizer.runtime.scheduler.cells_of(one))
        {
            let cell = resizer.runtime.scheduler.cells().lock(number);
            if cell.is_some_and(|cell| cell.is_filling()) {
                resizer.runtime.scheduler.wake(number);
            }
        }
    }
}

async fn follow(resizer: &Resizer) {
    let mut views = resizer.runtime.router.views();
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        let done = match view.map().resize() {
            Some(resize) => resizer.tend_resize(&view, resize).await,
            None => {
                // The next one has its number from its cluster, which may be another by then.
                resizer.resizing().id = 0;
                resizer.settle(view.ring().size()).await
            }
        };
        if let Err(why) = done {
            tracing::warn!(%why, "cannot resize the ring on this node; retrying");
            resizer.resizing().reason = Some(why.to_string());
            tokio::time::sleep(RETRY_AFTER).await;
        }
        tokio::select! {
            () = tokio::time::sleep(LOOK_EVERY) => {}
            changed = views.changed() => if changed.is_err() { return },
        }
    }
}

/// Owns this node's progress in a resize of the ring.
pub struct Resizer {
    pub(crate) runtime: Arc<Runtime>,
    pub(crate) handoff: Arc<HandoffManager>,
    resizing: Mutex<Resizing>,
    keep_ring: KeepRing,
}

impl Resizer {
    /// A resizer that records the ring's size in the data directory with `keep_ring`.
    pub fn new(handoff: Arc<HandoffManager>, keep_ring: KeepRing) -> Resizer {
        Resizer {
            runtime: Arc::clone(&handoff.runtime),
            handoff,
            resizing: Mutex::default(),
            keep_ring,
        }
    }

    /// How far this node is with the resize under way.
    pub fn resizing(&self) -> MutexGuard<'_, Resizing> {
        let resizing = self.resizing.lock();
        resizing.unwrap_or_else(PoisonError::into_inner)
    }

    async fn tend_resize(&self, view: &View, resize: &Resize) -> Result<(), Failure> {
        let Some(split) = resize.split() else {
            return Ok(());
        };
        if resize.is_filling() {
            self.settle(resize.from).await?;
        }
        self.begin_resizing(resize);
        let me = view.me().clone();
        let id = resize.id;
        match &resize.stage {
            ResizeStage::Filling { .. } => {
                // Everybody has filled once: what has changed since is not waited for, it follows behind the flip.
                if view.claimant() == Some(view.me()) && view.map().flips().is_some() {
                    failpoint("resize-flips");
                    self.say(ResizeEvent::Flipped { id }).await;
                    return Ok(());
                }
                if view.map().transfers().is_empty() && self.fits(resize) {
                    let filled = self.fill(resize, &split).await;
                    if !resize.has_filled(&me) && self.is_filled(resize) {
                        failpoint("resize-filled");
                        self.say(ResizeEvent::Filled { id, node: me }).await;
                    }
                    filled?;
                }
            }
            ResizeStage::Cleaning { .. } if resize.is_left(&me) => {
                if !self.resizing().cleaned {
                    let flipped = view.ring().size() == resize.to;
                    match flipped {
                        true => {
                            self.write_ring_down(resize.to)?;
                            self.inherit((resize.from, resize.to), &split).await?;
                        }
                        false => self.forget_copies(resize).await?,
                    }
                    let gone = if flipped { resize.from } else { resize.to };
                    self.runtime.scheduler.cells().retire(gone);
                    {
                        let mut resizing = self.resizing();
                        (resizing.cleaned, resizing.reason) = (true, None);
                    }
                    failpoint("resize-cleaned");
                }
                self.say(ResizeEvent::Cleaned { id, node: me }).await;
            }
            ResizeStage::Cleaning { .. } => {}
        }
        Ok(())
    }

    /// Has all rows lie by the numbers of the cluster's ring, as they do after a resize. Those that do not this node had when it joined
    /// a cluster whose ring has those numbers, or when it was removed from one in the middle of a resize.
    async fn settle(&self, size: RingSize) -> Result<(), Failure> {
        if self.resizing().settled == Some(size) {
            return Ok(());
        }
        self.write_ring_down(size)?;
        while let Some((from, split)) = self.left_behind(size) {
            tracing::info!(%from, to = %size, "renumbering rows for the current ring size");
            self.inherit((from, size), &split).await?;
            self.runtime.scheduler.cells().retire(from);
        }
        self.resizing().settled = Some(size);
        Ok(())
    }

    fn write_ring_down(&self, size: RingSize) -> Result<(), Failure> {
        let kept = (self.keep_ring)(size);
        kept.map_err(|error| Failure::Usage(error.to_string()))
    }

    /// A ring by whose numbers there are rows, though it is not the cluster's, and their way from there.
    fn left_behind(&self, size: RingSize) -> Option<(RingSize, Split)> {
        let known = |name: &str| self.runtime.registry.stored_as(name).is_some();
        let mut last: BTreeMap<u8, u16> = BTreeMap::new();
        // Copies for a resize under way are no rows that were left.
        let next = self.runtime.view().map().resize().map(|resize| resize.to);
        let in_use = [Some(size), next].map(|ring| ring.map(RingSize::generation));
        for (service, id) in self.runtime.engine.partitions() {
            let partition = PartitionId::from_id(id);
            let generation = partition.generation();
            if known(&service) && !in_use.contains(&Some(generation)) {
                let last = last.entry(generation).or_default();
                *last = partition.number().max(*last);
            }
        }
        let stored = last.into_iter().filter_map(|(generation, last)| {
            // Every partition of a ring is opened, and the last one goes last.
            let count = (u32::from(last) + 1).next_power_of_two();
            RingSize::of_generation(count.max(RingSize::MIN), generation).ok()
        });
        let n = self.runtime.services().map(|service| service.n()).max()?;
        let closed = self
            .runtime
            .scheduler
            .cells()
            .closed()
            .filter(|ring| *ring != size);
        let mut rings = closed.chain(stored);
        rings.find_map(|from| Some((from, Split::new(from, size, n)?)))
    }

    async fn say(&self, event: ResizeEvent) {
        if let Err(error) = self.runtime.cluster.propose(MapEvent::Resize(event)).await {
            tracing::debug!(%error, "a resize step was not committed; retrying");
        }
    }

    /// Whether the services here have the replicas that the resize was planned for, with their rows.
    fn fits(&self, resize: &Resize) -> bool {
        let mut services = self.runtime.causal_services();
        let other = services.find(|service| service.n() != resize.n);
        let reason = other.map(|service| {
            let (name, n, wanted) = (service.name(), service.n(), resize.n);
            format!("{name} has n={n} here, and the ring is resized for n={wanted}")
        });
        let mut resizing = self.resizing();
        resizing.reason =
            reason.or_else(|| self.handoff.unserved().obstacle(self.runtime.view().me()));
        if self.runtime.replica_state.has_filling_aliases() {
            resizing.reason = Some(match self.handoff.awaits_aliases() {
                true => aliases::FILLING.into(),
                false => "the store has no room for a copy of each row in each of its replicas; \
                          add space or nodes, or cancel the resize"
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
            let held = partition_sizes::local_size(&self.runtime, source);
            total.objects += held.objects;
            total.bytes += held.bytes;
        }
        *self.resizing() = Resizing {
            id: resize.id,
            since_ms: self.runtime.clock.steady_ms(),
            total,
            ..Resizing::default()
        };
    }

    /// Copies what is not copied, and what has changed since.
    async fn fill(&self, resize: &Resize, split: &Split) -> Result<(), Failure> {
        placement::place_vnodes(&self.runtime, resize.to)?;
        for source in resize.from.partitions() {
            for number in self.runtime.scheduler.cells_of(source) {
                // It may have been given up, and the disk be short of room.
                // A restored store is purged first, because the purge would miss the copies.
                if !self.is_wanted(resize) || !self.runtime.replica_state.is_trusted() {
                    return Ok(());
                }
                self.copy_to_targets(number, source, split).await?;
            }
        }
        Ok(())
    }

    /// Whether the copies of a resize are still to be made before the ring flips.
    fn is_wanted(&self, resize: &Resize) -> bool {
        let view = self.runtime.view();
        let now = view.map().resize();
        now.is_some_and(|now| now.id == resize.id && now.is_filling())
    }

    /// Whether all rows have been copied, but for the last changes.
    fn is_filled(&self, resize: &Resize) -> bool {
        let mut sources = resize
            .from
            .partitions()
            .flat_map(|one| self.runtime.scheduler.cells_of(one));
        let resizing = self.resizing();
        sources.all(|number| resizing.copied.contains(&number))
    }

    /// Takes over what the vnodes of the ring before have, lets the resize targets serve, and removes it there.
    async fn inherit(
        &self,
        (from, to): (RingSize, RingSize),
        split: &Split,
    ) -> Result<(), Failure> {
        placement::place_vnodes(&self.runtime, to)?;
        placement::place_closed(&self.runtime, from)?;
        let view = self.runtime.view();
        let (owned, others): (Vec<_>, Vec<_>) =
            to.partitions().partition(|successor| view.owns(*successor));
        failpoint("resize-inherits");
        let mut done = BTreeSet::new();
        for successor in owned.into_iter().chain(others) {
            for service in self.runtime.services() {
                if service.is_strong() {
                    self.inherit_range(service, (from, to), successor, &mut done)
                        .await?;
                    continue;
                }
                let service = usize::from(service.index);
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
                    placement::keep_on(
                        &self.runtime,
                        cell,
                        sources.map(|source| self.runtime.scheduler.cell(service, source)),
                    );
                }
                placement::let_serve(&self.runtime, cell);
            }
        }
        failpoint("resize-inherited");
        for source in from.partitions() {
            for number in self.runtime.scheduler.cells_of(source) {
                if !self.runtime.scheduler.cells().is_vacant(number) {
                    self.remove_source(number, source, split).await?;
                }
            }
        }
        Ok(())
    }

    /// Removes the copies of a resize that was given up.
    async fn forget_copies(&self, resize: &Resize) -> Result<(), Failure> {
        for number in resize
            .from
            .partitions()
            .flat_map(|one| self.runtime.scheduler.cells_of(one))
        {
            vnodes::with_vnode(&self.runtime, number, Vnode::ignore_changes).await?;
        }
        placement::place_closed(&self.runtime, resize.to)?;
        for partition in resize.to.partitions() {
            for number in self.runtime.scheduler.cells_of(partition) {
                if !self.runtime.scheduler.cells().is_vacant(number) {
                    self.remove_vnode(number, partition).await?;
                }
            }
        }
        Ok(())
    }
}
