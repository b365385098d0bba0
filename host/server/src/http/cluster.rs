//! HTTP routes that list the cluster's members and drain this node.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::IntoResponseParts;
use vnode_api::cluster::{Addresses, Cluster, Member, MemberGuest, Resize};
use vnode_api::node::Draining;
use vnode_cluster::FeatureLevel;
use vnode_ring::service;
use vnode_ring::{ClusterMap, GuestCard, NodeName, ResizeStage, View};

use vnode_runtime::strong::health;

use super::Node;
use crate::peer_address::PEER_HEADER;
use crate::shared::Shared;

pub(super) async fn cluster(State(node): Node) -> (impl IntoResponseParts, Json<Cluster>) {
    // Report the current peer address in a header, because the cluster map may still list an
    // address from before this node's restart.
    let peer_address = node.config.advertised(node.addresses.peer);
    ([(PEER_HEADER, peer_address)], describe(&node))
}

fn describe(node: &Shared) -> Json<Cluster> {
    let view = node.runtime().view();
    let map = view.map();
    let moving_ranges = health::counts(&view)
        .iter()
        .map(|(_, counts)| counts.moving)
        .sum();
    let ready = map.transfers().is_empty()
        && map.resize().is_none()
        && view.unheard().is_empty()
        && moving_ranges == 0
        && node.runtime().strong.is_ready(&view)
        && !node.runtime().router.is_draining()
        && !node.cluster.is_orphaned();
    Json(Cluster {
        as_seen_by: Some(view.me().to_string()),
        cluster: map.cluster().to_string(),
        epoch: map.epoch(),
        claimant: view.claimant().map(NodeName::to_string),
        feature_level: Some(node.cluster.feature_level().get()),
        feature_level_supported: Some(FeatureLevel::LATEST.get()),
        ring_size: view.ring().size().get(),
        n: map.n(),
        resize: map.resize().map(resize),
        ready: Some(ready),
        moving_ranges,
        members: members(node, &view),
        staged: map.staged().iter().map(Into::into).collect(),
    })
}

fn members(node: &Shared, view: &View) -> Vec<Member> {
    let map = view.map();
    let future = map.future_owners();
    let voters = node.cluster.voters();
    let members = map.members().iter().map(|(name, member)| {
        let partitions = view.ring().partitions_of(name).count();
        let next = future.iter().filter(|owner| *owner == name).count();
        let addresses = &member.card.addresses;
        Member {
            name: name.to_string(),
            status: member.status.into(),
            up: Some(view.is_seen(name)),
            heard: Some(!view.unheard().contains(name)),
            votes: Some(voters.contains(name)),
            ring_share: share(partitions, view),
            pending_share: (!map.transfers().is_empty()).then(|| share(next, view)),
            partitions,
            next_partitions: next,
            host_version: node.cluster.host_version(name),
            guests: guests(map, &member.card.guests),
            location: member.location.clone(),
            weight: Some(member.weight),
            addresses: Addresses {
                resp: addresses.resp.clone(),
                http: addresses.http.clone(),
                peer: addresses.peer.clone(),
            },
        }
    });
    members.collect()
}

fn resize(resize: &vnode_ring::Resize) -> Resize {
    let (filled, left) = match &resize.stage {
        ResizeStage::Filling { filled, .. } => (Some(names(filled)), None),
        ResizeStage::Cleaning { left } => (None, Some(names(left))),
    };
    Resize {
        id: resize.id,
        from: resize.from.get(),
        to: resize.to.get(),
        stage: resize.stage.word().into(),
        filled,
        left,
    }
}

/// Lists the guests that a member serves: one for each serving service in the cluster map, plus any
/// guests that the member was started with and that are not in the map yet.
fn guests(map: &ClusterMap, own: &BTreeMap<String, GuestCard>) -> Vec<MemberGuest> {
    let mut cards = own.clone();
    cards.retain(|name, _| map.services().get(name).is_none());
    for (name, entry) in map.services().hosted() {
        if entry.state == service::State::Serving {
            cards.insert(
                name.to_owned(),
                GuestCard {
                    version: String::new(),
                    digest: String::new(),
                },
            );
        }
    }
    cards
        .iter()
        .map(|(name, card)| guest(map, name, card))
        .collect()
}

/// Describes a member's guest. The version comes from the cluster map if the map has one, and
/// otherwise from the guest that the member was started with.
fn guest(map: &ClusterMap, name: &str, card: &GuestCard) -> MemberGuest {
    let (current, next) = match map.versions().get(name) {
        Some(versions) => (
            Some(versions.current()),
            versions.under_way().map(|rollout| &rollout.to),
        ),
        None => (None, None),
    };
    let (version, digest) = match current {
        Some(release) => (&release.version, &release.digest),
        None => (&card.version, &card.digest),
    };
    MemberGuest {
        name: name.to_owned(),
        version: version.clone(),
        digest: digest.clone(),
        next_version: next.map(|release| release.version.clone()),
        next_digest: next.map(|release| release.digest.clone()),
    }
}

pub(super) fn names<'a>(nodes: impl IntoIterator<Item = &'a NodeName>) -> Vec<String> {
    nodes.into_iter().map(NodeName::to_string).collect()
}

/// The fraction of the ring that `partitions` make up, from 0 to 1.
pub(super) fn share(partitions: usize, view: &View) -> f64 {
    partitions as f64 / f64::from(view.ring().size().get())
}

pub(super) async fn drain(State(node): Node) -> (StatusCode, Json<Draining>) {
    node.drain.notify_one();
    let draining = Draining {
        node: node.name.to_string(),
        draining: true,
    };
    (StatusCode::ACCEPTED, Json(draining))
}
