//! Reacts to changes of the cluster map: publishes the view that executors route by, adjusts the
//! Raft voters, hands over partitions and leaves the cluster.
//!
//! One task publishes views and never blocks. The other tasks propose pending changes one at a
//! time, and check again whenever the map, the set of up nodes or the claimant changes.

mod seating;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use vnode_ring::{ClusterMap, MapChange, MemberStatus, NodeName, View};

use crate::cluster::{Cluster, ClusterError, Vnodes};
use crate::damping::{Sight, Unheard};
use crate::handover::Handover;
use crate::rpc::About;
use crate::succession;

/// How often the cluster's background tasks check for pending work. They also check whenever the
/// cluster map or a member's liveness changes.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Minimum time between restarts of a failed Raft instance, whose disk may reject writes for a long
/// time.
const RAFT_RESTART_INTERVAL: Duration = Duration::from_secs(5);
/// How long a member waits without a request from the Raft leader before it contacts its peers. It
/// asks them for the latest cluster map, and whether it is still a member.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Publishes a new view whenever the map, the set of up nodes or the claimant changes. Runs until
/// the cluster is dropped.
pub async fn publish(
    cluster: Arc<Cluster>,
    vnodes: Arc<impl Vnodes>,
    mut sight: watch::Receiver<Sight>,
) {
    let mut maps = cluster.maps();
    let mut ticker = tokio::time::interval(POLL_INTERVAL);
    let mut known: Option<Arc<ClusterMap>> = None;
    let mut shown = None;
    let mut unheard = Unheard::default();
    loop {
        let seen = sight.borrow_and_update().clone();
        let map = maps.borrow_and_update().clone();
        let claimant = cluster.claimant();
        if let Some(map) = map {
            update_peer_addresses(&cluster, &map);
            let unheard = unheard.among(cluster.may_be_up(&map), &seen, Instant::now());
            let now = (map.epoch(), seen.up.clone(), unheard, claimant.clone());
            if shown.as_ref() != Some(&now) {
                if let Some(view) = cluster.view(&seen.up, now.2.clone()) {
                    log_changes(&cluster, known.as_deref(), &map, &*vnodes, &view);
                    Handover::new(&cluster, &*vnodes).publish(view);
                }
                known = Some(map);
                shown = Some(now);
            }
        }
        tokio::select! {
            changed = maps.changed() => if changed.is_err() { return },
            changed = sight.changed() => if changed.is_err() { return },
            _ = ticker.tick() => {}
        }
    }
}

/// Gives the peer links the addresses in the current map, without waiting for [`publish`] to start.
pub fn register_addresses(cluster: &Cluster) {
    if let Some(map) = cluster.map() {
        update_peer_addresses(cluster, &map);
    }
}

/// Updates the peer links with the addresses of all members, and of former members that are still
/// Raft voters or learners.
fn update_peer_addresses(cluster: &Cluster, map: &ClusterMap) {
    if cluster.me().cluster() != Some(map.cluster()) {
        // The node is switching to another cluster, whose map has not arrived yet.
        return;
    }
    let members = map.members().iter();
    let mut wanted: BTreeMap<NodeName, String> = members
        .map(|(node, member)| (node.clone(), cluster.relocations.address_of(node, member)))
        .collect();
    for peer in cluster.consensus().nodes() {
        if let Ok(node) = NodeName::new(&peer.name) {
            wanted.entry(node).or_insert(peer.peer_address);
        }
    }
    for (node, address) in &wanted {
        cluster.peers().set_address(node, address);
    }
    for node in cluster.peers().nodes() {
        if !wanted.contains_key(&node) {
            cluster.peers().remove(&node);
        }
    }
}

