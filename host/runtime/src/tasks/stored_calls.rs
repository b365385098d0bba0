//! Finds the stored calls whose arguments a new version refuses: those of timers, messages,
//! response handlers, steps, jobs, running workflows and the items of queues. Nothing is read
//! unless a signature changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vnode::failure::Failure;
use vnode::service::Service;
use vnode::tasks::{Addressed, Purpose};
use vnode_protocol::app::Manifest;
use vnode_protocol::app::arguments::{Arguments, may_differ};
use vnode_protocol::app::host_commands::ITEM_START;
use vnode_protocol::app::renames::FieldNames;
use vnode_protocol::descriptor::Descriptor;
use vnode_protocol::fault::Code;
use vnode_queue::commands::pushed_queue;
use vnode_queue::{Item, State};
use vnode_replica::entities::EntityRequest;
use vnode_replica::tasks::schedules::procedure_of;
use vnode_replica::tasks::{Action, Call, Listing, StoredTask};
use vnode_workflow::commands::Command;

use super::{census, entities, is_own_name, queues, uses_tasks, workflows};
use crate::Runtime;

/// The result of checking the stored calls of a service.
#[derive(Default)]
pub struct Findings {
    /// For each command, one call that is refused and the number of others. It also says if an
    /// outage has prevented the check.
    pub harms: Vec<String>,
    /// Says that an older host cannot list its calls. That does not hold a deploy back.
    pub warning: Option<String>,
}

/// Finds the stored calls of `service` that the `new` version refuses.
pub async fn refused(
    runtime: &Arc<Runtime>,
    service: &Service,
    (descriptor, old): (&Descriptor, &Manifest),
    new: &Manifest,
) -> Findings {
    let names = Vec::from_iter(descriptor.commands.iter().map(|one| one.name.as_str()));
    let fields = FieldNames::of_rollout(&service.settings().config, [old, new]);
    let mut review = Review::new(&names, old, new, &fields);
    if review.changed.is_empty() {
        return Findings::default();
    }
    let searched = search(runtime, service, &mut review).await;
    let (mut harms, mut warning) = (Vec::from_iter(review.findings()), None);
    let unchecked = "the arguments of pending work could not be checked";
    match searched {
        Ok(()) => {}
        Err(failure) if failure.is(Code::Err) || !runtime.is_at_level_4() => {
            warning = Some(format!(
                "{unchecked}, which needs 0.1.4 on every node: {failure}"
            ));
        }
        Err(failure) => harms.push(format!("{unchecked}: {failure}")),
    }
    Findings { harms, warning }
}

/// Judges calls. It does no I/O.
struct Review<'a> {
    /// The commands, procedures and workflows whose parameters may differ.
    changed: BTreeSet<&'a str>,
    old: Arguments<'a>,
    new: Arguments<'a>,
    /// By command, the first refusal and the number of further ones.
    refusals: BTreeMap<String, (String, u64)>,
}

impl<'a> Review<'a> {
    /// `names` are those of all that the old version can run.
    fn new(
        names: &[&'a str],
        old: &'a Manifest,
        new: &'a Manifest,
        fields: &FieldNames,
    ) -> Review<'a> {
        let names = names.iter().copied();
        Review {
            changed: names.filter(|name| may_differ(old, new, name)).collect(),
            old: Arguments::of(old, fields),
            new: Arguments::of(new, fields),
            refusals: BTreeMap::new(),
        }
    }

