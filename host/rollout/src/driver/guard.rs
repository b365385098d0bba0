//! The health check of a guarded rollout, in which both guest versions run every command.
//!
//! It collects the comparison results from all nodes, and rolls back if a threshold is exceeded.
//! Once enough commands have been compared, it lifts the guard so that only the new version runs.
//! After a rollout has settled, only traps and timeouts roll it back.

use std::sync::Arc;

use vnode::guard::Guard;
use vnode_cluster::failpoint;
use vnode_ring::rollout::gate::{Sample, Verdict, judge};
use vnode_ring::rollout::guard::{Findings, Tolerance};
use vnode_ring::rollout::shadow::{Tally, slower};
use vnode_ring::service::ServiceEvent;
use vnode_ring::{MapChange, Rollout, Stage, View};

use super::settling::{SETTLED, Settling};
use super::{Driver, Gate};

impl Driver {
    fn guard(&self, service: &str, rollout: &Rollout) -> Option<Arc<Guard>> {
        self.runtime.registry.service(service)?.guard(rollout.id)
    }

    fn breach(&self, service: &str, rollout: &Rollout, findings: &Findings) -> Option<String> {
        let limits = &self.runtime.limits;
        // Tolerate nothing if the new version adds fields. When a command traps or differs, the old
        // version runs it instead, and would drop those fields.
        let is_strict = (self.guard(service, rollout)).is_some_and(|one| one.has_additions());
        let tolerated = |per_mille| if is_strict { 0 } else { per_mille };
        let tolerance = Tolerance {
            traps_per_mille: tolerated(limits.gate.traps_per_mille),
            divergence_per_mille: tolerated(limits.divergence_per_mille),
        };
        if rollout.stage == Stage::Done && self.settles(service, rollout) != Some(false) {
            return findings.failures(tolerance);
        }
        let mut findings = findings.clone();
        self.withhold_examples(service, &mut findings.commands);
        let divergence = findings.breach(tolerance);
        divergence.or_else(|| slower(&findings.commands, limits.time_percent))
    }

    /// Evaluates a stage of a guarded rollout, in which each switched vnode runs both guest
    /// versions. Only the command counts and memory use in `samples` are considered, because such a
    /// vnode's errors and latencies cannot be attributed to the new version.
    pub(super) async fn judge_guarded(
        &self,
        view: &View,
        service: &str,
        rollout: &Rollout,
        samples: [&Sample; 2],
    ) -> (Tally, Verdict) {
        let (findings, _) = self.rollouts.findings(view, service, rollout.id).await;
        let [new, old] = samples.map(|sample| Sample {
            commands: sample.commands,
            memory_percent: sample.memory_percent,
            ..Sample::default()
        });
        let verdict = match self.breach(service, rollout, &findings) {
            Some(why) => Verdict::Breach(why),
            None => judge(&new, &old, &self.runtime.limits.gate),
        };
        (findings.total(), verdict)
    }

    /// Monitors a rollout that has switched every partition to the new version, but still runs both
    /// versions to compare them.
    pub(super) async fn watch_guard(&self, view: &View, service: &str, rollout: &Rollout) {
        let (findings, complete) = self.rollouts.findings(view, service, rollout.id).await;
        let gate = |state: &str, text: String| Gate {
            rollout: rollout.id,
            state: state.into(),
            text,
            compared: findings.total(),
            ..Gate::default()
        };
        if let Some(why) = self.breach(service, rollout, &findings) {
            return self.roll_back(service, rollout, gate("breach", why)).await;
        }
        let settles = self.settles(service, rollout);
        if settles == Some(true) {
            self.announce_differences(view, service, rollout, &findings);
        }
        let (state, prefix) = match settles {
            Some(false) => ("guarding", ""),
            None => ("waiting", ""),
            Some(true) => match self.settling(view, service, rollout).await {
                Settling::Complete => (SETTLED, "the new version answers; "),
                Settling::Pending => {
                    let waiting = gate("waiting", "for all nodes to use the new version".into());
                    self.gates().insert(service.to_owned(), waiting);
                    return;
                }
                Settling::Unsupported => return self.lift(service, rollout, &findings).await,
            },
        };
        let commands_min = self.runtime.limits.gate.commands_min;
        let shortfall = match self.guard(service, rollout).filter(|_| complete) {
            Some(guard) => findings.shortfall(commands_min, guard.compared_writes()),
            None => Some("waiting for results from all nodes".into()),
        };
        let Some(shortfall) = shortfall else {
            return self.lift(service, rollout, &findings).await;
        };
        let text = format!("{prefix}{shortfall}{}", remarks(&findings));
        self.gates().insert(service.to_owned(), gate(state, text));
    }

    /// Stops running the old version.
    async fn lift(&self, service: &str, rollout: &Rollout, findings: &Findings) {
        failpoint("guard-lifts");
        let lifted = ServiceEvent::GuardLifted(service.to_owned(), rollout.id);
        let cluster = &self.runtime.cluster;
        if let Ok(epoch) = cluster.change_map(MapChange::from(lifted)).await {
            let (version, compared) = (&rollout.to.version, findings.total().compared);
            let remarks = remarks(findings);
            let text =
                format!("{service} {version}: guard lifted after {compared} commands{remarks}");
            cluster.feed().add("rollout", None, epoch, text);
        }
    }
}

/// Names the commands that have differed or cannot be compared, as the end of a sentence.
fn remarks(findings: &Findings) -> String {
    let unchecked = findings.nondeterministic.iter().map(String::as_str);
    let lists = [
        ("commands that differed", findings.differing()),
        (
            "commands not compared because the old version is nondeterministic",
            unchecked.collect(),
        ),
    ];
    let lists = lists.iter().filter(|(_, commands)| !commands.is_empty());
    String::from_iter(lists.map(|(label, commands)| format!("; {label}: {}", commands.join(", "))))
}
