//! Drives rollouts. The claimant advances a rollout when all nodes have completed the current step
//! and the gate (the stage's health check) passes. If the gate fails, the claimant rolls back.
//!
//! A rollout's stage is in the cluster map, but its observation time and samples are only in
//! memory. A new claimant therefore continues at the same stage and restarts the observation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use vnode::guest_version::GuestVersion;
use vnode::service::Service;
use vnode_cluster::failpoint;
use vnode_cluster::worker::{self, Next, Stop};
use vnode_ring::rollout::gate::{Baseline, Sample, Verdict, judge};
use vnode_ring::rollout::shadow::{Tally, breach, slower};
use vnode_ring::service::Guarding;
use vnode_ring::{MapEvent, MemberStatus, NodeName, Rollout, RolloutEvent, Stage, Versions, View};
use vnode_runtime::join_all;
use vnode_runtime::peer::rpc::{self, Rpc};

use crate::RolloutManager;

/// How often rollouts are evaluated.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The claimant's assessment of the current stage of a rollout.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Gate {
    /// The id of the rollout that was assessed. A newer rollout may have begun since.
    pub rollout: u64,
    /// The state of the checks that the rollout must pass to advance: `waiting`, `watching`,
    /// `too little traffic`, `guarding`, `good` or `breach`.
    pub state: String,
    /// A human-readable explanation of `state`.
    pub text: String,
    /// How long the stage has been observed, in milliseconds.
    pub watched_ms: u64,
    /// The new version's counters during the observation.
    pub new: Sample,
    /// The old version's counters during the observation period.
    pub old: Sample,
    /// The counts from comparing the two guest versions since the rollout began. In a guarded
    /// rollout, they come from the guarded vnodes. Otherwise they come from the canary vnodes,
    /// which also run the old version and discard its output.
    pub compared: Tally,
}

/// The monitoring state of one rollout stage.
struct StageWatch {
    /// The rollout id, its stage, and whether all nodes have completed the current step. Monitoring
    /// of the stage restarts when any of these changes.
    of: (u64, Stage, bool),
    since: Instant,
    baseline: Baseline,
}

/// Drives all rollouts whenever this node is the claimant. Runs until the node stops.
pub async fn drive(rollouts: Arc<RolloutManager>) {
    let mut watched: BTreeMap<String, StageWatch> = BTreeMap::new();
    worker::run(rollouts.runtime.router.views(), async move || {
        let view = rollouts.runtime.view();
        let leads = view.claimant() == Some(view.me());
        if !leads {
            watched.clear();
            rollouts.gates().clear();
        }
        for (service, versions) in view.map().versions() {
            if let Some(rollout) = versions.under_way().filter(|_| leads) {
                let watch = watched.remove(service);
                let watch = rollouts.drive_one(&view, service, rollout, watch).await;
                watched.extend(watch.map(|watch| (service.clone(), watch)));
            }
        }
        Ok(Next::Within(POLL_INTERVAL))
    })
    .await;
}

