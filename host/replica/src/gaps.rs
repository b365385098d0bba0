//! Tracks which of a service's replicas on this node lack rows. Executor threads check this table
//! when they run commands.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;
use vnode_ring::{PartitionId, RingSize};

use crate::ReplicaId;

/// A replica that lacks rows and is served by a complete *backing replica* on the same node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Alias {
    /// The partition of the replica that stores the rows in place of the alias. It precedes the
    /// alias in the preference list.
    pub keeper: PartitionId,
    /// Whether this replica stores writes itself or leaves them to its backing replica, and why.
    pub state: AliasState,
}

/// How an [`Alias`] handles writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AliasState {
    /// The alias stores nothing; writes go only to its backing replica on the same node.
    Idle,
    /// The alias stores writes itself instead of relying on another replica on this node, because a
    /// handoff or a resize needs it to have all rows.
    Filling,
    /// The replica is becoming an alias, which stores no rows. It still stores writes for now,
    /// because the record on this node's disk still lists it as a complete replica.
    Retiring,
}

/// The replicas on this node that may lack rows: incomplete replicas, and aliases (which use the
/// rows of another local replica). They are derived from the node's replica record. If there are
/// none, a lookup costs only an atomic load.
#[derive(Default)]
pub struct Gaps {
    any_incomplete: AtomicBool,
    any_alias: AtomicBool,
    tables: RwLock<Tables>,
}

#[derive(Default)]
struct Tables {
    incomplete: BTreeSet<ReplicaId>,
    aliases: BTreeMap<ReplicaId, Alias>,
    /// For each range, the number of replicas that store no rows (idle aliases) and rely on the
    /// range's first replica to store them.
    idle_of_first: BTreeMap<PartitionId, u8>,
}

impl Gaps {
    /// Whether this node's replica of `range` on `partition` may lack rows, because it is
    /// incomplete or an alias.
    pub fn contains(&self, partition: PartitionId, range: PartitionId) -> bool {
        let may_be_alias = partition != range && self.any_alias.load(Ordering::Acquire);
        (may_be_alias || !self.is_empty()) && {
            let (tables, replica) = (self.tables.read(), ReplicaId { partition, range });
            tables.incomplete.contains(&replica) || tables.aliases.contains_key(&replica)
        }
    }

    /// Whether every replica is complete or an alias.
    pub fn is_empty(&self) -> bool {
        !self.any_incomplete.load(Ordering::Acquire)
    }

    /// The replicas that may lack rows, excluding aliases.
    pub fn all(&self) -> BTreeSet<ReplicaId> {
        self.tables.read().incomplete.clone()
    }

    /// Returns the alias entry if the replica of `range` on `partition` is an alias.
    pub fn alias(&self, partition: PartitionId, range: PartitionId) -> Option<Alias> {
        if partition == range || !self.any_alias.load(Ordering::Acquire) {
            return None;
        }
        let tables = self.tables.read();
        tables.aliases.get(&ReplicaId { partition, range }).copied()
    }

    /// Whether the replica of `range` on `partition` is an idle alias: it stores nothing, because
    /// another replica on the same node has the rows.
    pub fn is_idle(&self, partition: PartitionId, range: PartitionId) -> bool {
        let alias = self.alias(partition, range);
        alias.is_some_and(|alias| alias.state == AliasState::Idle)
    }

    /// Returns the aliases that are in `state`, each with the partition of the replica that stores
    /// its rows.
    pub fn aliases(&self, state: AliasState) -> Vec<(ReplicaId, PartitionId)> {
        let tables = self.tables.read();
        let aliases = tables.aliases.iter().filter(|(_, one)| one.state == state);
        aliases.map(|(id, alias)| (*id, alias.keeper)).collect()
    }

    /// Whether any alias (a replica whose rows another replica on this node stores) is in `state`.
    pub fn has_aliases(&self, state: AliasState) -> bool {
        let tables = self.tables.read();
        tables.aliases.values().any(|alias| alias.state == state)
    }

    /// A bit mask of the ranges whose rows `partition` does not store, because another replica on
    /// the same node has them. Bit `i` stands for the range that is `i` places before `partition`
    /// on the ring.
    pub fn idle_positions(&self, size: RingSize, partition: PartitionId) -> u8 {
        let is_idle = |at: &u16| self.is_idle(partition, size.before(partition, *at));
        (1..8).filter(is_idle).fold(0, |bits, at| bits | 1 << at)
    }

    /// The number of replicas of `range` that store no rows, because they use the rows of the
    /// range's first replica.
    pub fn idle_aliases_of_first(&self, range: PartitionId) -> u8 {
        if !self.any_alias.load(Ordering::Acquire) {
            return 0;
        }
        let tables = self.tables.read();
        tables.idle_of_first.get(&range).copied().unwrap_or(0)
    }

    /// Replaces the lists of incomplete replicas and of aliases, after the node's replica record
    /// has changed. Returns whether any alias that stored nothing must start storing writes. Such
    /// an alias has missed the earlier writes.
    pub fn replace(
        &self,
        incomplete: BTreeSet<ReplicaId>,
        aliases: BTreeMap<ReplicaId, Alias>,
    ) -> bool {
        let is_idle = |alias: &Alias| alias.state == AliasState::Idle;
        let mut idle_of_first = BTreeMap::new();
        for (replica, alias) in &aliases {
            if is_idle(alias) && alias.keeper == replica.range {
                *idle_of_first.entry(replica.range).or_default() += 1;
            }
        }
        let mut tables = self.tables.write();
        let mut was_idle = tables.aliases.iter().filter(|(_, alias)| is_idle(alias));
        let has_woken = was_idle.any(|(replica, _)| !aliases.get(replica).is_some_and(is_idle));
        self.any_incomplete
            .store(!incomplete.is_empty(), Ordering::Release);
        self.any_alias.store(!aliases.is_empty(), Ordering::Release);
        *tables = Tables {
            incomplete,
            aliases,
            idle_of_first,
        };
        has_woken
    }
}
