//! Compares the two guest versions of a guarded rollout on each round of a procedure.

use std::collections::BTreeSet;
use std::slice::from_ref;
use std::sync::Arc;

use serde_json::Value as Json;
use vnode_protocol::app::additions::Additions;
use vnode_protocol::resp::value::Value;
use vnode_protocol::resp::wire::ReplyLimits;
use vnode_ring::ClusterMap;
use vnode_ring::rollout::guard::{Cause, Distance, Probe, diagnose};
use vnode_ring::rollout::shadow::{Difference, Side};
use vnode_ring::service::Guarding;
use vnode_wasm::GuestError;
use vnode_wasm::app::{Call, Input, Operation, OwnInstance, Progress, Step};

use super::course::Course;
use super::{example, pruning};
use crate::guard::{Guard, Role};
use crate::guest_version::GuestVersion;
use crate::procedure::{Execution, Log, Round, own_instance};
use crate::service::Service;

/// The maximum length of the description of a step.
const DESCRIPTION_CHARS_MAX: usize = 200;

/// Compares the new version's steps with the old version's, which serve.
#[derive(Clone)]
pub struct Candidate {
    guard: Arc<Guard>,
    number: u16,
    old: Arc<GuestVersion>,
    new: Arc<GuestVersion>,
    /// Whether the new version may fail to decode the reply of a partition that has not switched.
    may_lack_fields: bool,
}

impl Candidate {
    /// If a guarded rollout compares the procedure with this number, returns the version that must
    /// serve it. Once a partition has switched, also returns the candidate. `offered` is the version
    /// in the command table, which serves a call that uses an addition. Its commands are still
    /// compared.
    pub fn of(
        map: &ClusterMap,
        service: &Service,
        (number, offered): (u16, &GuestVersion),
        input: &Input,
    ) -> Option<(Arc<GuestVersion>, Option<Candidate>)> {
        let rollout = map.versions().get(service.name())?.under_way()?;
        let old = service.guest_version(&rollout.from.digest)?;
        if map.guarding(service.name()) != Guarding::On || !old.is_procedure(number) {
            return None;
        }
        let new = service.guest_version(&rollout.to.digest);
        let Some((guard, new)) = service.guard(rollout.id).zip(new) else {
            return Some((old, None));
        };
        if guard.role(number) != Role::Compared || !new.is_procedure(number) {
            return None;
        }
        let is_offered = offered.digest() == new.digest();
        if is_offered {
            guard.note_offered();
        }
        let is_unchecked = guard.has_additions() && guard.known(number).0 == Distance::Different;
        let name = &new.command(number)?.name;
        if is_offered && (is_unchecked || pruning::uses(guard.additions(), name, input)) {
            return None;
        }
        let compares = !rollout.moved().is_empty() && !guard.has_overrun();
        let candidate = Candidate {
            may_lack_fields: guard.additions().requires_new_replies() && !guard.is_done(),
            guard,
            number,
            old: Arc::clone(&old),
            new,
        };
        Some((old, compares.then_some(candidate)))
    }

    /// A run of the new version. Its log lines are dropped until the rollout has settled.
    pub fn execution(&self) -> Execution {
        let mut execution = Execution::new(Arc::clone(&self.new));
        execution.is_quiet = !self.is_settled();
        execution
    }

    /// A run of the old version. Its log lines are dropped once the rollout has settled.
    #[doc(hidden)]
    pub fn old_execution(&self) -> Execution {
        let mut execution = Execution::new(Arc::clone(&self.old));
        execution.is_quiet = self.is_settled();
        execution
    }

    /// Whether the new version has called `usage.keep-caches`.
    pub fn keeps_caches(&self) -> bool {
        self.new.guest.keeps_caches()
    }

    /// The new version's additions, if it has any.
    pub fn additions(&self) -> Option<Arc<Additions>> {
        (self.guard.has_additions()).then(|| Arc::clone(self.guard.additions()))
    }

    /// Whether the new version's step is taken if it agrees in all but the additions.
    pub fn is_preferred(&self) -> bool {
        self.guard.serves_additions() || self.is_settled()
    }

    /// Whether the new version's step is taken even if it differs.
    #[doc(hidden)]
    pub fn is_settled(&self) -> bool {
        self.guard.is_settled()
    }

