//! The control task of strong services. It is idle unless a vnode has work in progress.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use vnode::service::Service;
use vnode::strong::Event;
use vnode::strong::coordination::{Identity, PATIENCE};
use vnode_cluster::worker::{self, Next, Round, Stop, Worker};
use vnode_ring::strong::{Group, Proposal};
use vnode_ring::{MapChange, PartitionId, View};
use vnode_store::{Commit, Verdict};

use super::{State, fullness, notify};
use crate::peer::peers_up;
use crate::peer::rpc::{self, messages::HasApplied};
use crate::replication::state::member_number;
use crate::{Runtime, join_all};

/// The interval at which the timers of strong vnodes tick.
const TICK: Duration = Duration::from_millis(100);
/// How long a node stays out of the in-sync sets after its disk was too slow.
const SIT_OUT_FOR: Duration = Duration::from_secs(5);
/// How long a node with a full store tries to catch up, and how long it pauses before the next
/// attempt.
const CATCH_UP_FOR: Duration = Duration::from_secs(5);
const CATCH_UP_PAUSE: Duration = Duration::from_secs(15);
/// The maximum number of changes to in-sync sets that one cluster map event may carry.
const CHANGES_MAX: usize = 4096;
/// How long to collect reconfiguration proposals into one batch. One failure causes many proposals
/// within a short time.
const COLLECT_FOR: Duration = Duration::from_millis(2);
/// How long a stopping node tries to hand its strong ranges over to other nodes, and how often it
/// checks the progress.
const RESIGN_WITHIN: Duration = Duration::from_secs(5);
const RESIGN_POLL: Duration = Duration::from_millis(5);

/// Ticks the strong vnodes and commits their proposals, for as long as the node runs.
pub async fn run(runtime: Arc<Runtime>) {
    let (ticked, ticks) = watch::channel(());
    let ticker = Ticker {
        runtime: Arc::clone(&runtime),
        ticked,
        disk: DiskWatch::default(),
        next: None,
    };
    tokio::join!(
        worker::run(runtime.router.views(), ticker),
        propose(Arc::clone(&runtime), ticks),
        fullness::watch(Arc::clone(&runtime))
    );
}

fn strong_services(runtime: &Runtime) -> impl Iterator<Item = &Arc<Service>> {
    runtime
        .registry
        .all()
        .filter(|service| service.is_strong() && !service.is_retired())
}

/// Applies `change` to the node's strong replication state, and notifies the vnodes of strong
/// services.
pub(super) fn update(runtime: &Runtime, change: impl FnOnce(&mut State)) {
    let _topology = runtime.scheduler.topology();
    change(&mut runtime.strong.state.lock());
    super::follow(runtime, &runtime.view());
}

/// Sets whether the store is damaged. While it is, the node leaves the in-sync sets that can spare
/// it, and passes its causal commands to the next replica.
#[doc(hidden)]
pub fn set_damaged(runtime: &Runtime, is_damaged: bool) {
    if runtime.peer_health.set_damaged(is_damaged) {
        update(runtime, |_| {});
    }
}

/// Ticks the strong vnodes while any of them has work in progress.
struct Ticker {
    runtime: Arc<Runtime>,
    /// Wakes the worker that commits proposals.
    ticked: watch::Sender<()>,
    disk: DiskWatch,
    next: Option<Instant>,
}

impl Worker for Ticker {
    async fn round(&mut self) -> Round {
        let (runtime, disk, next) = (&*self.runtime, &mut self.disk, &mut self.next);
        self.ticked.send_replace(());
        let view = runtime.view();
        if next.take_if(|next| *next <= Instant::now()).is_some() {
            tick_vnodes(runtime);
            disk.check(runtime);
            check_caught_up(runtime, &view);
            check_restored_rows(runtime);
        }
        let is_behind = !runtime.strong.has_caught_up.load(Ordering::Relaxed)
            || runtime.cluster.restores().rows_are_restored();
        let is_catching_up = is_behind && !view.map().groups().is_empty();
        if is_catching_up
            || disk.is_busy()
            || strong_services(runtime).any(|one| one.coordination.wants_ticks())
        {
            next.get_or_insert_with(|| Instant::now() + TICK);
        }
        Ok(next.map_or(Next::OnChange, |at| Next::Within(at - Instant::now())))
    }

