//! Driving rollouts: the claimant lets a rollout go on when all nodes have done what a stage asks and the gate is open, and sends
//! it back when it is shut.
//!
//! Where a rollout stands is in the cluster map; how long a stage has been watched, and what was seen, only here. So whoever becomes
//! the claimant goes on where the one before was, and watches the stage anew.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use vnode::guest_version::GuestVersion;
use vnode::service::Service;
use vnode_cluster::failpoint;
use vnode_ring::rollout::gate::{Baseline, Sample, Verdict, judge};
use vnode_ring::rollout::shadow::{Tally, breach, slower};
use vnode_ring::service::Guarding;
use vnode_ring::{MapEvent, MemberStatus, NodeName, Rollout, RolloutEvent, Stage, Versions, View};
use vnode_runtime::join_all;
use vnode_runtime::peer::rpc::{self, Rpc};

use crate::RolloutManager;

/// How often a rollout is looked at.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// What the driver of a rollout thinks of its present stage.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Gate {
    /// Which rollout it is about: another one may have begun since.
    pub rollout: u64,
    /// `waiting`, `watching`, `too little traffic`, `guarding` or `good`.
    pub state: String,
    /// More of that, for people.
    pub text: String,
    /// How long the stage has been watched, milliseconds.
    pub watched_ms: u64,
    /// What the new version has done meanwhile.
    pub new: Sample,
    /// What the old one has done.
    pub old: Sample,
    /// What the old one, beside the new one on the canaries, has done otherwise since the rollout began.
    pub compared: Tally,
}

/// A stage that is being watched.
struct Watch {
    /// The rollout, its stage, and whether all nodes have done their part.
    of: (u64, Stage, bool),
    since: Instant,
    baseline: Baseline,
}

/// Drives all rollouts for as long as this node is the claimant; until the node ends.
pub async fn drive(rollouts: Arc<RolloutManager>) {
    let mut views = rollouts.runtime.router.views();
    let mut look = tokio::time::interval(LOOK_EVERY);
    let mut watched: BTreeMap<String, Watch> = BTreeMap::new();
    loop {
        let view = Arc::clone(&views.borrow_and_update());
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
        tokio::select! {
            changed = views.changed() => if changed.is_err() { return },
            _ = look.tick() => {}
        }
    }
}

impl RolloutManager {
    /// Looks at one rollout. Returns what is watched from now on.
    async fn drive_one(
        &self,
        view: &View,
        service: &str,
        rollout: &Rollout,
        watch: Option<Watch>,
    ) -> Option<Watch> {
        let (waits_for, unreachable) = nodes(view, service, rollout);
        let waits_for = waits_for.join(", ");
        if let Some(why) = &rollout.paused {
            self.think((service, rollout.id), "paused", why.clone());
            return None;
        }
        let advance = RolloutEvent::Advanced {
            id: rollout.id,
            step: rollout.step,
            unreachable,
        };
        match rollout.stage {
            Stage::Distributing | Stage::Done if !waits_for.is_empty() => {
                self.think((service, rollout.id), "waiting", format!("for {waits_for}"));
                None
            }
            Stage::Distributing => {
                failpoint("rollout-distributed");
                self.tell(service, advance).await;
                None
            }
            Stage::Done if view.map().guarding(service) == Guarding::On => {
                self.watch_guard(view, service, rollout).await;
                None
            }
            Stage::Done => {
                self.think(
                    (service, rollout.id),
                    "good",
                    "everything runs the new version".into(),
                );
                None
            }
            _ => {
                let next = (waits_for, advance);
                self.watch(view, service, rollout, watch, next).await
            }
        }
    }

