//! What a member that was away finds out by asking the others, since the consensus would not tell it.

use std::sync::Arc;

use rand::seq::SliceRandom;
use vnode_ring::ClusterMap;

use crate::ask::{About, Answer};
use crate::cluster::{Cluster, ClusterError};
use crate::hello::{self, DialError};
use crate::wire::Purpose;

impl Cluster {
    /// What this node says of its cluster.
    pub(crate) fn about(&self) -> Answer {
        if self.is_orphaned() {
            return Answer::Failed("it has lost its own membership".into());
        }
        // In this order: an era is taken down before its first map is.
        let (map, era) = (self.map(), self.standing().now().era);
        match map.filter(|map| Some(map.cluster()) == self.me.cluster() && map.epoch() >= era) {
            Some(map) => Answer::About(About {
                replicas: self.replicas_under(&map),
                map,
                voters: self.consensus().voters(),
                era,
            }),
            None => Answer::Failed("this node is joining a cluster itself".into()),
        }
    }

    /// Where the other members are, in a good order to ask them.
    pub(crate) fn addresses_of_others(&self) -> Vec<String> {
        let map = self.map();
        let map = map.filter(|map| Some(map.cluster()) == self.me.cluster());
        let members = map.iter().flat_map(|map| map.members());
        let others = members.filter(|(node, _)| **node != self.name);
        // An attempt to reach one that is cut off takes long, and who answers first may know as little as this node.
        let (broken, mut reached): (Vec<_>, Vec<_>) =
            others.partition(|(node, _)| self.peers.is_broken(node));
        reached.shuffle(&mut *self.rng.lock());
        let members = reached.into_iter().chain(broken);
        let mut addresses = self.awaits();
        addresses.extend(members.map(|(node, member)| self.relocations.address_of(node, member)));
        addresses
    }

    /// The first answer of another member that is good enough.
    async fn ask_around(&self, suffices: impl Fn(&About) -> bool) -> Option<About> {
        for address in self.addresses_of_others() {
            if let Some(about) = self.about_at(&address).await.filter(&suffices) {
                return Some(about);
            }
        }
        None
    }

    /// Whether a member says that this node, which knows `map`, is none any more. One that was removed while it was cut off is
    /// told nothing: nobody counts on it. Else takes the map from who has a newer one: the way from the claimant may be cut.
    pub async fn is_forgotten(&self, map: &ClusterMap) -> bool {
        let number = self.consensus().number();
        let standing = self.standing().now().clone();
        if standing.number != number {
            // It is just about to begin another membership, of which the old number is none.
            return false;
        }
        let known = match map.cluster() == standing.cluster {
            true => map.epoch(),
            false => standing.since,
        };
        let knows_as_much =
            |about: &About| about.map.cluster() == standing.cluster && about.map.epoch() >= known;
        let Some(about) = self.ask_around(knows_as_much).await else {
            return false;
        };
        if about.lists(&self.name, number) {
            // Whether it can follow a recovery is not decided here.
            if about.era == standing.era {
                self.learn_by_hearsay(about.map);
            }
            return false;
        }
        !about.voters.contains(&number)
    }

    /// Takes a map that did not come with the log, and keeps it on disk: by its log alone a node that starts again might serve what it
    /// has given away.
    pub(crate) fn learn_by_hearsay(&self, map: Arc<ClusterMap>) {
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
        // A node whose disk is full has no other way to follow the cluster.
        if let Err(error) = kept {
            tracing::error!(%error, "the newest cluster map cannot be kept");
        }
        self.consensus().note_committed(&map);
        self.learn(map);
    }

    /// Compares how many replicas each service has here and on the first member that answers, if one does.
    ///
    /// # Errors
    /// When they differ.
    pub async fn check_replicas(&self) -> Result<(), ClusterError> {
        if let Some(about) = self.ask_around(|_| true).await {
            self.compare_replicas(&about)?;
        }
        Ok(())
    }

    /// Refuses to come back at another address while this member still runs at the old one: both would serve its partitions and cast
    /// its vote.
    pub(crate) async fn check_is_no_copy(&self) -> Result<(), ClusterError> {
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
