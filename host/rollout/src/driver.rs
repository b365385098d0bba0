//! Drives rollouts. The claimant advances a rollout when all nodes have completed the current step
//! and the gate (the stage's health check) passes. If the gate fails, the claimant rolls back.
//!
//! A rollout's stage is in the cluster map, but its observation time and samples are only in
//! memory. A new claimant therefore continues at the same stage and restarts the observation.

mod guard;
mod settling;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vnode_cluster::failpoint;
use vnode_cluster::worker::{self, Next, Round, Stop, Worker};
use vnode_ring::rollout::gate::{Baseline, Sample, Verdict, judge};
use vnode_ring::rollout::pace::Watched;
use vnode_ring::rollout::shadow::{Compared, Tally, breach, slower};
use vnode_ring::service::Guarding;
use vnode_ring::{MapChange, MemberStatus, NodeName, Rollout, RolloutEvent, Stage, Versions, View};
use vnode_runtime::Runtime;

use crate::RolloutManager;
pub use crate::gate::Gate;

/// How often rollouts are evaluated.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The monitoring state of one rollout stage.
struct StageWatch {
    /// The rollout id, its stage, and whether all nodes have completed the current step. Monitoring
    /// of the stage restarts when any of these changes.
    of: (u64, Stage, bool),
    since: Instant,
    baseline: Baseline,
}

/// Since when neither version of a rollout has run a command.
struct Idle {
    /// The rollout's id, and the number of commands that both versions have run.
    of: (u64, u64),
    since: Instant,
}

/// Drives all rollouts whenever this node is the claimant. Runs until the node stops.
pub async fn drive(rollouts: Arc<RolloutManager>) {
    let driver = Driver {
        runtime: Arc::clone(&rollouts.runtime),
        rollouts,
        watched: BTreeMap::new(),
        idle: Mutex::default(),
        announced: Mutex::default(),
    };
    worker::run(driver.runtime.router.views(), driver).await;
}

struct Driver {
    runtime: Arc<Runtime>,
    rollouts: Arc<RolloutManager>,
    /// The stage that is being monitored, by service name.
    watched: BTreeMap<String, StageWatch>,
    idle: Mutex<BTreeMap<String, Idle>>,
    /// For each service, its settled rollout and the commands whose differences have been reported.
    announced: Mutex<BTreeMap<String, (u64, BTreeSet<String>)>>,
}

impl Worker for Driver {
    async fn round(&mut self) -> Round {
        let view = self.runtime.view();
        let leads = view.claimant() == Some(view.me());
        if !leads {
            self.watched.clear();
            self.idle.lock().clear();
            self.gates().clear();
        }
        for (service, versions) in view.map().versions() {
            if let Some(rollout) = versions.under_way().filter(|_| leads) {
                let watch = self.watched.remove(service);
                let watch = self.drive_one(&view, service, rollout, watch).await;
                self.watched
                    .extend(watch.map(|watch| (service.clone(), watch)));
            }
        }
        Ok(Next::Within(POLL_INTERVAL))
    }
}

impl Driver {
    /// Evaluates one rollout. Returns the observation of its current stage, which the caller passes
    /// back in the next call.
    async fn drive_one(
        &self,
        view: &View,
        service: &str,
        rollout: &Rollout,
        watch: Option<StageWatch>,
    ) -> Option<StageWatch> {
        let (waits_for, unreachable) = nodes(view, service, rollout);
        let waits_for = self
            .describe_wait(view, (service, rollout.id), waits_for)
            .await;
        if let Some(why) = &rollout.paused {
            self.set_gate((service, rollout.id), "paused", why.clone());
            return None;
        }
        let advance = RolloutEvent::Advanced {
            id: rollout.id,
            step: rollout.step,
            unreachable,
        };
        match rollout.stage {
            Stage::Distributing | Stage::Done if !waits_for.is_empty() => {
                self.set_gate((service, rollout.id), "waiting", format!("for {waits_for}"));
                None
            }
            Stage::Distributing => {
                failpoint("rollout-distributed");
                self.propose_rollout_event(service, advance).await;
                None
            }
            Stage::Done if view.map().guarding(service) == Guarding::On => {
                self.watch_guard(view, service, rollout).await;
                None
            }
            Stage::Done => {
                self.set_gate(
                    (service, rollout.id),
                    "good",
                    "all partitions run the new version".into(),
                );
                None
            }
            _ => {
                let next = (waits_for, advance);
                self.watch(view, service, rollout, watch, next).await
            }
        }
    }