/// Adds the differences between two maps and views to the event feed.
fn log_changes(
    cluster: &Cluster,
    old: Option<&ClusterMap>,
    new: &ClusterMap,
    vnodes: &impl Vnodes,
    now: &View,
) {
    let feed = cluster.feed();
    let epoch = new.epoch();
    let before = vnodes.view();
    let note = |node: &NodeName, what: &str| {
        feed.add(
            "member",
            Some(node.as_str()),
            epoch,
            format!("{node} {what}"),
        );
    };
    for node in new.members().keys().filter(|node| **node != cluster.name) {
        let (was, is) = (before.is_seen(node), now.is_seen(node));
        if was != is && before.map().members().contains_key(node) {
            note(node, if is { "is up" } else { "is unreachable" });
        }
    }
    if before.claimant() != now.claimant()
        && let Some(claimant) = now.claimant()
    {
        let text = format!("{claimant} is the claimant");
        feed.add("claimant", Some(claimant.as_str()), epoch, text);
    }
    let Some(old) = old.filter(|old| old.cluster() == new.cluster()) else {
        return;
    };
    for (node, member) in new.members() {
        let was = old.members().get(node).map(|member| member.status);
        if was != Some(member.status) {
            note(node, &format!("is {}", member.status));
        }
        match (old.is_dead(node), new.is_dead(node)) {
            (false, true) => note(node, "counts as dead; other nodes take over its replicas"),
            (true, false) => note(node, "is up again and no longer counts as dead"),
            _ => {}
        }
    }
    for node in old.members().keys() {
        if !new.members().contains_key(node) {
            note(node, "is no longer a member");
        }
    }
    let begun = new.transfers().len();
    if begun > old.transfers().len() {
        feed.add(
            "plan",
            None,
            epoch,
            match begun {
                1 => "1 partition is scheduled to move".into(),
                _ => format!("{begun} partitions are scheduled to move"),
            },
        );
    }
    log_resize(cluster, old, new);
    if old.ring().size() != new.ring().size() {
        return;
    }
    let moved = new
        .ring()
        .owners()
        .iter()
        .zip(old.ring().owners())
        .filter(|(new, old)| new != old)
        .count();
    if moved > 0 {
        let text = match moved {
            1 => "1 partition has changed owner".into(),
            _ => format!("{moved} partitions have changed owner"),
        };
        feed.add("transfer", None, epoch, text);
    }
}

/// Adds a change of the resize stage to the event feed.
fn log_resize(cluster: &Cluster, old: &ClusterMap, new: &ClusterMap) {
    let stage = |map: &ClusterMap| map.resize().map(|one| (one.id, one.is_filling()));
    let (before, now) = (stage(old), stage(new));
    let (from, to) = (old.ring().size(), new.ring().size());
    let text = match (before, new.resize()) {
        _ if before == now => return,
        (None, Some(resize)) => format!(
            "the ring will be resized from {} to {} partitions",
            resize.from, resize.to
        ),
        (_, None) => "every node has cleaned up after the resize".into(),
        _ if from != to => format!("the ring was resized from {from} to {to} partitions"),
        _ => format!("the resize was cancelled; the ring keeps its {to} partitions"),
    };
    cluster.feed().add("plan", None, new.epoch(), text);
}

/// Returns a future that keeps this node's membership up to date and hands over its partitions. The
/// future completes when the node is no longer a member.
///
/// Call this function before accepting commands. The call itself, before the future is polled,
/// freezes the partitions that may have changed owner.
pub fn tend<V: Vnodes>(
    cluster: Arc<Cluster>,
    vnodes: Arc<V>,
    sight: watch::Receiver<Sight>,
) -> impl Future<Output = ()> + use<V> {
    Handover::new(&cluster, &*vnodes).freeze_offered();
    async move {
        tokio::select! { biased;
            () = cluster.restores().keep_marks() => {}
            () = run_duties(Arc::clone(&cluster), vnodes, sight) => {}
        }
    }
}

async fn run_duties(
    cluster: Arc<Cluster>,
    vnodes: Arc<impl Vnodes>,
    mut sight: watch::Receiver<Sight>,
) {
    let mut maps = cluster.maps();
    let mut ticker = tokio::time::interval(POLL_INTERVAL);
    let mut restarted_at: Option<Instant> = None;
    loop {
        if restarted_at.is_none_or(|at| at.elapsed() > RAFT_RESTART_INTERVAL)
            && cluster.restart_failed_raft().await
        {
            restarted_at = Some(Instant::now());
        }
        cluster.resume_join(&*vnodes).await;
        cluster.lost_voter.remove(&cluster).await;
        let map = maps.borrow_and_update().clone();
        sight.mark_unchanged();
        if let Some(map) = map
            && run_duties_once(&cluster, &map, &*vnodes).await == Membership::Gone
        {
            return;
        }
        tokio::select! {
            changed = maps.changed() => if changed.is_err() { return },
            changed = sight.changed() => if changed.is_err() { return },
            () = vnodes.carried() => {}
            _ = ticker.tick() => {}
        }
    }
}

