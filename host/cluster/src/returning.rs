//! Lets a member that was offline query its peers for changes that Raft does not deliver to it,
//! such as its own removal.

use std::sync::Arc;
use std::time::Duration;

use rand::seq::SliceRandom;
use tokio::time::{Instant, sleep};
use vnode_ring::ClusterMap;

use crate::cluster::{Cluster, ClusterError};
use crate::hello::{self, DialError};
use crate::rpc::{About, Answer};
use crate::wire::Purpose;

const ORPHAN_POLL: Duration = Duration::from_millis(20);

impl Cluster {
    /// Whether another cluster lists this node as a member, although the data directory has no
    /// record of that membership. Joining a cluster clears this state. A restart clears it only if
    /// no member file records the membership.
    #[inline]
    pub fn is_orphaned(&self) -> bool {
        self.orphan.is_orphaned()
    }

    /// Waits up to `period` for a connection from a cluster that regards this node as a member.
    /// Such a connection shows that the node has lost its data directory.
    #[doc(hidden)]
    pub async fn await_former_peers(&self, period: Duration) {
        let end = Instant::now() + period;
        while !self.is_orphaned() && (Instant::now() < end || self.me.missed_by().is_some()) {
            sleep(ORPHAN_POLL).await;
        }
    }

    /// Describes this node's cluster, in response to an `About` request.
    pub(crate) fn about(&self) -> Answer {
        if self.is_orphaned() {
            return Answer::Failed(
                "the contacted node has lost its record of which cluster it belongs to".into(),
            );
        }
        // Read the map before the recovery epoch. A new recovery epoch is stored before any map of
        // that epoch, so this order never pairs a new map with an old epoch.
        let (map, era) = (self.map(), self.standing().now().era);
        match map.filter(|map| Some(map.cluster()) == self.me.cluster() && map.epoch() >= era) {
            Some(map) => Answer::About(About {
                replicas: self.replicas_under(&map),
                map,
                voters: self.consensus().voters(),
                era,
            }),
            None => Answer::Failed("the contacted node has not finished its own join yet".into()),
        }
    }

    /// The other members' addresses, in the order in which to try them.
    pub(crate) fn addresses_of_others(&self) -> Vec<String> {
        let map = self.map();
        let map = map.filter(|map| Some(map.cluster()) == self.me.cluster());
        let members = map.iter().flat_map(|map| map.members());
        let others = members.filter(|(node, _)| **node != self.name);
        // Try unreachable members last, since calls to them take long to time out. Shuffle the
        // other members, since any one of them may have a cluster map as outdated as this node's.
        let (broken, mut reached): (Vec<_>, Vec<_>) =
            others.partition(|(node, _)| self.peers.is_broken(node));
        reached.shuffle(&mut *self.rng.lock());
        let members = reached.into_iter().chain(broken);
        let mut addresses = self.awaits();
        addresses.extend(members.map(|(node, member)| self.relocations.address_of(node, member)));
        addresses
    }

    /// Queries the other members in turn, and returns the first response for which `suffices`
    /// returns true.
    async fn query_peers(&self, suffices: impl Fn(&About) -> bool) -> Option<About> {
        for address in self.addresses_of_others() {
            if let Some(about) = self.about_at(&address).await.filter(&suffices) {
                return Some(about);
            }
        }
        None
    }

    /// Asks the peers whether this node has been removed from the cluster, since a node that is
    /// removed while unreachable is never notified. `map` is this node's latest map.
    ///
    /// If the node is still a member, it adopts the peer's map if that is newer, because its link
    /// to the Raft leader may be down.
    pub async fn was_removed(&self, map: &ClusterMap) -> bool {
        let number = self.consensus().number();
        let standing = self.standing().now().clone();
        if standing.number != number {
            // This node is switching to a new member number. Peers may no longer list the old
            // number, but that does not mean that the node was removed.
            return false;
        }
        let known = match map.cluster() == standing.cluster {
            true => map.epoch(),
            false => standing.since,
        };
        let knows_as_much =
            |about: &About| about.map.cluster() == standing.cluster && about.map.epoch() >= known;
        let Some(about) = self.query_peers(knows_as_much).await else {
            return false;
        };
        if about.lists(&self.name, number) {
            // Adopt the peer's map only if it has the same recovery epoch. After a forced recovery,
            // the driver decides whether this node joins the recovered cluster.
            if about.era == standing.era {
                self.learn_from_peer(about.map);
            }
            return false;
        }
        !about.voters.contains(&number)
    }

    /// The name that [`Self::was_removed`] had in earlier releases, kept for compatibility.
    #[deprecated(since = "0.1.2", note = "renamed to `was_removed`")]
    pub async fn is_forgotten(&self, map: &ClusterMap) -> bool {
        self.was_removed(map).await
    }

    /// Adopts a map that was learned from a peer rather than from the Raft log, and stores it. If
    /// only the log were stored, the node might restart with an older map and serve partitions that
    /// it has handed over.
    pub(crate) fn learn_from_peer(&self, map: Arc<ClusterMap>) {
        let known = self.map().filter(|known| known.cluster() == map.cluster());
        if known.is_some_and(|known| known.epoch() >= map.epoch()) {
            return;
        }
        let kept = self.standing().change(|standing| {
            let is_newest = standing.hearsay.iter().all(|old| old.epoch() < map.epoch());
            if standing.cluster == map.cluster() && is_newest {
                standing.hearsay = Some(Arc::clone(&map));
            }
        });
        // Adopt the map even if it cannot be stored: a node with a full disk has no other way to
        // follow the cluster.
        if let Err(error) = kept {
            tracing::error!(%error, "cannot store the latest cluster map");
        }
        self.consensus().note_committed(&map);
        self.learn(map);
    }

    /// Compares each service's replica count with that of the first member that responds, if any.
    ///
    /// # Errors
    /// When the counts differ.
    pub async fn check_replicas(&self) -> Result<(), ClusterError> {
        if let Some(about) = self.query_peers(|_| true).await {
            self.compare_replicas(&about)?;
        }
        Ok(())
    }

    /// Refuses to start at a new address while this member still runs at the old one: both
    /// processes would serve its partitions and cast its vote.
    pub(crate) async fn check_is_not_a_copy(&self) -> Result<(), ClusterError> {
        let map = self.map().filter(|map| map.members().len() > 1);
        let me = map.as_ref().and_then(|map| map.members().get(&self.name));
        let old = me.map(|me| &me.card.addresses.peer);
        let Some(old) = old.filter(|old| **old != self.card.addresses.peer) else {
            return Ok(());
        };
        let hello = self.me.hello(Purpose::Control, Some(self.name.clone()));
        match hello::dial(old, &hello, self.me.tls()).await {
            Err(DialError::Refused { address, reason })
                if reason == hello::namesake(&self.name) =>
            {
                let node = self.name.clone();
                Err(ClusterError::Copy { node, address })
            }
            _ => Ok(()),
        }
    }
}
