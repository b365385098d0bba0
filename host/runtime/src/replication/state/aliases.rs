//! Applies the decisions of [`keepers`](super::keepers) about which replicas are aliases (replicas
//! whose rows are stored by another replica on the same node). Updates the node's replica record
//! and each service's list of incomplete replicas.

use vnode::service::Service;
use vnode_replica::{AliasState, ReplicaId};
use vnode_ring::PartitionId;

use super::keepers::Replicas;
use super::{ReplicaState, State};

impl ReplicaState {
    /// Returns the complete replicas of a service that are redundant, because another replica on
    /// this node stores the same rows. Each is paired with the partition of that other replica.
    pub fn redundant(&self, service: &Service) -> Vec<(ReplicaId, PartitionId)> {
        let state = self.lock();
        let replicas = state.replicas(service.storage_name(), service.n());
        replicas.map(Replicas::redundant).unwrap_or_default()
    }

    /// Turns the `merged` replicas into aliases, which store no rows because another replica on
    /// this node has them. Skips replicas that are no longer redundant, and does nothing if the
    /// loss generation is no longer `era`. The caller must have copied all their rows to those
    /// other replicas during that generation.
    pub fn retire(&self, era: u64, service: &Service, merged: &[(ReplicaId, PartitionId)]) {
        self.change(|state| {
            let (name, size) = (service.storage_name(), state.view.ring().size());
            let replicas = state
                .replicas(name, service.n())
                .filter(|_| state.era == era);
            let redundant = replicas.map(Replicas::redundant).unwrap_or_default();
            for (replica, _) in redundant.iter().filter(|one| merged.contains(one)) {
                state.record.complete.remove(name, size, *replica);
            }
        });
    }

    /// Whether the rows that this node stored before it joined the cluster may still be missing
    /// from the other replicas.
    pub fn has_rows_to_spread(&self) -> bool {
        self.lock().record.has_joined
    }

    /// Records that the rows which this node had before it joined are now on all their replicas.
    /// Does nothing if the state's `era` counter has changed, as it does when the node joins
    /// another cluster.
    pub fn finish_join(&self, era: u64) {
        self.change(|state| state.record.has_joined &= state.era != era);
    }

    /// Whether any alias (a replica that stores no rows) must still be filled with rows before a
    /// handoff or resize can proceed.
    pub fn has_filling_aliases(&self) -> bool {
        let state = self.lock();
        let mut services = state.services.iter();
        services.any(|service| service.gaps.has_aliases(AliasState::Filling))
    }
}

impl State {
    /// This node's replicas of a service, or `None` if every replica must store its own copy of the
    /// rows.
    fn replicas<'a>(&'a self, service: &'a str, n: u16) -> Option<Replicas<'a>> {
        self.may_alias.then_some(Replicas {
            view: &self.view,
            complete: &self.record.complete,
            service,
            n,
        })
    }

    /// Updates each service's lists of incomplete replicas and aliases.
    pub(super) fn publish_gaps(&mut self) {
        for service in &self.services {
            let (name, n) = (service.storage_name(), service.n());
            let n = if service.is_strong() { 0 } else { n };
            let aliases = self
                .replicas(name, n)
                .map(|all| all.aliases(&[&self.saved.complete, &self.saving]));
            let aliases = aliases.unwrap_or_default();
            let gaps = self.record.complete.gaps(&self.view, name, n);
            let gaps = gaps.filter(|gap| !aliases.contains_key(gap)).collect();
            if service.gaps.replace(gaps, aliases) {
                // Increment the loss generation, to invalidate any refill in progress. Such a
                // refill lacks the writes that the replica skipped while it was an alias, so it
                // must not mark the replica as complete.
                self.era = self.era.wrapping_add(1);
            }
        }
    }

    /// For a service without rows, turns this node's duplicate replicas of each range into aliases,
    /// which store no rows of their own.
    pub(super) fn alias_empty_replicas(&mut self, service: &str, n: u16) {
        let redundant = self.replicas(service, n).map(Replicas::redundant);
        for (replica, _) in redundant.unwrap_or_default() {
            self.record
                .complete
                .remove(service, self.view.ring().size(), replica);
        }
    }
}
