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
    /// The partition of the backing replica. It comes earlier in the preference list.
    pub keeper: PartitionId,
    /// Whether the alias stores writes, and why.
    pub state: AliasState,
}

/// How an [`Alias`] handles writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AliasState {
    /// The alias stores nothing; writes go only to its backing replica on the same node.
    Idle,
    /// The alias stores writes, because a handoff or a resize needs it to become complete.
    Filling,
    /// The alias still stores writes, because the node's on-disk replica record still lists it as
    /// complete.
    Retiring,
}

/// The replicas on this node that are incomplete or are aliases, derived from the node's replica
/// record. If there are none, a lookup costs only an atomic load.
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
    /// For each range, the number of idle aliases (replicas that store no rows) whose backing
    /// replica is the range's first replica.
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

    /// The incomplete replicas, without the aliases.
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

    /// Whether the replica of `range` on `partition` is an idle alias.
    pub fn is_idle(&self, partition: PartitionId, range: PartitionId) -> bool {
        let alias = self.alias(partition, range);
        alias.is_some_and(|alias| alias.state == AliasState::Idle)
    }

    /// The aliases in one state, each with the partition of its backing replica.
    pub fn aliases(&self, state: AliasState) -> Vec<(ReplicaId, PartitionId)> {
        let tables = self.tables.read();
        let aliases = tables.aliases.iter().filter(|(_, one)| one.state == state);
        aliases.map(|(id, alias)| (*id, alias.keeper)).collect()
    }

    /// Whether any alias is in this state.
    pub fn has_aliases(&self, state: AliasState) -> bool {
        let tables = self.tables.read();
        tables.aliases.values().any(|alias| alias.state == state)
    }

    /// A bit mask of the ranges for which `partition` is an idle alias. Bit `i` stands for the
    /// range that is `i` places before `partition` on the ring.
    pub fn idle_positions(&self, size: RingSize, partition: PartitionId) -> u8 {
        let is_idle = |at: &u16| self.is_idle(partition, size.before(partition, *at));
        (1..8).filter(is_idle).fold(0, |bits, at| bits | 1 << at)
    }

    /// The number of idle aliases that are backed by the first replica of `range`.
    pub fn idle_aliases_of_first(&self, range: PartitionId) -> u8 {
        if !self.any_alias.load(Ordering::Acquire) {
            return 0;
        }
        let tables = self.tables.read();
        tables.idle_of_first.get(&range).copied().unwrap_or(0)
    }

    /// Replaces all entries after the node's replica record has changed. Returns whether any alias
    /// stopped being idle. Such an alias has missed earlier writes, and stores writes from now on.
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
