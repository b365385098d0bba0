//! Converts causal services to strong ones.
//!
//! While a service is converting, its commands wait. The claimant *gathers* each range: it merges
//! all replicas of the range into the first replica, whose owner then becomes the range's primary.
//! The other causal replicas are deleted only after the strong ranges have enough copies. If a
//! primary is lost before then, its range is gathered again. Every step is safe to repeat.

use std::sync::Arc;
use std::time::Duration;

use vnode::failure::Failure;
use vnode::service::Service;
use vnode_cluster::failpoint;
use vnode_cluster::worker::{self, Next, Round, Stop, Worker};
use vnode_ring::service::{Mode, ServiceEvent};
use vnode_ring::strong::{Group, Proposal};
use vnode_ring::{MapChange, PartitionId, Role, View};
use vnode_runtime::peer::restarts::without_restart;
use vnode_runtime::peer::rpc::{self, messages::HasApplied};
use vnode_runtime::replication::anti_entropy::Pair;
use vnode_runtime::replication::replicas::To;
use vnode_runtime::replication::state::Survey;
use vnode_runtime::{Runtime, join_all};

use crate::rows::make_durable_at;
use crate::survey::survey;
use crate::{HandoffManager, trim};

const RETRY_AFTER: Duration = Duration::from_millis(50);
/// Number of ranges whose replicas are merged concurrently.
const RANGES_AT_ONCE: usize = 8;

/// Converts causal services to strong consistency whenever this node is the Raft leader. Runs until
/// the node stops. `has_applied` checks that this node has applied a service's settings from the
/// cluster map at a given epoch.
pub async fn run(
    handoff: Arc<HandoffManager>,
    has_applied: impl Fn(&str, u64) -> Result<(), String>,
) {
    let views = handoff.runtime.router.views();
    worker::run(
        views,
        Converter {
            handoff,
            has_applied,
        },
    )
    .await;
}

struct Converter<F> {
    handoff: Arc<HandoffManager>,
    has_applied: F,
}

impl<F: Fn(&str, u64) -> Result<(), String>> Worker for Converter<F> {
    async fn round(&mut self) -> Round {
        let (runtime, view) = (&self.handoff.runtime, self.handoff.runtime.view());
        let mut next = Next::OnChange;
        if view.claimant() != Some(view.me()) {
            return Ok(next);
        }
        for service in runtime.services() {
            let (name, map) = (service.name(), view.map());
            let done = match map.services().get(name).map(|entry| entry.settings.mode) {
                Some(Mode::Converting) => {
                    let applied = (self.has_applied)(name, map.epoch());
                    match applied {
                        Ok(()) => convert(&self.handoff, &view, service).await,
                        Err(why) => Err(Stop::Held(why)),
                    }
                }
                Some(Mode::Strong) => regather(runtime, &view, service)
                    .await
                    .map_err(|why| Stop::in_view(&view, why)),
                Some(Mode::Causal) | None => Ok(()),
            };
            if let Err(stop) = done {
                worker::note(stop);
                next = Next::Within(RETRY_AFTER);
            }
        }
        Ok(next)
    }
}

/// Checks that the replicas of a service have all its writes, and returns the members' reports.
async fn check_ready(
    handoff: &HandoffManager,
    view: &View,
    service: &Service,
) -> Result<Survey, String> {
    let (runtime, map) = (&*handoff.runtime, view.map());
    if !map.transfers().is_empty() || map.resize().is_some() {
        return Err("partitions are moving".into());
    }
    // Check that every member has applied this cluster map, after which no node commits further
    // commands for the service. `survey` below then checks that no member still holds hints.
    let request = HasApplied {
        service: service.name().to_owned(),
        epoch: map.epoch(),
    };
    for node in view.nodes().iter().filter(|node| *node != view.me()) {
        let applied = rpc::if_supported(rpc::call(runtime, node, &request).await)?;
        applied.ok_or("a member's host version does not support conversion to strong mode")??;
    }
    let before = survey(handoff).await?;
    trim::check_caught_up(&before)?;
    Ok(before)
}