    /// Whether these steps differ only as much as two runs of the old version do.
    pub fn is_noise(&self, old: &Progress, new: &Progress) -> bool {
        distance(old, new) <= self.guard.known(self.number).0
    }

    /// The part of the new version's step that is compared with the old version's.
    pub fn comparable(&self, mut new: Progress, old: &Progress) -> Progress {
        let name = self.new.command(self.number).map_or("", |spec| &spec.name);
        pruning::prune(self.guard.additions(), name, &mut new, old);
        new
    }

    /// Records that both versions have finished with the same result.
    pub fn agreed(&self) {
        self.guard.agreed([self.number], None);
    }

    /// Records that the new version has failed.
    pub fn failed(&self, error: &GuestError) {
        self.guard.failed(self.number, error);
    }

    /// Records differing steps, if that needs no diagnosis. Otherwise returns false.
    pub fn record_known(&self, log: &Log, old: &Progress, new: &Progress) -> bool {
        let is_internal_error = match &new.step {
            Step::Replied(reply) => reply.starts_with(b"-ERR "),
            Step::Responded(response) => response.status == 500,
            Step::Waiting(_) => false,
        };
        if self.may_lack_fields && is_internal_error || use_other_revisions(old, new) {
            return true;
        }
        let cause = match self.guard.known(self.number) {
            (noise, _) if distance(old, new) <= noise => Cause::Nondeterminism(noise),
            (_, true) => Cause::Versions,
            _ => return false,
        };
        self.record(cause, log, old, new);
        true
    }

    /// Replays the procedure to find out whether its steps differ because the versions do, and
    /// records the result. Blocks the thread.
    pub fn diagnose(&self, log: &Log, old: &Progress, new: &Progress) {
        let cause = diagnose((old, new), distance, |probe| {
            Some(self.comparable(self.probe(log, probe)?, old))
        });
        self.record(cause.unwrap_or(Cause::Versions), log, old, new);
    }

    fn probe(&self, log: &Log, probe: Probe) -> Option<Progress> {
        let version = if probe.new { &self.new } else { &self.old };
        let guest = &version.guest;
        let budget = guest.limits().command_budget;
        let replay = |instance: &mut OwnInstance| {
            let (mut course, mut progress) = (Course::default(), None);
            while progress.is_none() && !course.has_left_log() {
                progress = course.run(log, (version, instance), budget, true).ok()?;
            }
            let progress = progress.filter(|_| !course.has_left_log())?;
            Some(progress.as_finished().unwrap_or(progress))
        };
        let mut instance = own_instance(guest, probe.hash_seed).ok()?;
        if probe.warm {
            replay(&mut instance)?;
            instance = match instance.into_shared() {
                Some(mut used) => used
                    .cancel(log.id)
                    .ok()
                    .map(|()| OwnInstance::new(guest, *used))?,
                // A blocked procedure cannot leave its instance.
                None => own_instance(guest, probe.hash_seed).ok()?,
            };
        }
        replay(&mut instance)
    }

    fn record(&self, cause: Cause, log: &Log, old: &Progress, new: &Progress) {
        match cause {
            Cause::Nondeterminism(Distance::Different) => {
                self.guard.tolerate(self.number, Distance::Different);
            }
            Cause::Nondeterminism(noise) => {
                self.guard.tolerate(self.number, noise);
                self.agreed();
            }
            Cause::Versions => {
                let difference = Difference {
                    command: log.name.clone(),
                    key: format!("(round {})", log.rounds.len() + 1),
                    what: Side::Reply,
                    running: describe(new, old),
                    shadow: describe(old, new),
                };
                let example = example::of(&self.guard, log, [old, new], &difference);
                self.guard.differed(self.number, vec![difference], example);
            }
        }
    }
}

