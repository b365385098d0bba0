//! The ring and the preference list of a key.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use vnode_api::ring::{Fallback, PendingMove, Preflist, PreflistQuery, Replica, ReplicaKind, Ring};
use vnode_ring::{NodeName, View};

use super::cluster::names;
use super::problem::{OrHint, Problem};
use super::{Node, services, transfers};

/// Largest ring for which fallbacks are listed; finding them is quadratic in the ring size.
const FALLBACK_RING_SIZE_MAX: u16 = 256;

pub(super) async fn ring(State(node): Node) -> Json<Ring> {
    let view = node.runtime().view();
    let ring = view.ring();
    let size = ring.size();
    let pending = view.map().transfers().iter().map(|(partition, transfer)| {
        let from = ring.owner(*partition);
        PendingMove {
            partition: partition.number(),
            from: from.to_string(),
            to: transfer.to.to_string(),
            phase: transfers::phase(&node, *partition, from).as_str().into(),
        }
    });
    let letters = ring.letters().into_iter();
    Json(Ring {
        size: size.get(),
        epoch: ring.epoch(),
        hash: ring.hash().into(),
        owners: names(ring.owners()),
        pending: pending.collect(),
        letters: letters.map(|(name, label)| (name.into(), label)).collect(),
        indexes: size.partitions().map(|p| size.index_decimal(p)).collect(),
        fallbacks: fallbacks(&view),
    })
}

fn fallbacks(view: &View) -> Vec<Fallback> {
    let (ring, is_up) = (view.ring(), |node: &NodeName| view.is_up(node));
    let partitions = ring.size().partitions();
    let mut found: BTreeMap<_, BTreeSet<NodeName>> = partitions
        .filter(|partition| !is_up(ring.owner(*partition)))
        .map(|partition| (partition, BTreeSet::new()))
        .collect();
    if !found.is_empty() && ring.size().get() <= FALLBACK_RING_SIZE_MAX {
        for first in ring.size().partitions() {
            for replica in view.preflist(first, view.map().n()) {
                if let Some(nodes) = found.get_mut(&replica.partition) {
                    nodes.insert(replica.node);
                }
            }
        }
    }
    let found = found.into_iter().map(|(partition, nodes)| Fallback {
        partition: partition.number(),
        nodes: names(&nodes),
    });
    found.collect()
}

pub(super) async fn preflist(
    State(node): Node,
    query: Result<Query<PreflistQuery>, QueryRejection>,
) -> Result<Json<Preflist>, Problem> {
    let Query(query) =
        query.or_hint("send ?key=KEY, and optionally &service=NAME and &n=REPLICAS")?;
    let service = match &query.service {
        Some(name) => node.runtime().registry.service(name),
        None => node.serving().first().copied(),
    };
    let name = query.service.as_deref().unwrap_or_default();
    let service = service.ok_or_else(|| services::not_found(&node, name))?;
    let n = query.n.unwrap_or(service.n());
    if n == 0 {
        let detail = "n=0: the number of replicas must be at least 1";
        return Err(Problem::bad_request(detail).hint("omit n to use the service's setting"));
    }
    let view = node.runtime().view();
    let placement = &service.placement;
    let key = query.key.as_bytes();
    let hash = placement.hash.hash(placement.service.as_bytes(), key);
    let replicas = vnode_runtime::replication::replicas::preflist(&view, service, &hash, n);
    Ok(Json(Preflist {
        key: query.key,
        service: service.name().to_owned(),
        hash: hash.to_string(),
        partition: view.ring().size().first_replica(&hash).number(),
        replicas: replicas.into_iter().map(replica).collect(),
    }))
}

fn replica(replica: vnode_ring::Replica) -> Replica {
    let (kind, instead_of) = match replica.kind {
        vnode_ring::ReplicaKind::Primary => (ReplicaKind::Primary, None),
        vnode_ring::ReplicaKind::Fallback { instead_of } => {
            (ReplicaKind::Fallback, Some(instead_of.into()))
        }
    };
    Replica {
        partition: replica.partition.number(),
        node: replica.node.into(),
        kind,
        instead_of,
        up: true,
    }
}