async fn convert(
    handoff: &HandoffManager,
    view: &View,
    service: &Arc<Service>,
) -> Result<(), Stop> {
    let ready = check_ready(handoff, view, service).await;
    let before = ready.map_err(Stop::Held)?;
    let (runtime, map, ring) = (&*handoff.runtime, view.map(), view.ring());
    let ranges: Vec<_> = ring.size().partitions().collect();
    let replica = |partition| To::Vnode(ring.owner(partition), partition, Role::Primary);
    for ranges in ranges.chunks(RANGES_AT_ONCE) {
        let gathered = ranges.iter().map(|range| {
            let others = replica_partitions(view, service, *range)
                .skip(1)
                .map(replica);
            gather(runtime, service, *range, others.collect(), replica(*range))
        });
        for gathered in join_all(gathered.collect()).await {
            gathered?;
        }
    }
    failpoint("service-gathered");
    if !before.still_holds(&survey(handoff).await.map_err(Stop::Held)?) {
        return Err(Stop::Held("a member stopped during the merge".into()));
    }
    let event = ServiceEvent::Converted(service.name().to_owned(), map.epoch(), map.owner_ids());
    let proposed = runtime.cluster.change_map(MapChange::from(event)).await;
    proposed.map(drop).map_err(|why| Stop::in_view(view, why))
}

/// Chooses a new primary for each range that [awaits its rows](Group::awaits_rows), and merges the
/// range's causal replicas into that primary. Rows are read from every member, because partitions
/// may have changed owners since the conversion.
async fn regather(runtime: &Runtime, view: &View, service: &Arc<Service>) -> Result<(), String> {
    let map = view.map();
    let groups = map.groups().get(service.name());
    let groups = groups.map_or(&[][..], |groups| groups.all());
    if !groups.iter().any(Group::awaits_rows) {
        return Ok(());
    }
    let placement = map.placement(service.settings().replicas());
    let ranges = view.ring().size().partitions().zip(groups).zip(placement);
    for ((range, group), wanted) in ranges.filter(|((_, group), _)| group.awaits_rows()) {
        let primary = wanted.first().copied();
        let (primary, name) = primary
            .and_then(|id| Some((id, map.name_of(id)?)))
            .ok_or("no node is available to be the range's primary")?;
        let sources = view.nodes().iter().flat_map(|node| {
            replica_partitions(view, service, range)
                .map(move |partition| To::Vnode(node, partition, Role::Fallback))
        });
        let target = To::Vnode(name, range, Role::Fallback);
        let gathered = gather(runtime, service, range, sources.collect(), target);
        without_restart(runtime, name, gathered)
            .await
            .map_err(|failure| failure.to_string())?;
        let event = MapChange::Reconfigured(vec![Proposal {
            service: service.storage_name().to_owned(),
            changes: vec![(range, group.with_members(vec![primary]))],
        }]);
        let proposed = runtime.cluster.change_map(event).await;
        proposed.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// The partitions that hold the causal replicas of a range.
fn replica_partitions(
    view: &View,
    service: &Service,
    range: PartitionId,
) -> impl Iterator<Item = PartitionId> + use<> {
    let size = view.ring().size();
    (0..service.settings().replicas().min(size.get())).map(move |nth| size.after(range, nth))
}

/// Merges a range from `sources` into `target`, and waits until `target` has the rows on disk.
async fn gather(
    runtime: &Runtime,
    service: &Arc<Service>,
    range: PartitionId,
    sources: Vec<To<'_>>,
    target: To<'_>,
) -> Result<(), Failure> {
    for first in sources {
        let pair = Pair {
            runtime,
            service,
            range,
            first,
            other: target,
        };
        pair.push_all().await?;
    }
    make_durable_at(runtime, service, range, target).await
}