/// Replaces a Raft leader that is down, and adds and removes voters as members come and go. Runs
/// until the cluster is dropped.
pub async fn tend_voters(cluster: Arc<Cluster>, sight: watch::Receiver<Sight>) {
    tokio::select! { biased;
        () = succession::run(Arc::clone(&cluster), sight.clone()) => {}
        () = seating::adjust_voters(cluster, sight) => {}
    }
}

/// Logs a failed write of the membership state. The caller retries the write in its next iteration.
fn log_unwritten(noted: Result<(), ClusterError>) {
    if let Err(error) = noted {
        tracing::error!(%error, "cannot write the membership state to the data directory");
    }
}

/// Whether this node is still a member of its cluster.
#[derive(PartialEq, Eq)]
enum Membership {
    Member,
    Gone,
}

async fn run_duties_once(
    cluster: &Arc<Cluster>,
    map: &ClusterMap,
    vnodes: &impl Vnodes,
) -> Membership {
    if cluster.gives_up.load(Ordering::Relaxed) && cluster.is_joining() {
        return depart(cluster, "the node's join was cancelled").await;
    }
    let consensus = cluster.consensus();
    consensus.note_committed(map);
    if let Some(later) = consensus.fence().take_later()
        && let Some(about) = cluster.about_at(&later.address).await
        && about.era >= later.epoch
    {
        return follow_recovery(cluster, map, about).await;
    }
    if !consensus.leads() && cluster.silence() > SILENCE_MAX && cluster.was_removed(map).await {
        return depart(cluster, "the node was removed from the cluster").await;
    }
    let Some(member) = map.members().get(&cluster.name) else {
        // This node is no longer in the map. It keeps running while it is a Raft voter, because
        // the other voters may need its vote to remove it.
        return match consensus.votes() {
            true => Membership::Member,
            false => depart(cluster, "the node was removed from the cluster").await,
        };
    };
    if member.card.number != consensus.number() {
        // The map still has this node's entry from before it rejoined, with the old Raft id.
        return Membership::Member;
    }
    log_unwritten(cluster.note_arrival(&consensus));
    let mut card = cluster.card.clone();
    card.number = consensus.number();
    if member.card != card || member.status == MemberStatus::Down {
        let node = cluster.name.clone();
        if let Err(error) = cluster.change_map(MapChange::Returned { node, card }).await {
            tracing::warn!(%error, "cluster map update failed; retrying");
        }
    }
    let may_go = !consensus.votes() && !vnodes.holds_hints();
    let goes = member.status == MemberStatus::Exiting && may_go;
    // Record which cluster the local rows belong to, but only once the join is committed. Until
    // then the node may become standalone again, and must remain free to rejoin with its rows.
    if member.status != MemberStatus::Joining {
        log_unwritten(cluster.has_rows_from((!goes).then_some(map.cluster())));
    }
    if goes {
        let node = cluster.name.clone();
        if cluster.change_map(MapChange::Left(node)).await.is_ok() {
            return depart(cluster, "the node has left the cluster").await;
        }
    }
    Handover::new(cluster, vnodes).hand_over(map).await;
    Membership::Member
}

/// Switches to the new Raft log after another node has force-recovered the cluster. This node's
/// own log is discarded.
async fn follow_recovery(cluster: &Arc<Cluster>, map: &ClusterMap, about: About) -> Membership {
    let (number, epoch) = (cluster.consensus().number(), about.map.epoch());
    if !about.lists(&cluster.name, number) {
        return depart(cluster, "the cluster was force-recovered without this node").await;
    }
    if map.cluster() == about.map.cluster()
        && let Some(undone) = map.undone_by(&about.map)
    {
        tracing::error!(
            "this node is stopping because the cluster was recovered from a node that had \
                 missed {undone}. This node's data directory is unchanged. Run `host recover` here \
                 to continue from this node's state, or replace this node with `host cluster \
                 force-replace`"
        );
        return Membership::Gone;
    }
    if let Err(error) = cluster.begin_log(&about, number, epoch).await {
        tracing::error!(%error, "cannot rejoin the recovered cluster; retrying");
        return Membership::Member;
    }
    cluster.learn_from_peer(about.map);
    cluster.announce(epoch, "has rejoined its cluster after a forced recovery");
    Membership::Member
}

async fn depart(cluster: &Cluster, why: &str) -> Membership {
    cluster.forget_cluster().await;
    cluster.announce(0, &format!("is stopping: {why}"));
    Membership::Gone
}
