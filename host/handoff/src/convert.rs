//! Converts causal services to strong ones.
//!
//! While a service is converting, its commands wait. The claimant *gathers* each range: it merges
//! all replicas of the range into the first replica, whose owner then becomes the range's primary.
//! The other causal replicas are deleted only after the strong ranges have enough copies. If a
//! primary is lost before then, its range is gathered again. Every step is safe to repeat.

use std::sync::Arc;
use std::time::Duration;

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::service::Service;
use vnode_cluster::failpoint;
use vnode_ring::service::{Mode, ServiceEvent};
use vnode_ring::strong::{Group, Proposal};
use vnode_ring::{MapEvent, PartitionId, Role, View};
use vnode_runtime::peer::rpc::{self, Rpc};
use vnode_runtime::replication::anti_entropy::Pair;
use vnode_runtime::replication::replicas::{self, To};
use vnode_runtime::{Runtime, join_all};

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
    let runtime = &handoff.runtime;
    let mut views = runtime.router.views();
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        let mut failed = false;
        for service in runtime
            .services()
            .filter(|_| view.claimant() == Some(view.me()))
        {
            let entry = view.map().services().get(service.name());
            let done = match entry.map(|entry| entry.settings.mode) {
                Some(Mode::Converting) => match has_applied(service.name(), view.map().epoch()) {
                    Ok(()) => convert(&handoff, &view, service).await,
                    Err(why) => Err(why),
                },
                Some(Mode::Strong) => regather(runtime, &view, service).await,
                Some(Mode::Causal) | None => Ok(()),
            };
            if let Err(why) = done {
                tracing::debug!(
                    service = service.name(),
                    why,
                    "cannot convert the service to strong mode yet; retrying"
                );
                failed = true;
            }
        }
        tokio::select! {
            changed = views.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(RETRY_AFTER), if failed => {}
        }
    }
}

async fn convert(
    handoff: &HandoffManager,
    view: &View,
    service: &Arc<Service>,
) -> Result<(), String> {
    let (runtime, map) = (&*handoff.runtime, view.map());
    if !map.transfers().is_empty() || map.resize().is_some() {
        return Err("partitions are moving".into());
    }
    // Check that every member has applied this cluster map, after which no node commits further
    // commands for the service. `survey` below then checks that no member still holds hints.
    let request = Rpc::Applied(service.name().to_owned(), map.epoch());
    for node in view.nodes().iter().filter(|node| *node != view.me()) {
        let applied: Option<Result<(), String>> =
            rpc::call_optional(runtime, node, &request).await?;
        applied.ok_or("a member's host version does not support conversion to strong mode")??;
    }
    let before = survey(handoff).await?;
    trim::check_caught_up(&before)?;

    let ring = view.ring();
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
            gathered.map_err(|failure| failure.to_string())?;
        }
    }
    failpoint("service-gathered");
    if !before.still_holds(&survey(handoff).await?) {
        return Err("a member stopped while the replicas were being merged".into());
    }
    let event = ServiceEvent::Converted(service.name().to_owned(), map.epoch(), map.owner_ids());
    let proposed = runtime
        .cluster
        .propose(MapEvent::Service(Box::new(event)))
        .await;
    proposed.map(drop).map_err(|error| error.to_string())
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
        gather(runtime, service, range, sources.collect(), target)
            .await
            .map_err(|failure| failure.to_string())?;
        let event = MapEvent::Reconfigured(vec![Proposal {
            service: service.storage_name().to_owned(),
            changes: vec![(range, group.with_members(vec![primary]))],
        }]);
        let proposed = runtime.cluster.propose(event).await;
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
        let mut push = pair.push().await?;
        while push.next().await?.is_some() {}
    }
    let confirmed = replicas::confirm(runtime, service, range, target, CommandArgs::default());
    confirmed.await.map(drop)
}
