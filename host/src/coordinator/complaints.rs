//! What is wrong with other nodes, in their own words: whoever has something tells all the others each second for as long as it lasts.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, MissedTickBehavior};
use vnode_ring::{Holder, NodeName, PartitionId, View};

use super::asks::Ask;
use super::problems::Problem;
use super::{Coordinator, join_all};

/// How often a node says what is wrong with it.
const EVERY: Duration = Duration::from_secs(1);
/// What was said longer ago is over, or the node is gone and others see that.
const FRESH: Duration = Duration::from_secs(4);

/// What is wrong with a node, and what helps.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Complaint {
    node: NodeName,
    /// Its disk takes nothing.
    read_only: bool,
    problems: Vec<(String, String)>,
}

/// What other nodes have said, and when.
pub(super) type Heard = BTreeMap<NodeName, (Instant, Complaint)>;

/// Tells the other members for as long as the node runs.
pub async fn tell(coordinator: Arc<Coordinator>) {
    let mut ticks = tokio::time::interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut replicas = coordinator.replica_state.changes();
    let mut had_problems = false;
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            // The end of a refill shows everywhere as soon as the cluster is settled.
            _ = replicas.changed(), if had_problems => {}
        }
        let view = coordinator.view();
        let problems = coordinator.ailments(&view).into_iter();
        let problems: Vec<_> = problems.map(|one| (one.text, one.hint)).collect();
        if !std::mem::replace(&mut had_problems, !problems.is_empty()) && problems.is_empty() {
            continue;
        }
        let ask = Ask::Hear(Complaint {
            node: view.me().clone(),
            read_only: coordinator.is_read_only(),
            problems,
        });
        let others = view.nodes().iter();
        let others = others.filter(|node| *node != view.me() && view.is_seen(node));
        // Whoever does not hear it now does so in a second.
        let told = others.map(|node| coordinator.ask_for::<()>(node, &ask));
        join_all(told.collect()).await;
    }
}

impl Coordinator {
    fn heard(&self) -> MutexGuard<'_, Heard> {
        let heard = self.complaints.lock();
        heard.unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps what another node says is wrong with it.
    pub(super) fn hear_complaint(&self, complaint: Complaint) {
        self.heard()
            .insert(complaint.node.clone(), (Instant::now(), complaint));
    }

    /// The vnode that knows of every acknowledged write to a range: the one that runs the commands. A replica whose disk is full does not take
    /// in what the others have.
    pub(super) fn leader(&self, view: &View, range: PartitionId, n: u16) -> Option<Holder> {
        let mut primaries = view.holders(range, n).iter().filter(|one| one.is_primary());
        let takes = primaries.find(|holder| !self.is_full(view, holder));
        takes.copied().or_else(|| view.coordinator(range, n))
    }

    fn is_full(&self, view: &View, holder: &Holder) -> bool {
        if view.is_here(holder) {
            return self.is_read_only();
        }
        let heard = self.heard();
        let node = view.nodes().get(usize::from(holder.node));
        let said = node.and_then(|node| heard.get(node));
        said.is_some_and(|(at, said)| said.read_only && at.elapsed() < FRESH)
    }

    /// What other members have lately said is wrong with them.
    pub(super) fn complaints(&self) -> Vec<Problem> {
        let view = self.view();
        let mut heard = self.heard();
        heard.retain(|node, (at, _)| at.elapsed() < FRESH && view.nodes().contains(node));
        let all = heard.iter().flat_map(|(node, (_, said))| {
            let problems = said.problems.iter();
            problems.map(move |(text, hint)| {
                let text = format!("{node}: {text}");
                Problem::new("member_degraded", text, hint.as_str()).about(node.as_str())
            })
        });
        all.collect()
    }
}
