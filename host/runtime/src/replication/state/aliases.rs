//! Applies the decisions of [`keepers`](super::keepers) about which replicas are aliases. Updates
//! the node's replica record and each service's list of incomplete replicas.

use vnode::service::Service;
use vnode_replica::{AliasState, ReplicaId};
use vnode_ring::PartitionId;

use super::keepers::Replicas;
use super::{ReplicaState, State};

impl ReplicaState {
    /// The complete replicas of a service that may become aliases, each with its backing replica.
    pub fn redundant(&self, service: &Service) -> Vec<(ReplicaId, PartitionId)> {
        let state = self.lock();
        let replicas = state.replicas(service.storage_name(), service.n());
        replicas.map(Replicas::redundant).unwrap_or_default()
    }

    /// Turns the `merged` replicas into aliases, if they are still redundant and the recovery epoch
    /// is still `era`. The caller must have copied all their rows to their backing replicas during
    /// that epoch.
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

    /// Whether the rows that this node had before it joined the cluster may still have to be copied
    /// to their other replicas.
    pub fn has_rows_to_spread(&self) -> bool {
        self.lock().record.has_joined
    }

    /// Records that the rows which this node had before it joined are now on all their replicas.
    /// Does nothing if the node has joined a cluster again since the recovery epoch `era`.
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
    /// This node's replicas of a service, or `None` if aliases are not allowed.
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
                // Start a new recovery epoch. A refill that began earlier would lack the writes
                // that the alias has missed, so it must not mark the replica as complete.
                self.era = self.era.wrapping_add(1);
            }
        }
    }

    /// Turns the redundant replicas of an empty service into aliases.
    pub(super) fn alias_empty_replicas(&mut self, service: &str, n: u16) {
        let redundant = self.replicas(service, n).map(Replicas::redundant);
        for (replica, _) in redundant.unwrap_or_default() {
            self.record
                .complete
                .remove(service, self.view.ring().size(), replica);
        }
    }
}