    async fn woken(&mut self) {
        self.runtime.strong.wake.notified().await;
    }
}

fn status(runtime: &Runtime, service: &Service, range: PartitionId) -> vnode::strong::Status {
    let cell = runtime.scheduler.lock_cell(service.index, range);
    cell.and_then(|cell| cell.strong_status())
        .unwrap_or_default()
}

fn tick_vnodes(runtime: &Runtime) {
    for service in strong_services(runtime).filter(|service| service.coordination.take_ticks()) {
        for range in runtime.ring_size().partitions() {
            let cell = runtime.scheduler.lock_cell(service.index, range);
            // Tick the busy vnodes, and also those that are running right now, whose recorded
            // status may be outdated.
            if cell.is_some_and(|cell| {
                cell.is_taken() || cell.strong_status().is_some_and(|one| one.is_busy)
            }) {
                notify(runtime, service, range, &Event::Tick);
            }
        }
    }
}

/// Marks the node as caught up once it is in sync in every strong range placed on it. Ranges with a
/// member that is down are ignored, since they may have to wait for that member.
fn check_caught_up(runtime: &Runtime, view: &View) {
    let has_caught_up = &runtime.strong.has_caught_up;
    let is_done = |service: &Arc<Service>| {
        service.coordination.layout().is_some_and(|layout| {
            let is_down = |id| layout.conditions.down.contains(id);
            let groups = layout.groups.all().iter().zip(layout.placement.iter());
            let mut ranges = layout.map.ring().size().partitions().zip(groups);
            ranges.all(|(range, (group, wanted))| {
                !wanted.contains(&layout.identity.me)
                    || group.members.iter().any(is_down)
                    || status(runtime, service, range).is_in_sync
            })
        })
    };
    if !has_caught_up.load(Ordering::Relaxed)
        && runtime.strong.identity(view).is_some()
        && strong_services(runtime).all(is_done)
    {
        has_caught_up.store(true, Ordering::Relaxed);
    }
}

/// Clears the "restored from an older data directory" mark, once the node has caught up in every
/// in-sync set that it belongs to.
fn check_restored_rows(runtime: &Runtime) {
    let is_current = |service: &Arc<Service>| {
        service.coordination.layout().is_some_and(|layout| {
            let ranges = layout.map.ring().size().partitions();
            ranges.zip(layout.groups.all()).all(|(range, group)| {
                !group.members.contains(&layout.identity.me)
                    || status(runtime, service, range).is_in_sync
            })
        })
    };
    let mut services = strong_services(runtime).peekable();
    if runtime.cluster.restores().rows_are_restored()
        && services.peek().is_some()
        && services.all(is_current)
    {
        runtime.cluster.restores().note_rows_current();
    }
}

/// Takes the node out of the in-sync sets while its store cannot keep up.
#[derive(Default)]
struct DiskWatch {
    /// A commit that is not durable yet, and the number of ticks it has been pending.
    awaited: Option<(Commit, u16)>,
    unhealthy_until: Option<Instant>,
    /// When the node began to be missing from an in-sync set while its store was full.
    excluded_since: Option<Instant>,
}

impl DiskWatch {
    fn is_busy(&self) -> bool {
        self.awaited.is_some() || self.unhealthy_until.is_some() || self.excluded_since.is_some()
    }

