//! Collects the results of comparing a rollout's two guest versions, for each command.

use std::collections::BTreeMap;

use vnode_ring::rollout::shadow::Compared;
use vnode_ring::service::Guarding;
use vnode_ring::{Rollout, View};

use crate::RolloutManager;

impl RolloutManager {
    /// The comparison results from all live nodes, by command. In these results, the `running`
    /// fields refer to the new version.
    pub async fn differences(
        &self,
        view: &View,
        service: &str,
        rollout: &Rollout,
    ) -> BTreeMap<String, Compared> {
        if view.map().guarding(service) == Guarding::Off {
            return self.compared(view, service, rollout).await;
        }
        let (findings, _) = self.findings(view, service, rollout.id).await;
        findings.commands
    }
}
