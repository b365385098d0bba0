//! Starts the runs of a service's schedules, on the node that leads the range with their row.
//!
//! A run is a message of the service to itself, so it is delivered, retried, paused and backed up
//! like any other. Only such a message can run a procedure. `work` follows a run after it has
//! begun.

mod work;

use std::sync::Arc;
use std::time::Duration;

use vnode::failure::Failure;
use vnode::service::Service;
use vnode_access::app::derive;
use vnode_cluster::worker::{self, Next, Round, Stop, Worker};
use vnode_protocol::app::arguments::Arguments;
use vnode_protocol::app::renames::FieldNames;
use vnode_protocol::descriptor::CommandKind;
use vnode_replica::entities::EntityRequest;
use vnode_replica::entities::jobs::TAG;
use vnode_replica::tasks::Invocation;
pub use vnode_replica::tasks::calendar::{next_ms, without_shorthands};
use vnode_replica::tasks::schedules::{Advanced, Declared, Followed, Standing, command_for};
use vnode_ring::map::project::Schedule;
use vnode_ring::service::{Guarding, Mode};
use vnode_ring::{Stage, View};
use vnode_wasm::Guest;

pub use self::work::{Work, current_work};
pub(super) use self::work::{is_withdrawn, may_be_withdrawn};
use super::{entities, is_paused, leads};
use crate::Runtime;
use crate::clock::{Timed, Wait};
use crate::router::procedure::keys::token_key;

/// The longest sleep, in case the wall clock jumps.
const SLEEP_MAX_MS: u64 = 10_000;
/// The longest sleep while a schedule's workflow is running.
const FOLLOW_EVERY_MS: u64 = 1_000;

/// What a schedule starts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Target {
    Command,
    Procedure,
    Workflow,
}

/// What the version that a rollout replaces would do with a schedule's run.
#[derive(Clone, Copy)]
enum OldVersion {
    Fits,
    LacksCommand,
    RefusesArguments,
}

impl OldVersion {
    /// Whether no partition would reject the run. While `is_guarded`, the old version answers for
    /// the commands that it has, even once the rollout is done.
    fn allows_run(self, is_done: bool, is_guarded: bool) -> bool {
        match self {
            OldVersion::Fits => true,
            OldVersion::LacksCommand => is_done,
            OldVersion::RefusesArguments => is_done && !is_guarded,
        }
    }
}

/// Checks that a service with this guest and mode can run a schedule, and accepts its arguments.
///
/// # Errors
/// Says why not.
pub fn check(guest: &Guest, mode: Mode, schedule: &Schedule) -> Result<(), String> {
    let id = (target_of(guest, mode, schedule)? == Target::Workflow).then_some(&b"id"[..]);
    let args = Vec::from_iter(
        id.into_iter()
            .chain(schedule.args.iter().map(String::as_bytes)),
    );
    let Schedule { name, command, .. } = schedule;
    Arguments::of(guest.manifest(), &FieldNames::read(guest.config()))
        .check(command, &args)
        .map_err(|why| {
            let advice = "correct its `args` in vnode.toml";
            format!("the schedule {name} cannot run {command:.64}: {why}; {advice}")
        })
}

fn target_of(guest: &Guest, mode: Mode, schedule: &Schedule) -> Result<Target, String> {
    let Schedule { name, command, .. } = schedule;
    let refusal = |why: &str| format!("the schedule {name} cannot run {command:.64}: {why}");
    if mode == Mode::Causal {
        return Err(refusal(
            "it needs a strong service; see `host service set --consistency`",
        ));
    }
    let missing = "the guest has no such command, procedure or workflow; a project's schedules are \
                   in its vnode.toml";
    let (_, spec) = (guest.descriptor().command(command)).ok_or_else(|| refusal(missing))?;
    let manifest = guest.manifest();
    let target = if manifest.workflows.contains_key(&spec.name) {
        Target::Workflow
    } else if manifest.procedures.contains(&spec.name) {
        Target::Procedure
    } else {
        Target::Command
    };
    let words = 1 + usize::from(target == Target::Workflow) + schedule.args.len();
    let mut routes = manifest.routes.iter().chain(&manifest.error_routes);
    if routes.any(|route| route.procedure == spec.name && route.binding.is_none()) {
        return Err(refusal("it handles a route, and so needs an HTTP request"));
    }
    if manifest.policy(&spec.name).is_sensitive {
        return Err(refusal(
            "it is sensitive, and a schedule's arguments are not kept secret",
        ));
    }
    if !spec.takes(words) {
        let id = (target == Target::Workflow).then_some(", and the schedule adds the id");
        let usage = format!("it takes `{}`{}", spec.syntax, id.unwrap_or_default());
        return Err(refusal(&usage));
    }
    let is_write = spec.kind == CommandKind::Write && spec.key_positions(words).eq([1]);
    match is_write || target == Target::Procedure {
        true => Ok(target),
        false => Err(refusal(
            "a command must be a write whose first argument is its only key",
        )),
    }
}