    /// Monitors a rollout stage, and rolls back as soon as a health threshold is exceeded. The
    /// observation period starts when all nodes have applied the stage. When the period ends, the
    /// rollout advances to the next stage.
    async fn watch(
        &self,
        view: &View,
        service: &str,
        rollout: &Rollout,
        watch: Option<StageWatch>,
        (waits_for, advance): (String, RolloutEvent),
    ) -> Option<StageWatch> {
        let of = (rollout.id, rollout.stage, waits_for.is_empty());
        let counted = self.rollouts.samples(view, service, rollout).await;
        let watch = watch.filter(|watch| watch.of == of);
        let mut watch = watch.unwrap_or_else(|| StageWatch {
            of,
            since: Instant::now(),
            baseline: Baseline::default(),
        });
        let [new, mut old] = watch.baseline.since(&counted);
        if !waits_for.is_empty() {
            // Ignore latencies while vnodes are still swapping versions, because swaps delay the
            // commands of both versions.
            old = old.without_durations();
        }
        // Carry over the old version's peak memory from earlier stages, because no vnode runs the
        // old version in the last stage.
        let before = self.rollouts.gate_here(service);
        let before = before.filter(|gate| gate.rollout == rollout.id);
        let needed = before.map(|gate| gate.old.memory_percent);
        old.memory_percent = old.memory_percent.max(needed.unwrap_or(0));
        let watched = watch.since.elapsed();
        let soak = Duration::from_millis(rollout.terms.soak_ms);
        let (all, verdict) = match view.map().guarding(service) {
            Guarding::Off => {
                self.judge_samples(view, service, rollout, [&new, &old])
                    .await
            }
            _ => {
                self.judge_guarded(view, service, rollout, [&new, &old])
                    .await
            }
        };
        let gate = |state: &str, text: String| Gate {
            rollout: rollout.id,
            state: state.into(),
            text,
            watched_ms: u64::try_from(watched.as_millis()).unwrap_or(u64::MAX),
            new,
            old,
            compared: all,
        };
        let pace = Watched {
            soak,
            elapsed: watched,
            idle: match waits_for.is_empty() {
                true => self.idle_for((service, rollout.id), &counted),
                false => Duration::ZERO,
            },
            has_enough_traffic: verdict == Verdict::Good,
            settles: view.map().guarding(service) == Guarding::On
                && self.settles(service, rollout) == Some(true),
        };
        let (shown, over) = match verdict {
            Verdict::Breach(why) => {
                self.roll_back(service, rollout, gate("breach", why)).await;
                return None;
            }
            _ if !waits_for.is_empty() => (gate("waiting", format!("for {waits_for}")), false),
            Verdict::TooLittle { commands, wanted } if watched >= soak => {
                let text = format!(
                    "only {commands} commands have run, but {wanted} are needed to \
                                    evaluate the new version"
                );
                // The stage ends even though too few commands have run. A guarded rollout keeps
                // running commands in both versions until enough results have been compared.
                (gate("too little traffic", text), pace.is_over())
            }
            Verdict::Good | Verdict::TooLittle { .. } => {
                let text = "no rollout threshold has been exceeded so far";
                (gate("watching", text.into()), pace.is_over())
            }
        };
        let text = format!(
            "{service} {}: {} is over ({}, {} commands)",
            rollout.to.version, rollout.stage, shown.state, new.commands
        );
        self.gates().insert(service.to_owned(), shown);
        if !over {
            return Some(watch);
        }
        let epoch = view.map().epoch();
        self.runtime
            .cluster
            .feed()
            .add("rollout", None, epoch, text);
        failpoint("rollout-advances");
        self.propose_rollout_event(service, advance).await;
        failpoint("rollout-advanced");
        None
    }

    /// How long neither version has run a command, given each node's counters.
    fn idle_for(
        &self,
        (service, rollout): (&str, u64),
        counted: &BTreeMap<NodeName, [Sample; 2]>,
    ) -> Duration {
        let commands = counted.values().flatten().map(|one| one.commands).sum();
        let (mut all, of, now) = (self.idle.lock(), (rollout, commands), Instant::now());
        let known = all.get(service).filter(|idle| idle.of == of);
        let since = known.map_or(now, |idle| idle.since);
        all.insert(service.to_owned(), Idle { of, since });
        now.duration_since(since)
    }

    /// Lists the nodes that a rollout waits for, each with what it is doing.
    async fn describe_wait(
        &self,
        view: &View,
        (service, rollout): (&str, u64),
        mut nodes: Vec<String>,
    ) -> String {
        if nodes.is_empty() {
            return String::new();
        }
        for (node, details) in self.rollouts.details(view, service, rollout).await {
            let name = nodes.iter_mut().find(|name| *name == node.as_str());
            if let Some((name, activity)) = name.zip(details.ok().and_then(|one| one.activity)) {
                name.push_str(&format!(" ({activity})"));
            }
        }
        nodes.join(", ")
    }