/// Whether two steps differ only in that they query different revisions of a search index or total.
/// The deploy has announced that change, and the new revision is not filled yet, so there is
/// nothing to compare.
fn use_other_revisions(old: &Progress, new: &Progress) -> bool {
    fn index_name(index: &[u8]) -> Option<&[u8]> {
        index.split(|byte| *byte == b'@').next()
    }
    let is_revised = |old: &Call, new: &Call| {
        let (Call::Command(old), Call::Command(new)) = (old, new) else {
            return false;
        };
        let indexes = old.args.first().zip(new.args.first());
        // The second argument is the scope of a search or the group of a total. It decides whose
        // records the caller gets, so it must not change unnoticed.
        matches!(old.command.as_str(), "INDEX.SEARCH" | "INDEX.TOTAL")
            && (&old.service, &old.command) == (&new.service, &new.command)
            && old.args.get(1) == new.args.get(1)
            && indexes.is_some_and(|(old, new)| old != new && index_name(old) == index_name(new))
    };
    let (Step::Waiting(calls), Step::Waiting(others)) = (&old.step, &new.step) else {
        return false;
    };
    let pairs = || calls.iter().zip(others);
    calls.len() == others.len()
        && are_operations_alike(&old.operations, &new.operations)
        && pairs().any(|(old, new)| is_revised(old, new))
        && pairs().all(|(old, new)| is_revised(old, new) || are_alike(from_ref(old), from_ref(new)))
}

/// Whether a replayed round takes the logged step. Under a guard, the other version may have taken
/// that, so either one may have additions.
pub(super) fn repeats(replayed: &Progress, logged: &Round, log: &Log) -> bool {
    let Some(additions) = &log.additions else {
        return matches!(&replayed.step, Step::Waiting(calls) if are_alike(calls, &logged.calls))
            && are_operations_alike(&replayed.operations, &logged.operations);
    };
    let mut replayed = replayed.clone();
    let mut logged = Progress {
        operations: logged.operations.clone(),
        step: Step::Waiting(logged.calls.clone()),
    };
    pruning::prune(additions, &log.name, &mut replayed, &logged);
    pruning::prune(additions, &log.name, &mut logged, &replayed);
    distance(&replayed, &logged) < Distance::Different
}

/// Whether two lists have the same calls in the same order. An argument may have its bytes in
/// another order, as two serializations of one hash map have.
fn are_alike(calls: &[Call], others: &[Call]) -> bool {
    let is_alike = |(call, other): (&Call, &Call)| match (call, other) {
        _ if call == other => true,
        (Call::Command(one), Call::Command(other)) => {
            let head = |call: &vnode_wasm::app::Invocation| {
                (
                    call.service.clone(),
                    call.command.clone(),
                    call.args.first().cloned(),
                )
            };
            head(one) == head(other) && sorted(one.args.concat()) == sorted(other.args.concat())
        }
        _ => false,
    };
    calls.len() == others.len() && calls.iter().zip(others).all(is_alike)
}

/// Like [`are_alike`], for operations.
fn are_operations_alike(operations: &[Operation], others: &[Operation]) -> bool {
    let essence = |one: &Operation| {
        let bytes = [one.options.as_bytes(), &one.data].concat();
        (one.id, one.name.clone(), sorted(bytes))
    };
    operations == others
        || operations
            .iter()
            .map(essence)
            .eq(others.iter().map(essence))
}

fn sorted(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.sort_unstable();
    bytes
}

fn distance(one: &Progress, other: &Progress) -> Distance {
    let is_reordered = match (&one.step, &other.step) {
        _ if one == other => return Distance::Same,
        (Step::Waiting(calls), Step::Waiting(others)) => {
            are_alike(calls, others) && are_operations_alike(&one.operations, &other.operations)
        }
        (Step::Replied(reply), Step::Replied(other)) => {
            sorted(reply.clone()) == sorted(other.clone())
        }
        (Step::Responded(one), Step::Responded(other)) => {
            (one.status, &one.headers) == (other.status, &other.headers)
                && sorted(one.body.clone()) == sorted(other.body.clone())
        }
        _ => false,
    };
    match is_reordered {
        true => Distance::Reordered,
        false => Distance::Different,
    }
}

/// Describes a step, with the JSON fields that `other` lacks. It has no values, which may be
/// passwords or tokens.
fn describe(progress: &Progress, other: &Progress) -> String {
    let (step, names) = (&progress.step, names_of(progress));
    let text = match step {
        Step::Waiting(_) if names.is_empty() => "by waiting".into(),
        Step::Waiting(_) if names == names_of(other) => {
            format!("by calling {names} with its own arguments")
        }
        Step::Waiting(_) => format!("by calling {names}"),
        Step::Replied(reply) if reply.starts_with(b"-") => {
            let code = reply.split(|byte| *byte == b' ').next().unwrap_or_default();
            format!(
                "the error {}",
                code.get(1..).unwrap_or_default().escape_ascii()
            )
        }
        Step::Replied(reply) => format!("{} bytes", reply.len()),
        Step::Responded(response) => format!(
            "status {} with {} headers and {} bytes",
            response.status,
            response.headers.len(),
            response.body.len()
        ),
    };
    let own = Vec::from_iter(&fields_of(step) - &fields_of(&other.step)).join(", ");
    let text = match own.is_empty() {
        true => text,
        false => format!("{text}, and only it has the fields {own}"),
    };
    text.escape_debug().take(DESCRIPTION_CHARS_MAX).collect()
}