    /// Whether a node with a full store should pause its attempts to catch up. The node must retry
    /// periodically, because catching up frees the rows that were deleted while it was out of sync.
    fn pauses_catch_up(&mut self, runtime: &Runtime, now: Instant) -> bool {
        let is_missing = |service: &Arc<Service>| {
            service.coordination.layout().is_some_and(|layout| {
                let me = layout.identity.me;
                let mut ranges = layout.groups.all().iter().zip(layout.placement.iter());
                ranges.any(|(group, wanted)| wanted.contains(&me) && !group.members.contains(&me))
            })
        };
        if !runtime.engine.is_exhausted() || !strong_services(runtime).any(is_missing) {
            self.excluded_since = None;
            return false;
        }
        self.excluded_since
            .take_if(|since| now - *since >= CATCH_UP_FOR + CATCH_UP_PAUSE);
        now - *self.excluded_since.get_or_insert(now) >= CATCH_UP_FOR
    }

    fn check(&mut self, runtime: &Runtime) {
        let is_pending =
            |commit: &Commit| runtime.acknowledge.verdict_for(*commit, true) != Verdict::Now;
        let last = strong_services(runtime)
            .map(|service| service.coordination.awaited())
            .max();
        self.awaited = match self.awaited.filter(|(commit, _)| is_pending(commit)) {
            Some((commit, ticks)) => Some((commit, ticks.saturating_add(1))),
            None => last.filter(is_pending).map(|commit| (commit, 1)),
        };
        let now = Instant::now();
        if self.awaited.is_some_and(|(_, ticks)| ticks >= PATIENCE) || runtime.engine.has_failed() {
            self.unhealthy_until = Some(now + SIT_OUT_FOR);
        }
        self.unhealthy_until.take_if(|until| *until <= now);
        let is_unhealthy = self.pauses_catch_up(runtime, now) || self.unhealthy_until.is_some();
        if is_unhealthy != runtime.strong.state.lock().is_unhealthy {
            if is_unhealthy {
                tracing::warn!(
                    "the store is slow, full or failing, so this node is leaving the in-sync sets \
                     of strong services"
                );
            }
            update(runtime, |state| state.is_unhealthy = is_unhealthy);
        }
    }
}

async fn propose(runtime: Arc<Runtime>, ticks: watch::Receiver<()>) {
    worker::run(ticks, async move || match propose_next(&runtime).await {
        None => Ok(Next::OnChange),
        Some(Ok(())) => Ok(Next::Again),
        Some(Err(stop)) => {
            worker::note(stop);
            Ok(Next::After(TICK))
        }
    })
    .await;
}

/// Records the node's startup in the cluster map, or commits the reconfigurations that the vnodes
/// have proposed. Returns `None` if there is nothing to do.
async fn propose_next(runtime: &Runtime) -> Option<Result<(), Stop>> {
    let view = runtime.view();
    let me = member_number(&view).filter(|_| !view.map().groups().is_empty())?;
    let is_registered = runtime.strong.identity(&view).is_some();
    if is_registered && proposals(runtime).is_empty() || runtime.strong.state.lock().suspensions > 0
    {
        return None;
    }
    sleep(COLLECT_FOR).await;
    // Check that the view belongs to this node's cluster. A joining node may still have the view of
    // its previous cluster.
    let is_current = || runtime.cluster.me().cluster() == Some(view.map().cluster());
    if !is_current() || runtime.replica_state.is_quarantined() {
        return Some(Err(Stop::Held(
            "this node is joining or quarantined".into(),
        )));
    }
    let proposals = if is_registered {
        proposals(runtime)
    } else {
        Vec::new()
    };
    warn_of_lost_sets(&view, &proposals);
    let epoch = match runtime
        .cluster
        .change_map(MapChange::Reconfigured(proposals))
        .await
    {
        Ok(epoch) => epoch,
        Err(error) => return Some(Err(Stop::in_view(&runtime.view(), error))),
    };
    let mut views = runtime.router.views();
    let seen = timeout(
        RESIGN_WITHIN,
        views.wait_for(|view| view.map().epoch() >= epoch),
    )
    .await
    .is_ok();
    if !is_registered && seen && is_current() {
        let identity = Identity {
            cluster: Identity::cluster_of(view.map()),
            me,
            started: epoch,
        };
        update(runtime, |state| {
            state.identity = (state.suspensions == 0).then_some(identity);
        });
    }
    // Return an error if the proposal changed nothing, so that it is not repeated in a tight loop.
    let has_changed = !is_registered || epoch > view.map().epoch();
    Some(
        has_changed
            .then_some(())
            .ok_or_else(|| Stop::Held("the proposals did not change the cluster map".into())),
    )
}