    /// Removes the examples of a service that hides its rows from some users. The reason for a
    /// rollback would quote one, and every user with the role `read` can see that reason.
    fn withhold_examples(&self, service: &str, compared: &mut BTreeMap<String, Compared>) {
        let service = self.runtime.registry.service(service);
        if !self.runtime.access.is_on() || service.is_some_and(|one| !one.hides_rows()) {
            return;
        }
        let versions = service.map(|one| one.guest_versions()).unwrap_or_default();
        for (command, one) in compared {
            // A procedure's example describes its steps without their values.
            let mut manifests = versions.iter().map(|one| one.guest.manifest());
            if !manifests.any(|manifest| manifest.procedures.contains(command)) {
                one.example = None;
            }
        }
    }

    /// Evaluates a stage of an unguarded rollout, using the canaries' comparison results and the
    /// counters of both versions.
    async fn judge_samples(
        &self,
        view: &View,
        service: &str,
        rollout: &Rollout,
        [new, old]: [&Sample; 2],
    ) -> (Tally, Verdict) {
        let (mut compared, limits) = (
            self.rollouts.compared(view, service, rollout).await,
            &self.runtime.limits,
        );
        let all = compared
            .values()
            .fold(Tally::default(), |all, one| all.and(&one.tally));
        self.withhold_examples(service, &mut compared);
        let divergence = breach(
            &compared,
            &rollout.terms.expected,
            limits.divergence_per_mille,
        );
        let why = divergence.or_else(|| slower(&compared, limits.time_percent));
        (
            all,
            why.map_or_else(|| judge(new, old, &limits.gate), Verdict::Breach),
        )
    }

    /// Records the failed health check `gate`, and proposes a rollback of the rollout.
    async fn roll_back(&self, service: &str, rollout: &Rollout, gate: Gate) {
        let (id, why) = (rollout.id, format!("{}: {}", rollout.stage, gate.text));
        self.gates().insert(service.to_owned(), gate);
        failpoint("rollout-breached");
        self.propose_rollout_event(service, RolloutEvent::RolledBack { id, why })
            .await;
    }

    async fn propose_rollout_event(&self, service: &str, event: RolloutEvent) {
        let event = MapChange::Rollout {
            service: service.to_owned(),
            event,
        };
        if let Err(error) = self.runtime.cluster.change_map(event).await {
            let why = format!("cannot commit a step of {service}: {error}");
            worker::note(Stop::in_view(&self.runtime.view(), why));
        }
    }

    fn gates(&self) -> parking_lot::MutexGuard<'_, BTreeMap<String, Gate>> {
        self.rollouts.gates.lock()
    }

    fn set_gate(&self, (service, rollout): (&str, u64), state: &str, text: String) {
        let gate = Gate {
            rollout,
            state: state.into(),
            text,
            ..Gate::default()
        };
        self.gates().insert(service.to_owned(), gate);
    }
}

/// Returns two lists: the live nodes that have not completed the current step, and the unreachable
/// nodes that run the service.
pub fn nodes(view: &View, service: &str, rollout: &Rollout) -> (Vec<String>, BTreeSet<NodeName>) {
    let (mut waits_for, mut unreachable) = (Vec::new(), BTreeSet::new());
    for (node, member) in view.map().members() {
        let counts = matches!(member.status, MemberStatus::Valid | MemberStatus::Leaving);
        if !counts || !view.map().runs(member, service) {
            continue;
        }
        if !view.is_up(node) {
            unreachable.insert(node.clone());
        } else if !rollout.has_reported(node) {
            waits_for.push(node.to_string());
        }
    }
    (waits_for, unreachable)
}

/// Describes the rollout changes between two maps, for the event feed.
pub fn news(old: &BTreeMap<String, Versions>, new: &BTreeMap<String, Versions>) -> Vec<String> {
    let mut news = Vec::new();
    for (service, versions) in new {
        let was = old.get(service).and_then(Versions::rollout);
        let Some(is) = versions.rollout() else {
            continue;
        };
        let was = was.filter(|was| was.id == is.id);
        let (to, from) = (&is.to.version, &is.from.version);
        if was.map(|was| was.stage) != Some(is.stage) {
            let why = is.why.as_ref().map(|why| format!(": {why}"));
            let why = why.unwrap_or_default();
            let (moved, all) = (is.moved().len(), is.order().partitions.len());
            news.push(format!(
                "{service} {from} -> {to}: {}, {moved} of {all} partitions{why}",
                is.stage
            ));
        }
        if let Some(why) = is
            .paused
            .as_ref()
            .filter(|_| was.is_some_and(|was| was.paused.is_none()))
        {
            news.push(format!("{service} {from} -> {to}: paused: {why}"));
        }
    }
    news
}