/// Reads the stored state of a service's schedules.
///
/// # Errors
/// If their range does not answer.
pub async fn standings(runtime: &Runtime, service: &Service) -> Result<Vec<Standing>, Failure> {
    let hash = service.hash_of(TAG);
    entities::call(runtime, service, hash, &EntityRequest::Schedules).await
}

/// Runs until the service is purged or the node drains.
pub(super) fn run((runtime, service): (Arc<Runtime>, Arc<Service>)) -> impl Future<Output = ()> {
    let scheduler = Scheduler {
        runtime: Arc::clone(&runtime),
        service,
        is_clear: false,
        due_ms: None,
    };
    let scheduler = runtime.clock.watch("schedules", scheduler);
    worker::run(runtime.router.views(), scheduler)
}

struct Scheduler {
    runtime: Arc<Runtime>,
    service: Arc<Service>,
    /// Whether this node has removed the rows since the service last had a schedule.
    is_clear: bool,
    /// When the next schedule is due, as of the last round.
    due_ms: Option<u64>,
}

impl Timed for Scheduler {
    fn wait(&self, round: &Round) -> Wait {
        match round {
            Ok(_) => self.due_ms.map_or(Wait::Idle, Wait::Until),
            Err(_) => Wait::Busy,
        }
    }
}

impl Worker for Scheduler {
    async fn round(&mut self) -> Round {
        let (runtime, service) = (&*self.runtime, &*self.service);
        self.due_ms = None;
        if runtime.router.is_draining() || service.is_retired() {
            return Ok(Next::Done);
        }
        worker::unmonitored(runtime.clock.trusted()).await;
        let (view, hash) = (runtime.view(), service.hash_of(TAG));
        let schedules = Vec::from_iter(view.map().schedules(service.name()));
        self.is_clear &= schedules.is_empty();
        if self.is_clear
            || schedules.is_empty() && !(service.is_strong() && runtime.is_at_level_4())
            || view.map().services().is_removed(service.name())
            || !leads(&view, service, view.ring().size().range_of(hash))
        {
            service.failing_schedules.lock().clear();
            return Ok(Next::OnChange);
        }
        let (mut declared, mut fault) = (Vec::new(), None);
        for schedule in &schedules {
            let target = self.target_now(&view, schedule);
            let mut one = declare(schedule, target.clone().ok().flatten());
            if target == Ok(Some(Target::Workflow)) {
                match id_key(runtime, service).await {
                    Ok(key) => one.id_key = Some(key),
                    Err(failure) => (one.run, fault) = (None, Some(failure.to_string())),
                }
            }
            declared.push(one);
            fault = fault.or(target.err());
        }
        let advanced = match worker::unmonitored(advance(runtime, service, declared)).await {
            Ok(advanced) => advanced,
            Err(_) if schedules.is_empty() => {
                service.failing_schedules.lock().clear();
                return Ok(Next::OnChange);
            }
            Err(failure) => {
                let why = format!("the schedules of {} wait: {failure}", service.name());
                return Err(Stop::in_view(&view, why));
            }
        };
        let is_declared = |one: &&Followed| schedules.iter().any(|its| its.name == one.schedule);
        let workflows = advanced.workflows.iter().filter(is_declared);
        *service.failing_schedules.lock() = workflows
            .filter(|one| one.needs_attention())
            .cloned()
            .collect();
        if schedules.is_empty() && !advanced.has_states {
            self.is_clear = true;
            return Ok(Next::OnChange);
        }
        if let Some(why) = fault {
            return Err(Stop::Failed(format!("in {}, {why}", service.name())));
        }
        let due = advanced.again_ms;
        self.due_ms = due;
        let sleep_max_ms = match advanced.workflows.iter().any(Followed::is_open) {
            true => FOLLOW_EVERY_MS,
            false => SLEEP_MAX_MS,
        };
        let pause_ms = due
            .unwrap_or(u64::MAX)
            .saturating_sub(runtime.clock.now_ms());
        Ok(Next::Within(Duration::from_millis(
            pause_ms.min(sleep_max_ms),
        )))
    }
}

