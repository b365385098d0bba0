//! Restores the causal replicas of dead members on spare nodes.
//!
//! A fallback holds only the writes that it accepted while the owner was down. Once the map marks
//! the owner as dead, the fallback becomes its *substitute* and also copies the range's older rows.
//! They are ordinary hints, so [`hinted`](crate::hinted) returns and removes them when the
//! partition has an owner that is up. Progress is not persisted: after a restart, hash trees show
//! that no rows are missing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use vnode::service::Service;
use vnode_cluster::worker::{self, Next};
use vnode_ring::{PartitionId, View};
use vnode_runtime::replication::state::Survey;

use crate::HandoffManager;
use crate::repair::{self, Source, repair};
use crate::sending::Stop;
use crate::survey::survey;

/// The pause between two rounds of copying a dead member's ranges to this node.
const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// The ranges in which one partition replaces a dead member's replica, as pairs of service index
/// and range.
type Ranges = BTreeSet<(u16, PartitionId)>;

/// Copies to this node the rows of the ranges in which it replaces a dead member. Runs until the
/// node stops.
pub async fn fill(handoff: Arc<HandoffManager>) {
    let mut filled = BTreeMap::<PartitionId, Ranges>::new();
    let mut last = handoff.runtime.view();
    worker::run(handoff.runtime.router.views(), async move || {
        let view = handoff.runtime.view();
        // Copy all ranges again when a node comes back up. That node may have rows that the earlier
        // sources lacked, or this node may have been cut off and missed writes.
        if (view.nodes().iter()).any(|node| view.is_up(node) && !last.is_up(node)) {
            filled.clear();
        }
        let mut due = wanted(&handoff, &view);
        filled.retain(|partition, ranges| due.get(partition) == Some(ranges));
        due.retain(|partition, _| !filled.contains_key(partition));
        handoff.unfilled.store(due.len(), Ordering::Relaxed);
        for (partition, ranges) in due {
            match copy(&handoff, partition, &ranges).await {
                Ok(()) => {
                    filled.insert(partition, ranges);
                    handoff.unfilled.fetch_sub(1, Ordering::Relaxed);
                }
                // The health report already shows unfilled substitutes.
                Err(why) => worker::note(Stop::Held(format!("partition {partition}: {why}"))),
            }
            if handoff.runtime.view().map().dead() != view.map().dead() {
                break;
            }
        }
        last = view;
        Ok(Next::poll_if(!last.map().dead().is_empty(), ROUND_PAUSE))
    })
    .await;
}

/// The ranges for which this node is a dead member's substitute. The result depends only on the
/// cluster map, not on which nodes are up, so another node's restart causes no copying.
fn wanted(handoff: &HandoffManager, view: &View) -> BTreeMap<PartitionId, Ranges> {
    let (map, mut wanted) = (view.map(), BTreeMap::<_, Ranges>::new());
    if map.dead().is_empty() || map.is_dead(view.me()) {
        return wanted;
    }
    let alive = view.nodes().iter().filter(|node| !map.is_dead(node));
    let alive = alive.cloned().collect();
    let planned = View::new(view.me().clone(), Arc::clone(map), &alive, None);
    for service in handoff.runtime.causal_services() {
        for range in view.ring().size().partitions() {
            // Use only this node's first entry in the preference list, where owners come before
            // fallbacks. A second copy on the same node would add no redundancy.
            let holders = planned.preferred(range, service.n());
            let first_here = holders.iter().find(|holder| planned.is_here(holder));
            if let Some(holder) = first_here.filter(|holder| !holder.is_primary()) {
                let ranges = wanted.entry(holder.partition).or_default();
                ranges.insert((service.index, range));
            }
        }
    }
    wanted
}

/// Merges the rows of `ranges` from other nodes into a local partition. Operators see this as a
/// repair transfer.
async fn copy(
    handoff: &HandoffManager,
    partition: PartitionId,
    ranges: &Ranges,
) -> Result<(), String> {
    let (runtime, which) = (&handoff.runtime, repair(partition));
    if !runtime.engine.has_room_for(0) {
        return Err("the store is nearly full".into());
    }
    if handoff.transfers().all().contains_key(&which) {
        return Err("the partition is being repaired".into());
    }
    let survey = survey(handoff).await?;
    // Start copying only once all members agree on the view. From then on they send every new write
    // to this node, so the copy misses no write.
    survey.check_agreement()?;
    let mut all = Vec::new();
    for service in runtime.causal_services() {
        let own = ranges.iter().filter(|(index, _)| *index == service.index);
        all.extend(own.flat_map(|(_, range)| sources(&survey, service, *range, partition)));
    }
    if all.is_empty() {
        return Ok(());
    }
    let mut views = runtime.router.views();
    let is_over = |view: &Arc<View>| {
        let ring = view.ring();
        !ring.size().contains(partition) || view.is_up(ring.owner(partition))
    };
    let pulled = tokio::select! {
        biased;
        _ = views.wait_for(is_over) => {
            Err(Stop::Held("the partition's owner is up again, so this node does not need a copy of its rows".into()))
        }
        pulled = repair::pull(handoff, which, &all) => pulled,
    };
    pulled.map_err(|(Stop::Held(why) | Stop::Failed(why))| {
        handoff.transfers().forget(which);
        why
    })
}

/// Lists the vnodes that may have rows of a range, except this node's `target`. These are the
/// range's owners and its fallbacks, including earlier substitutes.
fn sources(
    survey: &Survey,
    service: &Arc<Service>,
    range: PartitionId,
    target: PartitionId,
) -> Vec<Source> {
    let (view, mut sources) = (&survey.view, Vec::new());
    for (node, report) in &survey.reports {
        let services = report.as_ref().map(|report| &report.services);
        let Some(about) = services.and_then(|all| all.get(service.storage_name())) else {
            continue;
        };
        let partitions = (0..service.n()).map(|nth| view.ring().size().after(range, nth));
        let others = partitions.filter(|one| (node, *one) != (view.me(), target));
        let occupied = others.filter(|one| about.occupied.contains(one));
        sources.extend(occupied.map(|one| Source::new(view, service, range, (node, one))));
    }
    sources
}