    /// The name of a task's command, if its parameters have changed.
    fn changed(&self, command: &str) -> Option<&'a str> {
        let name = (procedure_of(command).or(pushed_queue(command))).unwrap_or(command);
        self.changed.get(&*name.to_ascii_uppercase()).copied()
    }

    /// A call that the old version refuses too is not the new one's fault, and must not block it.
    fn judge(&mut self, command: &str, args: &[Vec<u8>], describe: impl FnOnce(&str) -> String) {
        let args = match pushed_queue(command) {
            Some(_) => args.get(ITEM_START..).unwrap_or_default(),
            None => args,
        };
        if let Some(name) = self.changed(command)
            && let Err(why) = self.new.check(name, args)
            && self.old.check(name, args).is_ok()
        {
            let refusal = self.refusals.entry(name.into());
            refusal
                .and_modify(|(_, further)| *further += 1)
                .or_insert_with(|| (format!("{}: {why}", describe(name)), 0));
        }
    }

    /// Judges a task of the service `owner`. `is_target` tells whether a message's receiver, or
    /// else the owner, is the service under review.
    fn judge_task(
        &mut self,
        (owner, queue): (&str, u64),
        action: &Action,
        is_target: impl Fn(Option<&str>) -> bool,
    ) {
        let mut judge =
            |kind: &str, receiver: Option<&str>, (command, args): (&str, &[Vec<u8>])| {
                if is_target(receiver) {
                    self.judge(command, args, |name| {
                        format!("{kind} {name} {}", first_of(args))
                    });
                }
            };
        let message = format!("a pending message from {owner} to");
        match Purpose::in_queue(queue, action) {
            Purpose::Timer { name, run } => {
                let name = str::from_utf8(name).map(|name| format!(" {name:.40?}"));
                let kind = format!("the pending timer{} for", name.unwrap_or_default());
                judge(&kind, None, (&run.command, &run.args));
            }
            Purpose::Message(Addressed { service, run }) => {
                judge(&message, Some(service), (&run.command, &run.args));
            }
            Purpose::ScheduledProcedure {
                service,
                name,
                args,
            } => judge(&message, Some(service), (name, args)),
            Purpose::Request { on_response, .. } => {
                if let Some(run) = on_response {
                    let kind = "a pending request with the response handler";
                    judge(kind, None, (&run.command, &run.args));
                }
            }
            Purpose::WorkflowCall(attempt) => {
                if let Some((vnode_workflow::Call { service, run }, _)) = &attempt.call() {
                    judge(
                        "a workflow's call of",
                        service.as_deref(),
                        (&run.command, &run.args),
                    );
                }
            }
            // The host makes the arguments of these.
            Purpose::IndexUpdate(_)
            | Purpose::IndexRepair(_)
            | Purpose::Mail(_)
            | Purpose::WorkflowTimer(_)
            | Purpose::QueueTimer(_)
            | Purpose::WorkflowRequest(..) => {}
        }
    }

    fn findings(self) -> impl Iterator<Item = String> {
        self.refusals.into_values().map(|(first, further)| {
            let others = (further > 0).then(|| format!(", and {further} more like it"));
            format!(
                "the new version refuses {first}{} (keep accepting the old arguments until that \
                 work has finished, or cancel it)",
                others.unwrap_or_default()
            )
        })
    }
}

/// The key or id of a call.
fn first_of(args: &[Vec<u8>]) -> String {
    let first = args.first().map(|arg| String::from_utf8_lossy(arg));
    format!("{:.80?}", first.unwrap_or_default())
}

async fn search(
    runtime: &Arc<Runtime>,
    service: &Service,
    review: &mut Review<'_>,
) -> Result<(), Failure> {
    let view = runtime.view();
    for owner in runtime.served(&view) {
        if uses_tasks(&view, owner) {
            search_tasks(runtime, (&**owner, service), review).await?;
        }
    }
    if service.is_strong() && runtime.is_at_level_4() {
        let jobs = entities::jobs(runtime, service).await?.jobs;
        for job in jobs.into_iter().filter(|job| job.is_running()) {
            let args = [vec![job.prefix], job.run.args].concat();
            review.judge(&job.run.command, &args, |name| {
                format!("the running job of {name} on {}", first_of(&args))
            });
        }
    }
    let has_changed_workflow = {
        let table = runtime.registry.command_table();
        let serving = table.guest_version(service.index.into());
        let mut declared = serving
            .iter()
            .flat_map(|one| one.guest.manifest().workflows.keys());
        declared.any(|name| review.changed(name).is_some())
    };
    if service.is_strong() && has_changed_workflow {
        let judge = |head: &vnode_workflow::Head| {
            review.judge(&head.name, &head.args, |name| {
                format!("the running workflow {name} {}", first_of(&head.args))
            });
        };
        workflows::unfinished(runtime, service, judge).await?;
    }
    for name in queues::declared(runtime, service).into_keys() {
        if review.changed(&name).is_none() {
            continue;
        }
        // The order is that in which an item passes through the states.
        for state in State::OPEN.into_iter().rev() {
            let judge = |item: Item| {
                review.judge(&name, &item.args, |name| {
                    format!("the {} item {:.80?} of {name}", state.name(), item.id)
                });
            };
            queues::visit(runtime, (service, &name), (state, usize::MAX), judge).await?;
        }
    }
    Ok(())
}

