//! The health check of a guarded rollout, in which both guest versions run every command.
//!
//! It collects the comparison results from all nodes, and rolls back if a threshold is exceeded.
//! Once enough commands have been compared, it lifts the guard so that only the new version runs.

use vnode_cluster::failpoint;
use vnode_ring::rollout::gate::{Sample, Verdict, judge};
use vnode_ring::rollout::guard::{Findings, Tolerance};
use vnode_ring::rollout::shadow::{Tally, slower};
use vnode_ring::service::ServiceEvent;
use vnode_ring::{MapEvent, NodeName, Rollout, View};
use vnode_runtime::join_all;
use vnode_runtime::peer::rpc::{self, Rpc};

use crate::RolloutManager;
use crate::driver::Gate;

impl RolloutManager {
    /// The results of comparing the two versions of a guarded rollout on this node.
    pub fn findings_here(&self, service: &str, rollout: u64) -> Findings {
        let service = self.runtime.registry.service(service);
        let guard = service.and_then(|service| service.guard(rollout));
        guard.map(|guard| guard.findings()).unwrap_or_default()
    }

    /// Collects the comparison results of a guarded rollout from all nodes that are up. Also
    /// returns whether all of those nodes responded.
    pub(crate) async fn findings(
        &self,
        view: &View,
        service: &str,
        rollout: u64,
    ) -> (Findings, bool) {
        let up = view.nodes().iter().filter(|node| view.is_up(node));
        let calls = up.map(|node| self.findings_of(view, node, service, rollout));
        let answers = join_all(calls.collect()).await;
        let complete = answers.iter().all(Option::is_some);
        let all = answers
            .into_iter()
            .flatten()
            .fold(Findings::default(), Findings::and);
        (all, complete)
    }

    async fn findings_of(
        &self,
        view: &View,
        node: &NodeName,
        service: &str,
        rollout: u64,
    ) -> Option<Findings> {
        if node == view.me() {
            return Some(self.findings_here(service, rollout));
        }
        let request = Rpc::Findings(service.to_owned(), rollout);
        rpc::call_optional(&self.runtime, node, &request)
            .await
            .ok()?
    }

    fn breach(&self, findings: &Findings) -> Option<String> {
        let limits = &self.runtime.limits;
        let tolerance = Tolerance {
            traps_per_mille: limits.gate.traps_per_mille,
            divergence_per_mille: limits.divergence_per_mille,
        };
        let divergence = findings.breach(tolerance);
        divergence.or_else(|| slower(&findings.commands, limits.time_percent))
    }

    /// Evaluates a stage of a guarded rollout, in which each switched vnode runs both guest
    /// versions. Only the command counts and memory use in `samples` are considered, because such a
    /// vnode's errors and latencies cannot be attributed to the new version.
    pub(crate) async fn judge_guarded(
        &self,
        view: &View,
        service: &str,
        rollout: &Rollout,
        samples: [&Sample; 2],
    ) -> (Tally, Verdict) {
        let (findings, _) = self.findings(view, service, rollout.id).await;
        let [new, old] = samples.map(|sample| Sample {
            commands: sample.commands,
            memory_percent: sample.memory_percent,
            ..Sample::default()
        });
        let verdict = match self.breach(&findings) {
            Some(why) => Verdict::Breach(why),
            None => judge(&new, &old, &self.runtime.limits.gate),
        };
        (findings.total(), verdict)
    }

    /// Monitors a rollout that has switched every partition to the new version, but still runs both
    /// versions to compare them.
    pub(crate) async fn watch_guard(&self, view: &View, service: &str, rollout: &Rollout) {
        let (findings, complete) = self.findings(view, service, rollout.id).await;
        let gate = |state: &str, text: String| Gate {
            rollout: rollout.id,
            state: state.into(),
            text,
            compared: findings.total(),
            ..Gate::default()
        };
        if let Some(why) = self.breach(&findings) {
            return self.roll_back(service, rollout, gate("breach", why)).await;
        }
        let guard = self
            .runtime
            .registry
            .service(service)
            .and_then(|one| one.guard(rollout.id));
        let Some(guard) = guard.filter(|_| complete) else {
            let waiting = gate("guarding", "waiting for results from all nodes".into());
            self.gates().insert(service.to_owned(), waiting);
            return;
        };
        let commands_min = self.runtime.limits.gate.commands_min;
        let unchecked = Vec::from_iter(findings.nondeterministic.iter().cloned()).join(", ");
        let unchecked = match unchecked.is_empty() {
            true => unchecked,
            false => {
                format!(
                    "; commands not compared because the old version is nondeterministic: \
                    {unchecked}"
                )
            }
        };
        if let Some(shortfall) = findings.shortfall(commands_min, guard.compared_writes()) {
            let guarding = gate("guarding", shortfall + &unchecked);
            self.gates().insert(service.to_owned(), guarding);
            return;
        }
        failpoint("guard-lifts");
        let lifted = ServiceEvent::GuardLifted(service.to_owned(), rollout.id);
        if let Ok(epoch) = self
            .runtime
            .cluster
            .propose(MapEvent::Service(Box::new(lifted)))
            .await
        {
            let (version, compared) = (&rollout.to.version, findings.total().compared);
            let text =
                format!("{service} {version}: guard lifted after {compared} commands{unchecked}");
            self.runtime
                .cluster
                .feed()
                .add("rollout", None, epoch, text);
        }
    }
}
