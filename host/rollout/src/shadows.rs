//! Decides which vnodes of this node run a shadow version. A rollout's canaries run the old version
//! as a shadow, and an operator can request a shadow run of a version under test.
//!
//! The canaries' shadows are derived from the cluster map. Requested shadows are local to this node
//! and end when it stops. Both kinds are started by the loop that assigns guest versions
//! ([`versions`](crate::versions)), so a version swap and a shadow change never pause the same
//! vnode at once. Results are kept only in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use vnode::Vnode;
use vnode::comparison::{Comparison, Standing};
use vnode::guest_version::GuestVersion;
use vnode::service::Service;
use vnode_ring::rollout::shadow::{Compared, Tally};
use vnode_ring::service::Guarding;
use vnode_ring::{PartitionId, Stage, Versions, View};
use vnode_runtime::Runtime;

use crate::obstacle::Obstacle;
use crate::swap::CommandHold;

/// Maximum number of commands per second that a canary repeats on the old version for comparison.
/// The limit keeps the overhead low, but is high enough to find differences quickly.
const CANARY_PER_SECOND: u32 = 250;

/// Tracks the shadow runs on this node and their results.
pub(crate) struct Shadows {
    runtime: Arc<Runtime>,
    table: Mutex<ShadowTable>,
    /// Signalled when an operator starts or stops a shadow.
    changed: watch::Sender<()>,
}

#[derive(Default)]
struct ShadowTable {
    /// The current or last operator-requested shadow of each service.
    requested: BTreeMap<String, ShadowRun>,
    /// For each service, the id of its rollout and the results of comparing both versions on that
    /// rollout's canaries.
    canaries: BTreeMap<String, (u64, Arc<Comparison>)>,
    /// For each vnode that runs a shadow guest, the `Comparison` that collects its results. The key
    /// is the vnode's cell number.
    placed: BTreeMap<usize, Arc<Comparison>>,
    /// The totals of past comparisons that are no longer stored, by service and command.
    past: BTreeMap<(String, String), Tally>,
}

/// A shadow run that an operator has requested.
#[derive(Clone)]
pub struct ShadowRun {
    /// The serving version, against which the shadow is compared.
    pub running: Arc<GuestVersion>,
    /// The guest version under test, and the results of comparing it with the serving version.
    pub comparison: Arc<Comparison>,
    /// The partitions whose commands the shadow receives.
    pub partitions: BTreeSet<PartitionId>,
    /// The requested duration of the shadow run.
    pub within: Duration,
    /// Once the run has ended: how long it ran, and why it ended.
    pub ended: Option<(Duration, String)>,
}

/// Alias of [`ShadowRun`], kept for API compatibility.
#[deprecated(since = "0.1.2", note = "renamed to `ShadowRun`")]
pub type Asked = ShadowRun;

impl ShadowTable {
    /// Adds a comparison's counts to `past` before the comparison is discarded.
    fn archive_counts(&mut self, service: &str, comparison: &Comparison) {
        for (command, seen) in comparison.seen().commands {
            let past = self.past.entry((service.to_owned(), command)).or_default();
            *past = past.and(&seen.compared.tally);
        }
    }

    /// Marks the shadow run that an operator requested for `service` as ended.
    fn end(&mut self, service: &str, why: &str) {
        if let Some(requested) = self.requested.get_mut(service) {
            let ran = requested.comparison.since.elapsed().min(requested.within);
            requested.ended.get_or_insert((ran, why.to_owned()));
        }
    }
}

impl Shadows {
    pub(crate) fn new(runtime: Arc<Runtime>) -> Shadows {
        Shadows {
            runtime,
            table: Mutex::default(),
            changed: watch::Sender::default(),
        }
    }