    /// Watches a stage. The rollout goes back as soon as something is wrong, and on when all nodes have done their part and nothing was
    /// for long enough since.
    async fn watch(
        &self,
        view: &View,
        service: &str,
        rollout: &Rollout,
        watch: Option<Watch>,
        (waits_for, advance): (String, RolloutEvent),
    ) -> Option<Watch> {
        let of = (rollout.id, rollout.stage, waits_for.is_empty());
        let counted = self.samples(view, service, rollout).await;
        let watch = watch.filter(|watch| watch.of == of);
        let mut watch = watch.unwrap_or_else(|| Watch {
            of,
            since: Instant::now(),
            baseline: Baseline::default(),
        });
        let [new, mut old] = watch.baseline.since(&counted);
        if !waits_for.is_empty() {
            // Commands wait for vnodes that get their version now, which says nothing of versions.
            old = old.without_durations();
        }
        // What it needed earlier in the rollout counts as well: in the end nothing runs it.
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
                gate("watching", "nothing is wrong so far".into()),
                watched >= soak,
            ),
            Verdict::TooLittle { commands, wanted } if watched >= soak => {
                let text = format!("{commands} of {wanted} commands that a judgement needs");
                // A guard stays on until enough has been compared.
                (gate("too little traffic", text), watched >= soak * 2)
            }
            Verdict::TooLittle { .. } => {
                (gate("watching", "nothing is wrong so far".into()), false)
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
        self.tell(service, advance).await;
        failpoint("rollout-advanced");
        None
    }

    /// Judges an unguarded version by the canaries' samples, and by what both versions have done.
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
        let wrong = breach(
            &compared,
            &rollout.terms.expected,
            limits.divergence_per_mille,
        );
        let why = wrong.or_else(|| slower(&compared, limits.time_percent));
        (
            all,
            why.map_or_else(|| judge(new, old, &limits.gate), Verdict::Breach),
        )
    }

    /// Shows a gate that has found a breach, and proposes the rollback.
    pub(crate) async fn roll_back(&self, service: &str, rollout: &Rollout, gate: Gate) {
        let (id, why) = (rollout.id, format!("{}: {}", rollout.stage, gate.text));
        self.gates().insert(service.to_owned(), gate);
        failpoint("rollout-breached");
        self.tell(service, RolloutEvent::RolledBack { id, why })
            .await;
    }

    async fn tell(&self, service: &str, event: RolloutEvent) {
        let event = MapEvent::Rollout {
            service: service.to_owned(),
            event,
        };
        if let Err(error) = self.runtime.cluster.propose(event).await {
            tracing::debug!(%error, service, "a rollout does not go on yet");
        }
    }

    pub(crate) fn gates(&self) -> parking_lot::MutexGuard<'_, BTreeMap<String, Gate>> {
        self.gates.lock()
    }

    fn think(&self, (service, rollout): (&str, u64), state: &str, text: String) {
        let gate = Gate {
            rollout,
            state: state.into(),
            text,
            ..Gate::default()
        };
        self.gates().insert(service.to_owned(), gate);
    }

    /// The gate of a service's rollout, if this node drives it.
    pub fn gate_here(&self, service: &str) -> Option<Gate> {
        self.gates().get(service).cloned()
    }

    /// What the claimant thinks of the rollout of a service, if it can be asked.
    pub async fn gate(&self, service: &str) -> Option<Gate> {
        let view = self.runtime.view();
        let claimant = view.claimant()?;
        if claimant == view.me() {
            return self.gate_here(service);
        }
        let ask = Rpc::Gate(service.to_owned());
        rpc::query(&self.runtime, claimant, &ask).await?
    }

    /// What the new version and the old one of a rollout have done, by node, of those that are up and answer.
    async fn samples(
        &self,
        view: &View,
        service: &str,
        rollout: &Rollout,
    ) -> BTreeMap<NodeName, [Sample; 2]> {
        let digests = &[rollout.to.digest.clone(), rollout.from.digest.clone()];
        let members = view.map().members().keys();
        let up = members.filter(|node| view.is_up(node));
        let asked = up.map(|node| async move {
            let said = self.samples_of(view, node, service, digests).await;
            said.map(|samples| (node.clone(), samples))
        });
        let said = join_all(asked.collect()).await;
        said.into_iter().flatten().collect()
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
        let ask = Rpc::Samples(service.to_owned(), digests.clone());
        rpc::query(&self.runtime, node, &ask).await
    }

    /// What two versions of a service have done on this node.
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
    /// Linear memory of the largest instance of a version on this node, percent of what one may have, rounded up.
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
        (bytes.max().unwrap_or_default() as u64 * 100).div_ceil(most)
    }
}

/// Those who have not done yet what the present step asks, and those who serve and cannot be reached.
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

/// What has happened to rollouts between two maps, for those who watch.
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
