//! Decides which of a node's replicas do not need to store their own rows. No I/O.
//!
//! Where a node owns several replicas of a range, the first complete one is the *backing replica*
//! (`keeper` in the code) of those after it. See `docs/internals/replication.md`.

use std::collections::BTreeMap;

use vnode_replica::{Alias, AliasState, ReplicaId, position};
use vnode_ring::{PartitionId, View};

use super::completeness::Completeness;

/// One service's replicas on the local node.
#[derive(Clone, Copy)]
pub(super) struct Replicas<'a> {
    pub(super) view: &'a View,
    pub(super) complete: &'a Completeness,
    pub(super) service: &'a str,
    pub(super) n: u16,
}

impl Replicas<'_> {
    /// Returns the replicas that are aliases: they are incomplete, and another replica on this node
    /// stores their rows. `saved` lists the versions of the record of complete replicas that may
    /// currently be on disk.
    pub(super) fn aliases(self, saved: &[&Completeness]) -> BTreeMap<ReplicaId, Alias> {
        let lacking = self
            .kept()
            .filter(|(replica, _)| !self.is_in(self.complete, *replica));
        let alias = |(replica, keeper)| {
            let is_saved = saved.iter().any(|record| self.is_in(record, replica));
            let state = match (self.needs_rows(replica), is_saved) {
                (true, _) => AliasState::Filling,
                (false, true) => AliasState::Retiring,
                (false, false) => AliasState::Idle,
            };
            (replica, Alias { keeper, state })
        };
        lacking.map(alias).collect()
    }

    /// The complete replicas that need not store their own rows, because another replica on this
    /// node has the same rows. Each is paired with that other replica's partition.
    pub(super) fn redundant(self) -> Vec<(ReplicaId, PartitionId)> {
        let is_redundant =
            |replica| self.is_in(self.complete, replica) && !self.needs_rows(replica);
        self.kept()
            .filter(|(replica, _)| is_redundant(*replica))
            .collect()
    }

    /// Lists the replicas whose rows an earlier replica on this node (the backing replica) already
    /// stores. Each is paired with the backing replica's partition.
    fn kept(self) -> impl Iterator<Item = (ReplicaId, PartitionId)> {
        let size = self.view.ring().size();
        let owned = self.view.ring().partitions_of(self.view.me());
        let replicas = owned.flat_map(move |partition| {
            (1..self.n).map(move |position| ReplicaId {
                partition,
                range: size.before(partition, position),
            })
        });
        replicas.filter_map(move |replica| {
            let keeper = self
                .earlier(replica)
                .find(|one| self.is_in(self.complete, *one))?;
            Some((replica, keeper.partition))
        })
    }

    /// Whether a replica must store its own rows instead of sharing those of another replica on
    /// this node. It must during a resize, if it is about to move, or if all replicas that it could
    /// share with are about to move.
    fn needs_rows(self, replica: ReplicaId) -> bool {
        let map = self.view.map();
        let moves = |one: ReplicaId| map.transfers().contains_key(&one.partition);
        map.resize().is_some() || moves(replica) || self.earlier(replica).all(moves)
    }

    /// This node's replicas of the same range that precede `replica` in the preference list.
    fn earlier(self, replica: ReplicaId) -> impl Iterator<Item = ReplicaId> {
        let (size, range) = (self.view.ring().size(), replica.range);
        (0..position(size, replica.partition, range))
            .map(move |steps| size.after(range, steps))
            .filter(move |partition| self.view.owns(*partition))
            .map(move |partition| ReplicaId { partition, range })
    }

    fn is_in(self, record: &Completeness, replica: ReplicaId) -> bool {
        let at = position(self.view.ring().size(), replica.partition, replica.range);
        record.of(self.service, replica.partition).contains(at)
    }
}