    /// A receiver that is notified when an operator starts or stops a shadow.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    pub(crate) fn begin_shadow(
        &self,
        service: &Service,
        running: Arc<GuestVersion>,
        tried: Arc<GuestVersion>,
        partitions: BTreeSet<PartitionId>,
        within: Duration,
    ) -> Result<(), Arc<GuestVersion>> {
        let comparison = Comparison::new(tried, u32::MAX, Some(within));
        let requested = ShadowRun {
            running,
            comparison: Arc::new(comparison),
            partitions,
            within,
            ended: None,
        };
        let mut table = self.table.lock();
        if let Some(other) = table
            .requested
            .get(service.name())
            .filter(|one| one.is_open())
        {
            return Err(Arc::clone(&other.comparison.edition));
        }
        if let Some(old) = table.requested.insert(service.name().to_owned(), requested) {
            table.archive_counts(service.name(), &old.comparison);
        }
        drop(table);
        self.changed.send_replace(());
        Ok(())
    }

    pub(crate) fn end_shadow(&self, service: &Service) {
        let mut table = self.table.lock();
        table.end(service.name(), "an operator stopped the shadow run");
        drop(table);
        self.changed.send_replace(());
    }

    pub(crate) fn shadow(&self, service: &Service) -> Option<ShadowRun> {
        let mut table = self.table.lock();
        // End an expired shadow run now, so that callers do not have to wait for the background
        // loop to end it.
        let over = table.requested.get(service.name());
        if over.is_some_and(|requested| requested.comparison.is_over()) {
            table.end(service.name(), "the requested duration has elapsed");
        }
        table.requested.get(service.name()).cloned()
    }

    /// The counts of all shadow runs since this node started, by service and command.
    pub(crate) fn totals(&self) -> BTreeMap<(String, String), Tally> {
        let mut table = self.table.lock();
        let past = table.past.clone();
        let requested = table.requested.iter();
        let requested = requested
            .map(|(service, requested)| (service.clone(), Arc::clone(&requested.comparison)));
        let canaries = table.canaries.iter();
        let canaries = canaries.map(|(service, (_, seen))| (service.clone(), Arc::clone(seen)));
        let live: Vec<_> = requested.chain(canaries).collect();
        for (service, comparison) in live {
            table.archive_counts(&service, &comparison);
        }
        std::mem::replace(&mut table.past, past)
    }

    /// Starts and stops shadows on a service's vnodes to match the desired state. Returns whether
    /// the caller must keep polling the shadows.
    pub(crate) async fn follow(&self, view: &View, service: &Service) -> bool {
        let scheduler = &self.runtime.scheduler;
        let desired: BTreeMap<_, _> = self.desired_shadows(view, service).into_iter().collect();
        let is_requested = self
            .table
            .lock()
            .requested
            .get(service.name())
            .is_some_and(|one| one.ended.is_none());
        let mut placed = self.table.lock().placed.clone();
        placed.retain(|number, _| {
            scheduler.cells().service_of(*number) == usize::from(service.index)
        });
        let any = is_requested || !placed.is_empty();
        for (number, old) in placed {
            let stays = |new: &Arc<Comparison>| Arc::ptr_eq(new, &old);
            if !desired.get(&number).is_some_and(stays) {
                let ended = self.with_held_vnode(number, Vnode::end_shadow).await;
                // Also forget the shadow if its vnode has been removed, because removing a vnode
                // ends its shadow.
                if ended.is_ok() || scheduler.cells().is_vacant(number) {
                    self.table.lock().placed.remove(&number);
                }
            }
        }
        for (number, comparison) in desired {
            let Some(partition) = scheduler.cells().partition_of(number) else {
                continue;
            };
            if matches!(
                comparison.standing(partition),
                Some(Standing::Runs | Standing::GivenUp(_))
            ) {
                continue;
            }
            self.table
                .lock()
                .placed
                .insert(number, Arc::clone(&comparison));
            let started = move |vnode: &mut Vnode| vnode.start_shadow(&comparison);
            if let Err(why) = self.with_held_vnode(number, started).await {
                tracing::debug!(%partition, %why, "cannot start the vnode's shadow guest instance; retrying");
            }
        }
        any
    }

    /// Lists the vnodes that should run a shadow guest version. Each entry has the vnode's cell
    /// number and the `Comparison` that collects the shadow's results.
    fn desired_shadows(&self, view: &View, service: &Service) -> Vec<(usize, Arc<Comparison>)> {
        let scheduler = &self.runtime.scheduler;
        let versions = view.map().versions().get(service.name());
        let rollout = versions.and_then(Versions::under_way);
        let samples = view.map().guarding(service.name()) == Guarding::Off;
        let canaries = rollout.filter(|rollout| samples && !rollout.shadowed().is_empty());
        let mut table = self.table.lock();
        let watched = table.canaries.get(service.name()).map(|(id, _)| *id);
        if watched != canaries.map(|rollout| rollout.id)
            && let Some((_, old)) = table.canaries.remove(service.name())
        {
            table.archive_counts(service.name(), &old);
        }
        let requested = table.requested.get(service.name());
        let open = requested.filter(|one| one.ended.is_none());
        // An active rollout ends an operator's shadow run. A rollout in stage `Done` is not active,
        // because it is only waiting to be finalized.
        let moving = rollout.filter(|rollout| rollout.stage != Stage::Done);
        let serves = |requested: &ShadowRun| {
            let done = rollout.map(|rollout| &rollout.to);
            let current = done.or_else(|| versions.map(Versions::current));
            current.is_none_or(|release| release.digest == **requested.running.digest())
        };
        match open {
            Some(requested) if requested.comparison.is_over() => {
                table.end(service.name(), "the requested duration has elapsed")
            }
            Some(_) if moving.is_some() => table.end(service.name(), "a rollout has begun"),
            Some(requested) if !serves(requested) => table.end(
                service.name(),
                "the service switched to another guest version",
            ),
            _ => {}
        }
        let (comparison, partitions, runs) = match (canaries, table.requested.get(service.name())) {
            (Some(rollout), _) => {
                let Some(old) = service.guest_version(&rollout.from.digest) else {
                    return Vec::new();
                };
                let fresh = || {
                    let comparison = Comparison::new(old, CANARY_PER_SECOND, None);
                    (rollout.id, Arc::new(comparison))
                };
                let canaries = &mut table.canaries;
                let watched = canaries.entry(service.name().to_owned());
                let (_, comparison) = watched.or_insert_with(fresh);
                let partitions = rollout.shadowed().to_vec();
                (
                    Arc::clone(comparison),
                    partitions,
                    rollout.to.digest.clone(),
                )
            }
            (None, Some(requested)) if requested.is_open() => (
                Arc::clone(&requested.comparison),
                requested.partitions.iter().copied().collect(),
                requested.running.digest().to_string(),
            ),
            _ => return Vec::new(),
        };
        drop(table);
        let numbers = partitions
            .into_iter()
            .map(|partition| scheduler.cell(usize::from(service.index), partition));
        let serving = numbers.filter(|number| {
            scheduler.cells().lock(*number).is_some_and(|cell| {
                let figures = cell.figures();
                cell.is_owned() && !figures.withheld && *figures.digest == *runs
            })
        });
        serving
            .map(|number| (number, Arc::clone(&comparison)))
            .collect()
    }

    /// Runs `act` on a vnode between two commands. The vnode's queued commands wait until `act`
    /// returns.
    async fn with_held_vnode(
        &self,
        number: usize,
        act: impl FnOnce(&mut Vnode) + Send + 'static,
    ) -> Result<(), Obstacle> {
        let hold = CommandHold::acquire(&self.runtime, number).await?;
        hold.run(move |vnode, _| act(vnode)).await
    }

    pub(crate) fn compared_here(&self, service: &str, rollout: u64) -> BTreeMap<String, Compared> {
        let table = self.table.lock();
        let canaries = table.canaries.get(service);
        let Some((_, comparison)) = canaries.filter(|(id, _)| *id == rollout) else {
            return BTreeMap::new();
        };
        let seen = comparison.seen().commands.into_iter();
        seen.map(|(name, command)| (name, command.compared))
            .collect()
    }
}

impl ShadowRun {
    /// Whether the shadow is still running.
    pub fn is_open(&self) -> bool {
        self.ended.is_none() && !self.comparison.is_over()
    }
}
