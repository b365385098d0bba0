//! How far this node has applied the cluster map to its services.

use std::collections::BTreeMap;

use vnode_ring::ClusterMap;
use vnode_ring::service::Entry;

/// This node's progress in applying the cluster map to one service.
#[derive(Default)]
struct ServiceProgress {
    /// The newest epoch that is fully applied.
    epoch: u64,
    /// Why a newer epoch is not applied yet.
    obstacle: Option<String>,
}

/// This node's progress in applying the cluster map to all services.
#[derive(Default)]
pub(crate) struct Progress {
    services: BTreeMap<String, ServiceProgress>,
    /// The newest cluster map epoch for which this node has deleted the rows of all purged
    /// services.
    pub(crate) purged_at: u64,
}

impl Progress {
    /// Checks that `epoch` is applied to a service. `map` is the current map.
    pub(crate) fn has_applied(
        &self,
        map: &ClusterMap,
        service: &str,
        epoch: u64,
    ) -> Result<(), String> {
        if map.epoch() < epoch {
            return Err("the node has not yet received the updated cluster map".into());
        }
        if !map.services().get(service).is_some_and(Entry::is_hosted) {
            let deleting = || "the node is still deleting the purged service's rows".into();
            return (self.purged_at >= epoch).then_some(()).ok_or_else(deleting);
        }
        match self.services.get(service) {
            Some(progress) if progress.epoch >= epoch => Ok(()),
            Some(ServiceProgress {
                obstacle: Some(why),
                ..
            }) => Err(why.clone()),
            _ => Err("the node is starting the service".into()),
        }
    }

    pub(crate) fn obstacle(&self, service: &str) -> Option<String> {
        self.services.get(service)?.obstacle.clone()
    }

    /// Records whether the cluster map of `epoch` was applied to a service, and the reason if it
    /// was not.
    pub(crate) fn note(&mut self, service: &str, epoch: u64, outcome: Result<(), String>) {
        let progress = self.services.entry(service.to_owned()).or_default();
        if outcome.is_ok() {
            progress.epoch = epoch;
        }
        progress.obstacle = outcome.err();
    }
}