impl RolloutManager {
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
        let waits_for = waits_for.join(", ");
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
        let counted = self.samples(view, service, rollout).await;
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
        let before = self.gate_here(service);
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
        let (shown, over) = match verdict {
            Verdict::Breach(why) => {
                self.roll_back(service, rollout, gate("breach", why)).await;
                return None;
            }
            _ if !waits_for.is_empty() => (gate("waiting", format!("for {waits_for}")), false),
            Verdict::Good => (
                gate(
                    "watching",
                    "no rollout threshold has been exceeded so far".into(),
                ),
                watched >= soak,
            ),
            Verdict::TooLittle { commands, wanted } if watched >= soak => {
                let text = format!(
                    "only {commands} commands have run, but {wanted} are needed to \
                                    evaluate the new version"
                );
                // Advance after twice the observation period, even though too few commands have
                // run. A guarded rollout keeps running commands in both versions until enough
                // results have been compared.
                (gate("too little traffic", text), watched >= soak * 2)
            }
            Verdict::TooLittle { .. } => (
                gate(
                    "watching",
                    "no rollout threshold has been exceeded so far".into(),
                ),
                false,
            ),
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

    /// Evaluates a stage of an unguarded rollout, using the canaries' comparison results and the
    /// counters of both versions.
    async fn judge_samples(
        &self,
        view: &View,
        service: &str,
        rollout: &Rollout,
        [new, old]: [&Sample; 2],
    ) -> (Tally, Verdict) {
        let (compared, limits) = (
            self.compared(view, service, rollout).await,
            &self.runtime.limits,
        );
        let all = compared
            .values()
            .fold(Tally::default(), |all, one| all.and(&one.tally));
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
    pub(crate) async fn roll_back(&self, service: &str, rollout: &Rollout, gate: Gate) {
        let (id, why) = (rollout.id, format!("{}: {}", rollout.stage, gate.text));
        self.gates().insert(service.to_owned(), gate);
        failpoint("rollout-breached");
        self.propose_rollout_event(service, RolloutEvent::RolledBack { id, why })
            .await;
    }

    async fn propose_rollout_event(&self, service: &str, event: RolloutEvent) {
        let event = MapEvent::Rollout {
            service: service.to_owned(),
            event,
        };
        if let Err(error) = self.runtime.cluster.propose(event).await {
            let why = format!("cannot commit a step of {service}: {error}");
            worker::note(Stop::in_view(&self.runtime.view(), why));
        }
    }

    pub(crate) fn gates(&self) -> parking_lot::MutexGuard<'_, BTreeMap<String, Gate>> {
        self.gates.lock()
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

    /// The status of the checks that a service's rollout must pass to advance. Available only on
    /// the node that drives the rollout.
    pub fn gate_here(&self, service: &str) -> Option<Gate> {
        self.gates().get(service).cloned()
    }

    /// Fetches the health assessment of a service's rollout from the Raft leader, if the leader is
    /// reachable.
    pub async fn gate(&self, service: &str) -> Option<Gate> {
        let view = self.runtime.view();
        let claimant = view.claimant()?;
        if claimant == view.me() {
            return self.gate_here(service);
        }
        let request = Rpc::Gate(service.to_owned());
        rpc::query(&self.runtime, claimant, &request).await?
    }

    /// The counters of a rollout's new and old version, from each live node that answers.
    async fn samples(
        &self,
        view: &View,
        service: &str,
        rollout: &Rollout,
    ) -> BTreeMap<NodeName, [Sample; 2]> {
        let digests = &[rollout.to.digest.clone(), rollout.from.digest.clone()];
        let members = view.map().members().keys();
        let up = members.filter(|node| view.is_up(node));
        let calls = up.map(|node| async move {
            let response = self.samples_of(view, node, service, digests).await;
            response.map(|samples| (node.clone(), samples))
        });
        let responses = join_all(calls.collect()).await;
        responses.into_iter().flatten().collect()
    }

    async fn samples_of(
        &self,
        view: &View,
        node: &NodeName,
        service: &str,
        digests: &[String; 2],
    ) -> Option<[Sample; 2]> {
        if node == view.me() {
            return Some(self.samples_here(service, digests));
        }
        let request = Rpc::Samples(service.to_owned(), digests.clone());
        rpc::query(&self.runtime, node, &request).await
    }

    /// The counters of two versions of a service on this node.
    pub fn samples_here(&self, service: &str, digests: &[String; 2]) -> [Sample; 2] {
        let mut samples = [Sample::default(); 2];
        let Some(service) = self.runtime.registry.service(service) else {
            return samples;
        };
        for (sample, digest) in samples.iter_mut().zip(digests) {
            if let Some(guest_version) = service.guest_version(digest) {
                *sample = guest_version.counters().sample();
                sample.memory_percent = self.memory_percent(service, &guest_version);
            }
        }
        samples
    }
}

impl RolloutManager {
    /// Linear memory of a version's largest instance on this node, as a percentage of the limit,
    /// rounded up.
    fn memory_percent(&self, service: &Service, guest_version: &GuestVersion) -> u64 {
        let partitions = self.runtime.ring_size().partitions();
        let cells = partitions.map(|partition| {
            self.runtime
                .scheduler
                .cell(usize::from(service.index), partition)
        });
        let bytes = cells.filter_map(|number| {
            let cell = self.runtime.scheduler.cells().lock(number)?;
            let figures = cell.figures();
            (figures.digest == *guest_version.digest()).then_some(figures.memory_bytes)
        });
        let most = guest_version.guest.limits().memory_bytes_max.max(1) as u64;
        let largest = bytes.fold(guest_version.take_shared_memory_bytes(), usize::max);
        (largest as u64 * 100).div_ceil(most)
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