/// Judges the pending tasks of `owner` that call `service`.
async fn search_tasks(
    runtime: &Runtime,
    (owner, service): (&Service, &Service),
    review: &mut Review<'_>,
) -> Result<(), Failure> {
    let is_target = |receiver: Option<&str>| match receiver.filter(|name| !is_own_name(owner, name))
    {
        Some(name) => name.eq_ignore_ascii_case(service.name()),
        None => owner.index == service.index,
    };
    let (census, is_complete) = census::total(runtime, owner).await;
    let is_wanted = |call: &Call| {
        call.command == Command::Step.name() && call.service.is_some()
            || review.changed(&call.command).is_some() && is_target(call.service.as_deref())
    };
    let mut commands = BTreeSet::from_iter(
        census
            .calls
            .into_keys()
            .filter(is_wanted)
            .map(|call| call.command),
    );
    // The census skips ranges that are slow. If it is incomplete for this service, search for all
    // changed commands. Do not do so for another service, whose slow range must not block this
    // deploy.
    if !is_complete && owner.index == service.index {
        commands.extend(review.changed.iter().map(ToString::to_string));
    }
    let size = runtime.ring_size();
    for range in size.partitions().filter(|_| !commands.is_empty()) {
        let (hash, mut after) = (size.hash_range(range).0, None);
        loop {
            let request = EntityRequest::Pending(commands.clone(), after);
            let listing: Listing = entities::call(runtime, owner, hash, &request).await?;
            for StoredTask { version, task } in &listing.tasks {
                after = Some(version.id);
                let decrypt =
                    |context: &[u8], value: &[u8]| runtime.access.keyring.decrypt(context, value);
                if let Some(action) = task.action.decrypted(decrypt) {
                    review.judge_task((owner.name(), version.id.queue), &action, is_target);
                }
            }
            if listing.more_at_ms.is_none() {
                break;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use vnode_protocol::app::Signature;
    use vnode_replica::tasks::{HttpRequest, Invocation};

    use super::*;

    fn with_maximum(maximum: u32) -> Manifest {
        let amount = json!({"type": "integer", "maximum": maximum});
        let signature = Signature {
            parameters: vec![("key".into(), json!({})), ("amount".into(), amount)],
            reply: json!({}),
        };
        Manifest {
            signatures: [("PAY".into(), signature)].into(),
            ..Manifest::default()
        }
    }

    fn tasks(amount: &str) -> [Action; 3] {
        let run = || Invocation {
            command: "PAY".into(),
            args: vec!["k".into(), amount.into()],
        };
        let request = HttpRequest {
            method: "GET".into(),
            url: "https://pay.example".into(),
            headers: Vec::new(),
            body: Vec::new(),
        };
        [
            Action::Timer {
                name: "t".into(),
                at_ms: 0,
                every_ms: None,
                run: run(),
            },
            Action::Message {
                service: "bank".into(),
                run: run(),
            },
            Action::Http {
                request,
                on_response: Some(run()),
            },
        ]
    }

    #[test]
    fn a_task_is_named_if_only_the_new_version_refuses_it() {
        let (old, new) = (with_maximum(100), with_maximum(10));
        assert!(
            Review::new(&["PAY"], &old, &old, &FieldNames::default())
                .changed
                .is_empty()
        );
        let findings = |actions: &[Action], is_target: bool| {
            let mut review = Review::new(&["PAY"], &old, &new, &FieldNames::default());
            for action in actions {
                review.judge_task(("shop", 0), action, |_| is_target);
            }
            String::from_iter(review.findings())
        };
        for (task, kind) in
            tasks("50")
                .into_iter()
                .zip(["timer \"t\" for", "from shop to", "handler"])
        {
            let expected = format!("{kind} PAY \"k\": the argument amount must be at most 10 (");
            assert!(findings(&[task], true).contains(&expected), "{expected}");
        }
        assert!(findings(&tasks("50"), true).contains("and 2 more"));
        for (amount, is_target) in [("5", true), ("500", true), ("50", false)] {
            assert_eq!(findings(&tasks(amount), is_target), "");
        }
    }
}
