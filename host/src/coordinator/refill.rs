//! Refills incomplete replicas from the other replicas of their ranges.
//!
//! A round surveys the members, copies what they have, waits until that is durable, and surveys
//! them again. Replicas are marked complete only if no member restarted in between. Copying is
//! merging, so an interrupted round is simply repeated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode_ring::PartitionId;

use super::apart::apart;
use super::repair::{Source, repair};
use super::sending::Stop;
use super::survey::survey;
use super::transfers::Kind;
use super::{Coordinator, restore};
use crate::replica_state::ReplicaId;
use crate::vnode::service::Service;

/// Delay after a round that could not finish.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// Delay after the record could not be written.
const SAVE_RETRY_AFTER: Duration = Duration::from_secs(1);
/// A round that has made progress starts no further partition after this long.
const ROUND_MAX: Duration = Duration::from_millis(500);

type Replicas<'a> = Vec<(&'a Arc<Service>, ReplicaId)>;

/// Refills replicas for as long as the node runs.
pub async fn fill(coordinator: Arc<Coordinator>) {
    let state = &coordinator.replica_state;
    let mut changes = state.changes();
    coordinator.transfers().reset(Kind::Repair);
    loop {
        changes.mark_unchanged();
        let outcome = match state.is_quarantined() {
            true => restore::purge(&coordinator).await,
            false => round(&coordinator).await,
        };
        state.set_obstacle(outcome.clone().err());
        match outcome {
            Ok(()) => drop(changes.changed().await),
            Err(_) => tokio::time::sleep(RETRY_AFTER).await,
        }
    }
}

/// Saves the record of the replicas after each change, for as long as the node runs.
pub(crate) async fn keep_saved(node: Arc<Coordinator>) {
    let mut changes = node.replica_state.changes();
    loop {
        changes.mark_unchanged();
        if let Err(error) = save(&node).await {
            tracing::warn!(error, "cannot record which replicas are complete; retrying");
            while save(&node).await.is_err() {
                tokio::time::sleep(SAVE_RETRY_AFTER).await;
            }
        }
        drop(changes.changed().await);
    }
}

/// Waits until the record of the replicas is durable.
pub(super) async fn save(node: &Coordinator) -> Result<(), String> {
    let state = Arc::clone(&node.replica_state);
    let saved = apart(move || state.save().map_err(|error| error.to_string())).await;
    saved.map_err(|error| error.to_string())?
}

/// Refills some replicas. The error says why others have to wait.
async fn round(node: &Coordinator) -> Result<(), String> {
    let era = node.replica_state.era();
    let gaps = gaps(node);
    if gaps.is_empty() {
        return Ok(());
    }
    let before = survey(node).await?;
    before.check_agreement()?;
    let (started, mut filled, mut outcome) = (Instant::now(), Replicas::new(), Ok(()));
    for (partition, replicas) in gaps.into_iter().filter(|(one, _)| before.view.owns(*one)) {
        let (mut sources, mut planned) = (Vec::new(), Replicas::new());
        for (service, replica) in replicas {
            match before.sources(service.name(), service.n(), replica) {
                Ok(found) => {
                    let source = |at| Source::new(&before.view, service, replica.range, at);
                    sources.extend(found.into_iter().map(source));
                    planned.push((service, replica));
                }
                Err(why) => outcome = Err(why),
            }
        }
        match copy(node, partition, &sources).await {
            Ok(()) => filled.append(&mut planned),
            Err(why) => outcome = Err(why),
        }
        let is_outdated = !Arc::ptr_eq(&before.view, &node.view());
        if started.elapsed() > ROUND_MAX && (is_outdated || !filled.is_empty()) {
            break;
        }
    }
    if !filled.is_empty() {
        if !before.still_holds(&survey(node).await?) {
            return Err("a member stopped while its rows were copied".into());
        }
        node.replica_state.mark_complete(era, &filled);
    }
    outcome
}

fn gaps(node: &Coordinator) -> BTreeMap<PartitionId, Replicas<'_>> {
    let mut gaps = BTreeMap::<_, Replicas<'_>>::new();
    for service in node.services() {
        for replica in service.gaps.all() {
            gaps.entry(replica.partition)
                .or_default()
                .push((service, replica));
        }
    }
    gaps
}

/// Merges the sources into a partition, as a repair transfer.
async fn copy(
    node: &Coordinator,
    partition: PartitionId,
    sources: &[Source],
) -> Result<(), String> {
    if sources.is_empty() {
        return Ok(());
    }
    let which = repair(partition);
    if node.transfers().all().contains_key(&which) {
        return Err(format!("partition {partition} is being repaired"));
    }
    node.pull(which, sources).await.map_err(|stop| {
        node.transfers().forget(which);
        let (Stop::Held(why) | Stop::Failed(why)) = stop;
        why
    })
}
