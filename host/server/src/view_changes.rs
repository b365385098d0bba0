//! Applies the control plane's decisions to the vnodes of this node.
//!
//! `publish` is synchronous and ordered: it opens the partitions that this node gains, publishes
//! the view, and then closes the partitions that it loses.

use std::sync::Arc;
use std::time::Duration;

use vnode_cluster::Vnodes;
use vnode_cluster::join::{JoinCredentials, NotAdmitted};
use vnode_handoff::transfers::Phase;
use vnode_handoff::{partition_sizes, transitions};
use vnode_ring::{NodeName, PartitionId, View};
use vnode_rollout::driver;
use vnode_runtime::client::login;
use vnode_runtime::replication::hints;
use vnode_runtime::replication::transfer::TransferKey;
use vnode_runtime::{registry, strong};

use crate::coordinator::Coordinator;

/// How often to check for timed-out commands on a partition that is frozen for an ownership
/// handoff.
const FROZEN_TIMEOUT_POLL: Duration = Duration::from_millis(100);

impl Vnodes for Coordinator {
    fn view(&self) -> Arc<View> {
        self.runtime.view()
    }

    fn publish(&self, view: View) {
        let mut topology = self.runtime.scheduler.topology();
        let (old, view) = (self.runtime.view(), Arc::new(view));
        login::follow_users(&self.runtime, view.map().users());
        registry::follow(&self.runtime, view.map());
        self.runtime.replica_state.follow(&view);
        strong::follow(&self.runtime, &view);
        self.handoff
            .transfers()
            .set_cluster_limits(view.map().transfer_limits());
        let versions = view.map().versions();
        for service in versions
            .keys()
            .filter(|one| old.map().late_rollback(one).is_none())
        {
            if let Some((rollout, _)) = view.map().late_rollback(service) {
                let version = &rollout.to.version;
                tracing::warn!(
                    service,
                    version,
                    "a rollout that was done has been rolled back; see `host guest show`"
                );
            }
        }
        for text in driver::news(old.map().versions(), versions) {
            let feed = self.runtime.cluster.feed();
            feed.add("rollout", None, view.map().epoch(), text);
        }
        if old.ring().size() != view.ring().size() {
            topology.retain_frozen(|_| false);
            return transitions::flip(&self.handoff, old.ring().size(), view);
        }
        let changed = view
            .ring()
            .size()
            .partitions()
            .filter(|partition| old.owns(*partition) != view.owns(*partition));
        let (gained, lost): (Vec<_>, Vec<_>) = changed.partition(|partition| view.owns(*partition));
        topology.retain_frozen(|partition| old.owns(partition) == view.owns(partition));
        for partition in gained {
            transitions::take_over(&self.handoff, partition);
        }
        if old.map().versions() != versions || old.map().services() != view.map().services() {
            registry::refresh_commands(&self.runtime, view.map());
        }
        self.runtime.router.publish(Arc::clone(&view));
        for partition in lost {
            transitions::give_up(&self.handoff, partition, view.ring().owner(partition));
        }
    }

    fn freeze(&self, partition: PartitionId) {
        self.runtime.scheduler.set_frozen(partition, true);
        // The outcome of the ownership change may stay unknown for a long time. Keep waking the
        // vnodes so that queued commands still time out on schedule.
        let runtime = Arc::clone(&self.runtime);
        if let Ok(tasks) = tokio::runtime::Handle::try_current() {
            tasks.spawn(async move {
                let scheduler = &runtime.scheduler;
                tokio::time::sleep(FROZEN_TIMEOUT_POLL).await;
                while scheduler.is_frozen(partition) {
                    scheduler
                        .cells_of(partition)
                        .for_each(|cell| scheduler.wake(cell));
                    tokio::time::sleep(FROZEN_TIMEOUT_POLL).await;
                }
            });
        }
    }

    fn thaw(&self, partition: PartitionId) {
        self.runtime.scheduler.set_frozen(partition, false);
        let (which, mut transfers) = (TransferKey::ownership(partition), self.handoff.transfers());
        let flips = transfers.all().get(&which).map(|one| one.phase) == Some(Phase::Flip);
        if flips {
            transfers.enter(which, Phase::Dual, self.runtime.clock.steady_ms());
            transfers.explain(
                which,
                "the cluster has not agreed on the ownership change; retrying",
            );
        }
    }

    async fn carried(&self) {
        self.handoff.next_carried().await;
    }

    fn holds_hints(&self) -> bool {
        !hints::due(&self.runtime).is_empty()
            || self.handoff.has_unserved_rows()
            || partition_sizes::has_strong_rows(&self.runtime)
    }

    async fn suspend_for_join(&self) -> impl Send {
        strong::control::suspend_if_alone(&self.runtime).await
    }

    fn is_carried(&self, partition: PartitionId, to: &NodeName) -> bool {
        self.handoff.is_carried(partition, to)
    }

    async fn carry_rest(&self, partition: PartitionId, to: &NodeName) -> bool {
        let scheduler = &self.runtime.scheduler;
        for number in scheduler.cells_of(partition) {
            scheduler.vnode_returned(number).await;
        }
        self.handoff.carry_rest(partition, to).await
    }

    async fn admit(
        &self,
        node: &NodeName,
        credentials: JoinCredentials,
    ) -> Result<(), NotAdmitted> {
        crate::access::admit(&self.runtime.access, node, &credentials).await
    }

    async fn answer(&self, request: Vec<u8>) -> Vec<u8> {
        crate::rpc::answer(self, &request).await
    }
}
