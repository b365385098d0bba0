//! Reacts to changes of the cluster map: publishes the view that executors route by, adjusts the
//! Raft voters, hands over partitions and leaves the cluster.
//!
//! One task publishes views and never blocks. The other tasks propose pending changes one at a
//! time, and check again whenever the map, the set of up nodes or the claimant changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::ChangeMembers;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use vnode_ring::{ClusterMap, MapChange, MemberStatus, NodeName, View};

use crate::cluster::{Cluster, ClusterError, Vnodes};
use crate::damping::{Sight, Unheard};
use crate::raft::Peer;
use crate::raft::voters::{self, Contact, Member as Voter, Seats};
use crate::rpc::About;
use crate::succession;
use crate::worker::{self, Next};

/// How often the cluster's background tasks check for pending work. They also check whenever the
/// cluster map or a member's liveness changes.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Minimum time between restarts of a failed Raft instance, whose disk may reject writes for a long
/// time.
const RAFT_RESTART_INTERVAL: Duration = Duration::from_secs(5);
/// Time limit for a voter change, after which the next change is computed afresh.
const VOTERS_WITHIN: Duration = Duration::from_secs(5);
/// How long a member waits without a request from the Raft leader before it contacts its peers. It
/// asks them for the latest cluster map, and whether it is still a member.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// A member may become a voter if it lags by fewer log entries than this.
const ENTRIES_BEHIND: u64 = 50;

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
                    vnodes.publish(view);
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
    for node in new.members().keys().filter(|node| **node != cluster.name) {
        let (was, is) = (before.is_seen(node), now.is_seen(node));
        if was != is && before.map().members().contains_key(node) {
            let word = if is { "up" } else { "unreachable" };
            feed.add(
                "member",
                Some(node.as_str()),
                epoch,
                format!("{node} is {word}"),
            );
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
            let text = format!("{node} is {}", member.status);
            feed.add("member", Some(node.as_str()), epoch, text);
        }
    }
    for node in new.members().keys() {
        let text = match (old.is_dead(node), new.is_dead(node)) {
            (false, true) => format!("{node} counts as dead; other nodes take over its replicas"),
            (true, false) => format!("{node} is up again and no longer counts as dead"),
            _ => continue,
        };
        feed.add("member", Some(node.as_str()), epoch, text);
    }
    for node in old.members().keys() {
        if !new.members().contains_key(node) {
            let text = format!("{node} is no longer a member");
            feed.add("member", Some(node.as_str()), epoch, text);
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
    cluster.freeze_offered(&*vnodes);
    async move {
        tokio::select! { biased;
            () = cluster.keep_marks() => {}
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
        cluster.drop_lost_voter().await;
        let map = maps.borrow_and_update().clone();
        sight.mark_unchanged();
        if let Some(map) = map
            && cluster.run_duties_once(&map, &*vnodes).await == Membership::Gone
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
        () = adjust_voters(cluster, sight) => {}
    }
}

/// Changes the voters whenever this node is the leader.
async fn adjust_voters(cluster: Arc<Cluster>, sight: watch::Receiver<Sight>) {
    let (maps, begun) = (cluster.maps(), Instant::now());
    worker::run((maps.clone(), sight.clone()), async move || {
        let map = maps.borrow().clone();
        let seen = sight.borrow().clone();
        if let Some(map) = map
            && cluster.consensus().leads()
        {
            let seen = seen.with_missing(map.members().keys(), begun);
            cluster.change_voters(&map, &seen).await;
        }
        Ok(Next::Within(POLL_INTERVAL))
    })
    .await;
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

impl Cluster {
    async fn run_duties_once(
        self: &Arc<Self>,
        map: &ClusterMap,
        vnodes: &impl Vnodes,
    ) -> Membership {
        if self.gives_up.load(Ordering::Relaxed) && self.is_joining() {
            return self.depart("the node's join was cancelled").await;
        }
        let consensus = self.consensus();
        consensus.note_committed(map);
        if let Some(later) = consensus.fence().take_later()
            && let Some(about) = self.about_at(&later.address).await
            && about.era >= later.epoch
        {
            return self.follow_recovery(map, about).await;
        }
        if !consensus.leads() && self.silence() > SILENCE_MAX && self.was_removed(map).await {
            return self.depart("the node was removed from the cluster").await;
        }
        let Some(member) = map.members().get(&self.name) else {
            // This node is no longer in the map. It keeps running while it is a Raft voter, because
            // the other voters may need its vote to remove it.
            return match consensus.votes() {
                true => Membership::Member,
                false => self.depart("the node was removed from the cluster").await,
            };
        };
        if member.card.number != consensus.number() {
            // The map still has this node's entry from before it rejoined, with the old Raft id.
            return Membership::Member;
        }
        log_unwritten(self.note_arrival(&consensus));
        let mut card = self.card.clone();
        card.number = consensus.number();
        if member.card != card || member.status == MemberStatus::Down {
            let node = self.name.clone();
            self.propose_or_log(MapChange::Returned { node, card })
                .await;
        }
        let may_go = !consensus.votes() && !vnodes.holds_hints();
        let goes = member.status == MemberStatus::Exiting && may_go;
        // Record which cluster the local rows belong to, but only once the join is committed. Until
        // then the node may become standalone again, and must remain free to rejoin with its rows.
        if member.status != MemberStatus::Joining {
            log_unwritten(self.has_rows_from((!goes).then_some(map.cluster())));
        }
        if goes {
            let node = self.name.clone();
            if self.change_map(MapChange::Left(node)).await.is_ok() {
                return self.depart("the node has left the cluster").await;
            }
        }
        self.hand_over(map, vnodes).await;
        Membership::Member
    }

    /// Switches to the new Raft log after another node has force-recovered the cluster. This node's
    /// own log is discarded.
    async fn follow_recovery(self: &Arc<Self>, map: &ClusterMap, about: About) -> Membership {
        let (number, epoch) = (self.consensus().number(), about.map.epoch());
        if !about.lists(&self.name, number) {
            return self
                .depart("the cluster was force-recovered without this node")
                .await;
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
        if let Err(error) = self.begin_log(&about, number, epoch).await {
            tracing::error!(%error, "cannot rejoin the recovered cluster; retrying");
            return Membership::Member;
        }
        self.learn_from_peer(about.map);
        let text = format!(
            "{} has rejoined its cluster after a forced recovery",
            self.name
        );
        self.feed
            .add("member", Some(self.name.as_str()), epoch, text);
        Membership::Member
    }

    /// Proposes an event, and logs the error if the proposal fails. The caller retries in its next
    /// iteration.
    async fn propose_or_log(&self, event: MapChange) {
        if let Err(error) = self.change_map(event).await {
            tracing::warn!(%error, "cluster map update failed; retrying");
        }
    }

    async fn depart(&self, why: &str) -> Membership {
        self.forget_cluster().await;
        self.feed.add(
            "member",
            Some(self.name.as_str()),
            0,
            format!("{} is stopping: {why}", self.name),
        );
        Membership::Gone
    }

    /// Makes one Raft membership change towards the desired voters and learners.
    async fn change_voters(&self, map: &ClusterMap, sight: &Sight) {
        let consensus = self.consensus();
        let Some(change) = self.next_change(map, sight) else {
            return;
        };
        // In openraft, a leader steps down only if it is removed from the membership entirely, so
        // do not keep it as a learner. The next leader adds it back if needed.
        let steps_down = matches!(&change, ChangeMembers::ReplaceAllVoters(voters) if !voters.contains(&consensus.number()));
        let changed = consensus.change_membership(change, !steps_down);
        match timeout(VOTERS_WITHIN, changed).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::debug!(%error, "cannot change the Raft voters"),
            Err(_) => tracing::debug!("the change of Raft voters is not committed yet"),
        }
    }

    fn next_change(&self, map: &ClusterMap, sight: &Sight) -> Option<ChangeMembers<u64, Peer>> {
        let consensus = self.consensus();
        let metrics = consensus.metrics();
        let membership = metrics.membership_config.membership();
        // Make no change if this leader is no longer in the Raft membership: openraft does not
        // allow changes by a leader that is about to step down.
        membership.get_node(&consensus.number())?;
        if let [_, .., last] = membership.get_joint_config().as_slice() {
            // Finish the pending joint configuration first. A different change could remove this
            // node before the joint configuration completes.
            return Some(ChangeMembers::ReplaceAllVoters(last.clone()));
        }
        let peer = |node: &NodeName, member: &vnode_ring::Member| Peer {
            name: node.to_string(),
            peer_address: member.card.addresses.peer.clone(),
        };
        let by_number: BTreeMap<u64, Peer> = map
            .members()
            .iter()
            .map(|(node, member)| (member.card.number, peer(node, member)))
            .collect();
        let moved = membership.nodes().find_map(|(number, old)| {
            let new = by_number.get(number)?;
            (new != old).then(|| [(*number, new.clone())].into())
        });
        if let Some(moved) = moved {
            return Some(ChangeMembers::SetNodes(moved));
        }
        let up_without = |peer: &Peer| {
            NodeName::new(&peer.name)
                .is_ok_and(|node| sight.up.contains(&node) && !map.members().contains_key(&node))
        };
        let seats = Seats {
            leader: consensus.number(),
            voters: membership.voter_ids().collect(),
            learners: membership.learner_ids().collect(),
            strangers: membership
                .nodes()
                .filter(|(number, peer)| !by_number.contains_key(number) && up_without(peer))
                .map(|(number, _)| *number)
                .collect(),
        };
        let written = metrics.last_log_index.unwrap_or(0);
        let members = map.members().iter().map(|(node, member)| {
            let number = member.card.number;
            let matched = metrics
                .replication
                .as_ref()
                .and_then(|replication| (*replication.get(&number)?)?.index.into());
            let contact = match (sight.up.contains(node), matched) {
                (true, Some(matched)) if written.saturating_sub(matched) < ENTRIES_BEHIND => {
                    Contact::Current
                }
                (true, _) => Contact::Behind,
                (false, _) => Contact::Lost(
                    sight
                        .since
                        .get(node)
                        .map_or(Duration::ZERO, Instant::elapsed),
                ),
            };
            let voter = Voter {
                status: member.status,
                location: member.location.clone(),
                contact,
            };
            (number, voter)
        });
        match voters::next_change_without(&seats, &members.collect(), map.dead())? {
            voters::Change::Learn(number) => {
                let peer = by_number.get(&number)?.clone();
                Some(ChangeMembers::AddNodes([(number, peer)].into()))
            }
            voters::Change::Vote(voters) => Some(ChangeMembers::ReplaceAllVoters(voters)),
            voters::Change::Forget(number) => Some(ChangeMembers::RemoveNodes([number].into())),
        }
    }
}