fn proposals(runtime: &Runtime) -> Vec<Proposal> {
    let mut room = CHANGES_MAX;
    let proposal = |service: &Arc<Service>| {
        let mut changes = service.coordination.proposals();
        changes.truncate(room);
        room -= changes.len();
        let service = service.storage_name().to_owned();
        (!changes.is_empty()).then_some(Proposal { service, changes })
    };
    strong_services(runtime).filter_map(proposal).collect()
}

fn warn_of_lost_sets(view: &View, proposals: &[Proposal]) {
    for Proposal { service, changes } in proposals {
        let name = view.map().services().name_stored_as(service);
        let groups = name.and_then(|name| view.map().groups().get(name));
        let is_lost = |group: &&Group| group.term > 0 && group.members.is_empty();
        let lost = changes
            .iter()
            .filter_map(|(range, _)| groups?.of(*range).filter(is_lost));
        if let count @ 1.. = lost.count() {
            tracing::error!(
                service,
                "{count} ranges have lost their whole in-sync set; they continue from the most \
                 up-to-date remaining copy, and acknowledged writes may be lost"
            );
        }
    }
}

/// A guard that keeps strong commands from running on this node until the guard is dropped.
pub struct Suspension(Arc<Runtime>);

/// Suspends strong services on a standalone node, as a restart would, before it joins a cluster.
/// Waits for running commands to finish. A node with peers cannot join another cluster, so it is
/// not suspended.
pub async fn suspend_if_alone(runtime: &Arc<Runtime>) -> Option<Suspension> {
    if runtime.view().nodes().len() > 1 {
        return None;
    }
    update(runtime, |state| {
        (state.identity, state.suspensions) = (None, state.suspensions + 1);
    });
    let suspension = Suspension(Arc::clone(runtime));
    for service in strong_services(runtime) {
        for range in runtime.ring_size().partitions() {
            let cell = runtime.scheduler.cell(service.index.into(), range);
            // Ignore the error: it occurs only if the vnode has already stopped running commands.
            drop(super::retire_in_place(runtime, cell).await);
        }
    }
    Some(suspension)
}

impl Drop for Suspension {
    fn drop(&mut self) {
        update(&self.0, |state| state.suspensions -= 1);
        self.0.strong.wake.notify_one();
    }
}

/// Hands this node's strong ranges to other members before the node stops, and waits until those
/// members route to the new primaries. Gives up after a few seconds, or at once if the cluster map
/// cannot change.
pub async fn resign(runtime: &Runtime) {
    update(runtime, |state| state.is_stopping = true);
    let can_leave = |view: &View| {
        let Some(me) = runtime.strong.identity(view).map(|identity| identity.me) else {
            return false;
        };
        let down = super::down(view);
        let mut groups = view.map().groups().values().flat_map(|groups| groups.all());
        let has_majority = down.len() < view.nodes().len().div_ceil(2);
        has_majority
            && groups.any(|group| {
                let others = group
                    .members
                    .iter()
                    .filter(|id| **id != me && !down.contains(id));
                group.members.contains(&me) && group.is_enough(others.count())
            })
    };
    let resigned = async {
        while can_leave(&runtime.view()) {
            sleep(RESIGN_POLL).await;
        }
        let view = runtime.view();
        let Some(service) = view.map().groups().keys().next() else {
            return;
        };
        let request = HasApplied {
            service: service.clone(),
            epoch: view.map().epoch(),
        };
        let await_peer = async |peer| {
            while let Ok(Err(_)) = rpc::call(runtime, peer, &request).await {
                sleep(RESIGN_POLL).await;
            }
        };
        join_all(peers_up(&view).map(await_peer).collect()).await;
    };
    if timeout(RESIGN_WITHIN, resigned).await.is_err() {
        tracing::warn!("stopping before all ranges of strong services were handed over");
    }
}