fn names_of(progress: &Progress) -> String {
    let mut names = Vec::from_iter(progress.operations.iter().map(|one| one.name.as_str()));
    if let Step::Waiting(calls) = &progress.step {
        names.extend(calls.iter().map(name_of));
    }
    names.join(", ")
}

fn name_of(call: &Call) -> &str {
    match call {
        Call::Command(invocation) => &invocation.command,
        Call::HashPassword(_) => "hash-password",
        Call::VerifyPassword(_) => "verify-password",
        Call::SignToken(_) => "sign-token",
        Call::Hmac(_) => "hmac",
        Call::VerifyHmac(_) => "verify-hmac",
    }
}

/// The names of the fields in a step's result, at any depth.
fn fields_of(step: &Step) -> BTreeSet<String> {
    let json = match step {
        Step::Waiting(calls) => {
            let args = calls.iter().flat_map(|call| match call {
                Call::Command(invocation) => invocation.args.as_slice(),
                _ => &[],
            });
            Some(Json::Array(
                args.flat_map(|arg| serde_json::from_slice(arg)).collect(),
            ))
        }
        Step::Replied(reply) => {
            (Value::parse(reply, &ReplyLimits::default()).ok()).map(|one| one.to_json())
        }
        Step::Responded(response) => serde_json::from_slice(&response.body).ok(),
    };
    let (mut fields, mut unvisited) = (BTreeSet::new(), Vec::from_iter(json));
    while let Some(json) = unvisited.pop() {
        match json {
            Json::Array(members) => unvisited.extend(members),
            Json::Object(members) => {
                fields.extend(members.keys().cloned());
                unvisited.extend(members.into_values());
            }
            _ => {}
        }
    }
    fields
}

#[cfg(test)]
mod tests {
    use vnode_wasm::app::{HttpResponse, Invocation};

    use super::*;

    fn response(body: &str) -> Progress {
        let step = Step::Responded(HttpResponse {
            status: 200,
            headers: Vec::new(),
            body: body.into(),
        });
        let operations = Vec::new();
        Progress { operations, step }
    }

    fn waiting(calls: &[(&str, &str)]) -> Progress {
        let call = |(command, args): &(&str, &str)| {
            Call::Command(Invocation {
                service: None,
                command: (*command).into(),
                args: args.split(' ').map(|one| one.as_bytes().into()).collect(),
            })
        };
        let (operations, step) = (Vec::new(), Step::Waiting(calls.iter().map(call).collect()));
        Progress { operations, step }
    }

    #[test]
    fn a_changed_index_excuses_no_other_difference_in_its_round() {
        let old = waiting(&[("INDEX.SEARCH", "text@1 ada"), ("PAY", "ada")]);
        let revised = ("INDEX.SEARCH", "text@2 ada");
        for (calls, is_excused) in [
            (&[revised, ("PAY", "ada")][..], true),
            (&[revised, ("PAY", "bob")], false),
            (&[revised], false),
            (&[("INDEX.SEARCH", "other@2 ada"), ("PAY", "ada")], false),
            (&[("INDEX.SEARCH", "text@2 bob"), ("PAY", "ada")], false),
            (&[("INDEX.TOTAL", "text@2 ada"), ("PAY", "ada")], false),
        ] {
            assert_eq!(use_other_revisions(&old, &waiting(calls)), is_excused);
        }
    }

    #[test]
    fn a_difference_names_an_added_field_but_no_value() {
        let (old, new) = (
            r#"{"user":{"token":"t0p"}}"#,
            r#"{"user":{"token":"t0p","age":3}}"#,
        );
        let (old, new) = (response(old), response(new));
        assert_eq!(distance(&old, &new), Distance::Different);
        let text = "status 200 with 0 headers and 32 bytes, and only it has the fields age";
        assert_eq!(describe(&new, &old), text);
        assert_eq!(
            distance(&response("[1,2]"), &response("[2,1]")),
            Distance::Reordered
        );
    }
}