impl Scheduler {
    /// What a schedule starts, or `None` while it must wait: for effects to resume, or for every
    /// partition to run a version that has its command and accepts its arguments.
    fn target_now(&self, view: &View, schedule: &Schedule) -> Result<Option<Target>, String> {
        let (runtime, service) = (&self.runtime, &self.service);
        next_ms(&schedule.cron, &schedule.zone, runtime.clock.now_ms())?;
        let versions = view.map().versions().get(service.name());
        let Some(versions) = versions.filter(|_| !is_paused(runtime, service)) else {
            return Ok(None);
        };
        let target_in = |digest: &str| {
            let version = service.guest_version(digest);
            let target = version.map(|one| target_of(&one.guest, service.mode(), schedule));
            target.transpose()
        };
        let Some(rollout) = versions.under_way() else {
            return target_in(&versions.current().digest);
        };
        let target = target_in(&rollout.to.digest)?;
        let [old, new] = [&rollout.from, &rollout.to].map(|one| service.guest_version(&one.digest));
        let fit = if target_in(&rollout.from.digest) != Ok(target) {
            OldVersion::LacksCommand
        } else if old.is_some_and(|old| check(&old.guest, service.mode(), schedule).is_err()) {
            OldVersion::RefusesArguments
        } else {
            OldVersion::Fits
        };
        let is_guarded = view.map().guarding(service.name()) == Guarding::On
            && !new.is_some_and(|new| new.guest.settles());
        let is_everywhere = fit.allows_run(rollout.stage == Stage::Done, is_guarded);
        Ok(target.filter(|_| is_everywhere))
    }
}

/// Looks at the schedules' workflows, and starts the runs that are due.
async fn advance(
    runtime: &Runtime,
    service: &Service,
    declared: Vec<Declared>,
) -> Result<Advanced, Failure> {
    let own = service.placement.service.to_ascii_lowercase();
    let sightings = work::sightings(runtime, service).await?;
    let request = EntityRequest::AdvanceSchedules(own, declared, sightings);
    entities::call(runtime, service, service.hash_of(TAG), &request).await
}

async fn id_key(runtime: &Runtime, service: &Service) -> Result<[u8; 32], Failure> {
    Ok(derive(
        &token_key(runtime, service).await?.0,
        [&b"scheduled workflows"[..]],
    ))
}

fn declare(schedule: &Schedule, target: Option<Target>) -> Declared {
    let run = |target| Invocation {
        command: match target {
            Target::Procedure => command_for(&schedule.command),
            Target::Command | Target::Workflow => schedule.command.clone(),
        },
        args: schedule.args.iter().cloned().map(Vec::from).collect(),
    };
    Declared {
        name: schedule.name.clone(),
        cron: schedule.cron.clone(),
        zone: schedule.zone.clone(),
        run: target.map(run),
        id_key: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_waits_while_it_could_reach_a_version_that_rejects_it() {
        let moments = [(false, true), (true, true), (true, false)];
        for (old, expected) in [
            (OldVersion::Fits, [true, true, true]),
            (OldVersion::LacksCommand, [false, true, true]),
            (OldVersion::RefusesArguments, [false, false, true]),
        ] {
            let allowed = moments.map(|(is_done, is_guarded)| old.allows_run(is_done, is_guarded));
            assert_eq!(allowed, expected);
        }
    }
}
