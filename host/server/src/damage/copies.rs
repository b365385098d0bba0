//! Asks the other members which ranges they have whole copies of, and answers that question.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use vnode::service::Service;
use vnode::strong::coordination::Identity;
use vnode_cluster::Cluster;
use vnode_ring::{NodeName, PartitionId, View};
use vnode_runtime::Runtime;
use vnode_runtime::peer::rpc::extension::Extension;
use vnode_runtime::peer::rpc::from_bytes;
use vnode_runtime::scheduler::vnodes::with_vnode;
use vnode_store::damage::Damage;

use super::verdict::{Confirmed, Outcome, Ranges, Verdict};
use crate::health::{HealthReport, readiness};

/// The pause before a damaged node asks again.
pub(super) const ASK_EVERY: Duration = Duration::from_millis(500);

/// A member's answer to [`Extension::WholeCopies`]. The order of the fields is wire format.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Copies {
    whole: Ranges,
    is_ready: bool,
    /// Whether the member is about to restart for a repair of its own.
    will_restart: bool,
    /// See [`Confirmed::is_restored`].
    is_restored: bool,
}

/// What the other members have said about a repair.
pub(super) struct Survey {
    pub(super) verdict: Verdict,
    /// Whether another member restarts for a repair first. The lower name goes first.
    pub(super) must_yield: bool,
    pub(super) are_all_ready: bool,
    /// Whether the members that are ready form a majority without this node.
    pub(super) can_spare: bool,
}

/// Asks the other members whether they can replace the damaged rows of the node of `view`.
pub(super) async fn survey(cluster: &Cluster, view: &View, damage: &Damage) -> Survey {
    let answers = cluster.ask_members(&Extension::WholeCopies.encode()).await;
    let (mut map, mut members) = (view.map(), Vec::<(&NodeName, Copies)>::new());
    for (node, theirs, answer) in &answers {
        map = std::cmp::max_by_key(map, theirs, |map| map.epoch());
        // An older release answers with an error.
        if let Ok(Ok(copies)) = from_bytes::<Result<Copies, String>>(answer) {
            members.push((node, copies));
        }
    }
    let whole = Vec::from_iter(members.iter().map(|(node, copies)| Confirmed {
        node,
        ranges: &copies.whole,
        is_restored: copies.is_restored,
    }));
    let ready = members.iter().filter(|(_, copies)| copies.is_ready).count();
    Survey {
        verdict: Verdict::new(damage, (map, view.me()), &whole),
        must_yield: (members.iter())
            .any(|(node, copies)| copies.will_restart && (*node < view.me() || !copies.is_ready)),
        are_all_ready: ready + 1 >= map.members().len(),
        can_spare: ready > map.members().len() / 2,
    }
}

/// Asks until the verdict is not to wait, or `keeps_waiting` returns false.
pub(crate) async fn await_verdict(
    (cluster, view): (&Cluster, &View),
    damage: &Damage,
    mut keeps_waiting: impl FnMut(&Verdict) -> bool,
) -> Verdict {
    loop {
        let verdict = survey(cluster, view, damage).await.verdict;
        if verdict.outcome != Outcome::Wait || !keeps_waiting(&verdict) {
            return verdict;
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

/// This node's answer.
pub(crate) async fn here(health: &HealthReport) -> Copies {
    let (runtime, view) = (&health.runtime, health.runtime.view());
    let (damage, is_suspect, will_restart) = {
        let state = health.damage.state.lock();
        let damage = state.damage.as_ref().map(|(damage, _)| damage.clone());
        (damage, state.is_suspect, state.will_restart())
    };
    let mut copies = Copies {
        whole: Ranges::new(),
        is_ready: readiness::is_ready(runtime),
        will_restart,
        is_restored: runtime.cluster.rows_are_restored(),
    };
    if is_suspect || runtime.replica_state.is_quarantined() {
        return copies;
    }
    for service in runtime.services() {
        let name = service.storage_name();
        let whole = copies.whole.entry(name.to_owned()).or_default();
        for partition in view.ring().size().partitions() {
            if !damage
                .as_ref()
                .is_some_and(|damage| damage.affects(name, partition.id()))
            {
                whole.extend(whole_ranges(runtime, &view, service, partition).await);
            }
        }
    }
    copies
}

/// The ranges that a local vnode has whole. A strong copy needs only a position here: the node that
/// asks checks the in-sync set, in the newest map that it can get.
async fn whole_ranges(
    runtime: &Runtime,
    view: &View,
    service: &Service,
    partition: PartitionId,
) -> Vec<PartitionId> {
    if service.is_strong() {
        let cell = runtime.scheduler.cell(service.index.into(), partition);
        let cluster = Identity::cluster_of(view.map());
        let position = with_vnode(runtime, cell, |vnode| vnode.position(cluster)).await;
        return Vec::from_iter(matches!(position, Ok(Ok(Some(_)))).then_some(partition));
    }
    let ranges = (0..service.n()).map(|steps| view.ring().size().before(partition, steps));
    let is_complete = |range: &PartitionId| !service.gaps.contains(partition, *range);
    ranges
        .filter(|range| view.owns(partition) && is_complete(range))
        .collect()
}

#[cfg(test)]
mod tests {
    use vnode_api::scrub::{NodeScrub, ScrubState};
    use vnode_runtime::peer::rpc::to_bytes;

    use super::*;

    #[test]
    fn answers_about_damage_have_a_stable_encoding() {
        let copies = Copies {
            whole: [("kv".into(), [PartitionId::from_id(7)].into())].into(),
            is_ready: true,
            will_restart: false,
            is_restored: true,
        };
        assert_eq!(to_bytes(&copies), b"\x01\x02kv\x01\x07\x01\x00\x01");
        let scrub = NodeScrub {
            node: "n".into(),
            state: ScrubState::Clean,
            verified_bytes: 9,
            findings: vec!["x".into()],
        };
        assert_eq!(to_bytes(&scrub), b"\x01n\x05clean\x09\x01\x01x");
    }
}
