//! Converts causal services to strong ones.
//!
//! While a service is converting, its commands wait. The claimant merges all replicas of each range
//! into the first, whose owner then becomes the range's primary. The other causal replicas are
//! deleted only after the strong ranges have enough copies. Every step can be repeated.

use std::sync::Arc;
use std::time::Duration;

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::service::Service;
use vnode_cluster::failpoint;
use vnode_ring::service::{Mode, ServiceEvent};
use vnode_ring::{MapEvent, PartitionId, Role, View};
use vnode_runtime::peer::rpc::{self, Rpc};
use vnode_runtime::replication::anti_entropy::Pair;
use vnode_runtime::replication::replicas::{self, To};
use vnode_runtime::{Runtime, join_all};

use crate::survey::survey;
use crate::{HandoffManager, trim};

const RETRY_AFTER: Duration = Duration::from_millis(50);
/// Ranges that are gathered at the same time.
const RANGES_AT_ONCE: usize = 8;

/// Converts services whenever this node is the claimant, for as long as it runs. `has_applied` says
/// whether this node runs a service as the map of an epoch has it.
pub async fn run(
    handoff: Arc<HandoffManager>,
    has_applied: impl Fn(&str, u64) -> Result<(), String>,
) {
    let runtime = &handoff.runtime;
    let mut views = runtime.router.views();
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        let is_converting = |service: &&Arc<Service>| {
            let entry = view.map().services().get(service.name());
            entry.is_some_and(|entry| entry.settings.mode == Mode::Converting)
        };
        let due = runtime.services().filter(is_converting);
        let mut failed = false;
        for service in due.filter(|_| view.claimant() == Some(view.me())) {
            let converted = match has_applied(service.name(), view.map().epoch()) {
                Ok(()) => convert(&handoff, &view, service).await,
                Err(why) => Err(why),
            };
            if let Err(why) = converted {
                tracing::debug!(service = service.name(), why, "the conversion has to wait");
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
    // From here on no command commits anywhere, and after the next check no hint is left.
    let request = Rpc::Applied(service.name().to_owned(), map.epoch());
    for node in view.nodes().iter().filter(|node| *node != view.me()) {
        let applied: Option<Result<(), String>> =
            rpc::call_optional(runtime, node, &request).await?;
        applied.ok_or("a member has not been upgraded")??;
    }
    let before = survey(handoff).await?;
    trim::check_ready(handoff).await?;

    let ranges: Vec<_> = view.ring().size().partitions().collect();
    for ranges in ranges.chunks(RANGES_AT_ONCE) {
        let gathered = ranges
            .iter()
            .map(|range| gather(runtime, view, service, *range));
        for gathered in join_all(gathered.collect()).await {
            gathered.map_err(|failure| failure.to_string())?;
        }
    }
    failpoint("service-gathered");
    if !before.still_holds(&survey(handoff).await?) {
        return Err("a member stopped while its rows were gathered".into());
    }
    let event = ServiceEvent::Converted(service.name().to_owned(), map.epoch(), map.owner_ids());
    let proposed = runtime
        .cluster
        .propose(MapEvent::Service(Box::new(event)))
        .await;
    proposed.map(drop).map_err(|error| error.to_string())
}

/// Merges the replicas of a range into the first, and waits until that has them on disk.
async fn gather(
    runtime: &Runtime,
    view: &View,
    service: &Arc<Service>,
    range: PartitionId,
) -> Result<(), Failure> {
    let ring = view.ring();
    let replica = |partition| To::Vnode(ring.owner(partition), partition, Role::Primary);
    for nth in 1..service.n().min(ring.size().get()) {
        let (first, other) = (replica(ring.size().after(range, nth)), replica(range));
        let pair = Pair {
            runtime,
            service,
            range,
            first,
            other,
        };
        let mut push = pair.push().await?;
        while push.next().await?.is_some() {}
    }
    replicas::confirm(
        runtime,
        service,
        range,
        replica(range),
        CommandArgs::default(),
    )
    .await
    .map(drop)
}
