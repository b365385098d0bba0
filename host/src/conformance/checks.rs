//! The conformance checks that run a script of calls and examine the replies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vnode_protocol::descriptor::{Aggregate, CommandKind, CommandSpec};
use vnode_protocol::resp::builtin::is_http;
use vnode_protocol::resp::catalog::{Catalog, GuestCommand};
use vnode_wasm::Guest;

use super::Verdict;
use super::rig::{Plan, Rig, StepResult, Values};
use super::script::{Commands, Step, preview};

/// A fragment of the error that the host returns when a command that is declared read-only tries to
/// write.
const READ_ONLY: &[u8] = b"declared as one that does not write";
/// Number of rows written to test coverage commands on a large data set. It exceeds the page size
/// of every built-in guest.
const MANY_ROWS: usize = 2500;
/// Number of rows written to test coverage commands on large values.
const LARGE_ROWS: usize = 12;
/// Maximum total number of reads whose replies the handoff check compares.
const HANDOFF_READS_MAX: usize = 6000;
/// Number of hash seeds that are tried to vary the iteration order of the guest's hash maps. One
/// other seed is not enough, because it leaves the order of a two-entry map unchanged half of the
/// time.
const HASH_SEEDS: u64 = 4;

/// A conformance run for one guest.
pub(super) struct Run<'a> {
    guest: &'a Arc<Guest>,
    /// Commands that failed the conformance check of their arguments. Later checks skip these
    /// commands.
    broken: BTreeSet<u16>,
}

pub(super) type Checked = Result<Verdict, String>;

impl<'a> Run<'a> {
    /// Starts the guest once on every partition.
    pub(super) fn new(guest: &'a Arc<Guest>) -> Result<Run<'a>, String> {
        Rig::new(guest, Plan::USUAL)?;
        Ok(Run {
            guest,
            broken: BTreeSet::new(),
        })
    }

    /// The guest's commands, without those that have failed the check of arguments.
    pub(super) fn commands(&self) -> Commands<'_> {
        Commands::new(self.guest, &self.broken)
    }

    fn rig(&self, plan: Plan) -> Result<Rig, String> {
        Rig::new(self.guest, plan)
    }

    /// Validates the guest's descriptor, and reports command names that clash with built-in
    /// commands or look like HTTP requests.
    pub(super) fn descriptor(&self) -> Checked {
        let descriptor = self.guest.descriptor();
        let writes = descriptor
            .commands
            .iter()
            .filter(|spec| spec.writes())
            .count();
        let commands = descriptor.commands.len();
        descriptor.check().map_err(|error| error.to_string())?;
        let service = descriptor.name.to_ascii_uppercase();
        let names = descriptor.commands.iter().map(|spec| spec.name.as_str());
        if let Some(name) = names.clone().find(|name| is_http(name.as_bytes())) {
            return Err(format!(
                "the command name {name} looks like an HTTP request, so the RESP listener would \
                 close the connection; rename the command, or have clients send {service}.{name}"
            ));
        }
        let catalog = Catalog::new(vec![Arc::clone(descriptor)]);
        let is_hidden = |(command, _): &(usize, &str)| {
            !catalog.has_short_name(GuestCommand {
                service: 0,
                command: *command,
            })
        };
        let hidden = names.enumerate().filter(is_hidden);
        let hidden = hidden.map(|(_, name)| {
            format!("; {name} is built in, so clients have to send {service}.{name}")
        });
        let hidden = String::from_iter(hidden);
        let detail = format!("{commands} commands, {writes} of them write{hidden}");
        Ok(Verdict::Passed(detail))
    }

    /// Checks that every command returns a reply or an error, whatever its arguments.
    pub(super) fn arguments(&mut self) -> Checked {
        let commands = self.commands();
        let mut broken: BTreeMap<u16, String> = BTreeMap::new();
        let (mut calls, mut refused, mut largest) = (0, 0, 0);
        // Run three scripts: each command with varied arguments, each command after each write
        // command, and each command with maximum-size arguments.
        let scripts: [Box<dyn Iterator<Item = Step>>; 3] = [
            Box::new(commands.shapes().into_iter()),
            Box::new(commands.pairs().into_iter()),
            Box::new(commands.huge()),
        ];
        for steps in scripts {
            let mut rig = self.rig(Plan::USUAL)?;
            for step in steps {
                if broken.contains_key(&step.command) {
                    continue;
                }
                let heard = rig.play(&step);
                calls += 1;
                refused += usize::from(heard.reply.starts_with(b"-"));
                largest = largest.max(heard.reply.len());
                if let Some(trouble) = heard.trouble {
                    let problems = format!("{}: {trouble}", commands.show(&step));
                    broken.insert(step.command, problems);
                }
            }
        }
        let count = commands.iter().count();
        let problems: Vec<&str> = broken.values().map(String::as_str).collect();
        let failed = problems.join("; ");
        self.broken = broken.into_keys().collect();
        if failed.is_empty() {
            return Ok(Verdict::Passed(format!(
                "{count} commands, {calls} calls, {refused} refused, largest reply {largest} bytes"
            )));
        }
        Err(failed)
    }

    /// Checks commands whose replies the host combines across vnodes, for example by summing them.
    /// Each reply must have the type that the declared aggregate needs.
    pub(super) fn aggregates(&self) -> Checked {
        let (commands, rig) = (&self.commands(), &mut self.rig(Plan::USUAL)?);
        let mut calls = 0;
        for step in commands.pairs() {
            let Some(spec) = commands.spec(step.command) else {
                continue;
            };
            let covers = spec.covers();
            let heard = rig.play(&step);
            let wanted: &[u8] = match spec.aggregate {
                Aggregate::Sum => b":",
                Aggregate::Concat if !covers => b"*",
                _ => continue,
            };
            calls += 1;
            let fits = heard.reply.starts_with(wanted) || heard.reply.starts_with(b"-");
            if !fits {
                return Err(format!(
                    "{} returned {}, which cannot be combined with the declared aggregate {:?}",
                    commands.show(&step),
                    preview(&heard.reply),
                    spec.aggregate
                ));
            }
        }
        Ok(match calls {
            0 => Verdict::Skipped("the guest has no command whose replies are aggregated".into()),
            _ => Verdict::Passed(format!("{calls} calls")),
        })
    }

    /// Checks that the batch interface and the typed interface give the same replies and writes.
    pub(super) fn interfaces(&self) -> Checked {
        if !self.guest.has_batch() {
            return Ok(Verdict::Skipped(
                "the guest does not export the batch interface".into(),
            ));
        }
        let (commands, packed) = (&self.commands(), &mut self.rig(Plan::USUAL)?);
        let steps = commands.pairs();
        let alone = |plan| -> Result<(Rig, Vec<StepResult>), String> {
            let mut rig = self.rig(plan)?;
            let heard = rig.play_each(&steps);
            Ok((rig, heard))
        };
        let (typed, one_by_one) = alone(Plan::TYPED)?;
        let (other, again) = alone(Plan::USUAL)?;
        let names = ["the typed interface", "the batch interface"];
        same_replies(commands, &steps, &one_by_one, &again, names)?;
        same_values(&typed.values()?, &other.values()?, names)?;
        // Batching changes write sequence numbers, and some replies include these numbers in a
        // causal context. Find the commands with such replies, and exclude them from the
        // comparison.
        let (_, renumbered) = alone(Plan {
            writes_from: 7,
            ..Plan::USUAL
        })?;
        let together = packed.play_together(&steps);
        let shows_context: BTreeSet<u16> = steps
            .iter()
            .zip(one_by_one.iter().zip(&renumbered))
            .filter(|(_, (a, b))| a.reply != b.reply)
            .map(|(step, _)| step.command)
            .collect();
        let names = [
            "the typed interface",
            "the batch interface with several commands",
        ];
        let comparable = |step: &Step| !shows_context.contains(&step.command);
        same_replies_where(comparable, commands, &steps, &one_by_one, &together, names)?;
        same_values(&typed.values()?, &packed.values()?, names)?;
        let count = packed.packed();
        Ok(match count {
            0 => Verdict::Skipped(
                "the guest's batch interface handles no command itself, so all commands use \
                 the typed interface"
                    .into(),
            ),
            _ => Verdict::Passed(format!(
                "{count} commands support batching; {} calls were compared between the batch \
                 and typed interfaces",
                steps.len()
            )),
        })
    }

    /// Checks that the same commands give the same replies and stored bytes.
    pub(super) fn determinism(&self) -> Checked {
        let (commands, first) = (&self.commands(), &mut self.rig(Plan::USUAL)?);
        let mut second = self.rig(Plan::USUAL)?;
        let steps = commands.pairs();
        let once = first.play_together(&steps);
        let again = second.play_together(&steps);
        same_replies(commands, &steps, &once, &again, ["first", "second"])?;
        let (rows, others) = (first.bytes(), second.bytes());
        if rows != others {
            return Err("two runs of the same commands stored different bytes".into());
        }
        self.hash_map_orders(commands, &steps).map_err(|why| {
            format!(
                "{why}; the result depends on hash map iteration order, so a rollout cannot \
                 compare the results of two versions; use a BTreeMap, or sort the items"
            )
        })?;
        Ok(Verdict::Passed(format!(
            "ran {} calls twice, then with {HASH_SEEDS} different hash map iteration orders; \
             compared {} rows",
            steps.len(),
            rows.len()
        )))
    }

    /// Checks that replies and values do not depend on the iteration order of the guest's hash
    /// maps.
    fn hash_map_orders(&self, commands: &Commands<'_>, steps: &[Step]) -> Result<(), String> {
        let play = |hash_seed| -> Result<(Vec<StepResult>, Values), String> {
            // Use the typed interface, because the hash seed does not apply to the guest instance
            // that runs batch calls.
            let plan = Plan {
                hash_seed,
                ..Plan::TYPED
            };
            let mut rig = self.rig(plan)?;
            Ok((rig.play_together(steps), rig.values()?))
        };
        let (first, names) = (play(0)?, ["one instance", "another"]);
        for hash_seed in 1..HASH_SEEDS {
            let other = play(hash_seed)?;
            same_replies(commands, steps, &first.0, &other.0, names)?;
            same_values(&first.1, &other.1, names)?;
        }
        Ok(())
    }

    /// Checks that results do not depend on the guest's in-memory state, by restarting the guest
    /// instance before every call.
    pub(super) fn restart(&self) -> Checked {
        let (commands, lasting) = (&self.commands(), &mut self.rig(Plan::USUAL)?);
        let mut fresh = self.rig(Plan {
            restarts: true,
            ..Plan::USUAL
        })?;
        let steps = commands.pairs();
        let once = lasting.play_each(&steps);
        let again = fresh.play_each(&steps);
        let names = ["one instance", "a new guest instance for each call"];
        // Skip commands of kind `Any`. They are not tied to a partition, so their replies may
        // depend on which instance ran them.
        let placed = |step: &Step| {
            commands
                .spec(step.command)
                .is_some_and(|spec| spec.kind != CommandKind::Any)
        };
        same_replies_where(placed, commands, &steps, &once, &again, names)?;
        same_values(&lasting.values()?, &fresh.values()?, names)?;
        Ok(Verdict::Passed(format!(
            "ran each of {} calls in a fresh guest instance",
            steps.len()
        )))
    }

    /// Checks that another node with the same rows gives the same replies to reads.
    pub(super) fn handoff(&self) -> Checked {
        let (commands, from) = (&self.commands(), &mut self.rig(Plan::USUAL)?);
        let reads = commands.reads();
        if reads.is_empty() {
            return Ok(Verdict::Skipped("no command reads".into()));
        }
        let (mut rows, mut compared) = (0, 0);
        // Test each write command on a fresh node, because a later command could delete the
        // rows that it wrote.
        let writes = commands.writes();
        let every = (writes.len() * reads.len()).div_ceil(HANDOFF_READS_MAX);
        for (nth, write) in writes.iter().enumerate() {
            *from = self.rig(Plan::USUAL)?;
            from.play(write);
            let written = from.values()?.len();
            if written == 0 {
                continue;
            }
            let other = Plan {
                actor: 5000,
                node: "b@conformance",
                ..Plan::USUAL
            };
            let mut to = from.handed_over(other)?;
            // If the guest has many commands, compare only a sample of the read commands, and
            // use a different sample after each write.
            let share = reads.iter().skip(nth % every).step_by(every);
            let reads: Vec<Step> = share.cloned().collect();
            let here = from.play_each(&reads);
            let there = to.play_each(&reads);
            same_replies(commands, &reads, &here, &there, ["before", "after"])?;
            rows += written;
            compared += reads.len();
        }
        Ok(match rows {
            0 => Verdict::Skipped("none of the guest's commands stored a row".into()),
            _ => Verdict::Passed(format!(
                "handed off {rows} rows and compared {compared} reads afterwards"
            )),
        })
    }

    /// Checks that commands declared read-only do not try to write.
    pub(super) fn reads(&self) -> Checked {
        let (commands, rig) = (&self.commands(), &mut self.rig(Plan::USUAL)?);
        let mut calls = 0;
        let mut typed = self.rig(Plan::TYPED)?;
        for step in commands.pairs() {
            let heard = [rig.play(&step), typed.play(&step)];
            if commands.spec(step.command).is_none_or(CommandSpec::writes) {
                continue;
            }
            calls += 2;
            let tried = |heard: &StepResult| {
                heard
                    .reply
                    .windows(READ_ONLY.len())
                    .any(|part| part == READ_ONLY)
            };
            if heard.iter().any(tried) {
                return Err(format!("{} tried to write", commands.show(&step)));
            }
        }
        Ok(match calls {
            0 => Verdict::Skipped("every command writes".into()),
            _ => Verdict::Passed(format!("{calls} calls")),
        })
    }

    /// Checks that coverage commands finish within the page limits, both with many rows and with
    /// large rows.
    pub(super) fn many_rows(&self) -> Checked {
        let large = self.guest.limits().value_bytes_max / 2;
        let (commands, rig) = (&self.commands(), &mut self.rig(Plan::USUAL)?);
        let covers = commands.coverage();
        if covers.is_empty() {
            return Ok(Verdict::Skipped("no coverage command".into()));
        }
        let mut most = 0;
        for (count, bytes) in [(MANY_ROWS, 64), (LARGE_ROWS, large)] {
            *rig = self.rig(Plan::USUAL)?;
            rig.play_together(&commands.rows(count, bytes));
            let rows = rig.values()?.len();
            most = most.max(rows);
            for step in &covers {
                if let Some(trouble) = rig.play(step).trouble {
                    let call = commands.show(step);
                    return Err(format!(
                        "{call} failed with {rows} stored rows of {bytes} bytes each: \
                         {trouble}"
                    ));
                }
            }
        }
        Ok(match most {
            0 => Verdict::Skipped("the guest has no command that accepts a key and a value".into()),
            _ => Verdict::Passed(format!(
                "ran {} coverage commands, first over {most} rows and then over rows with \
                 {large}-byte values",
                covers.len()
            )),
        })
    }
}

fn same_replies(
    commands: &Commands<'_>,
    steps: &[Step],
    one: &[StepResult],
    other: &[StepResult],
    names: [&str; 2],
) -> Result<(), String> {
    same_replies_where(|_| true, commands, steps, one, other, names)
}

fn same_replies_where(
    comparable: impl Fn(&Step) -> bool,
    commands: &Commands<'_>,
    steps: &[Step],
    one: &[StepResult],
    other: &[StepResult],
    names: [&str; 2],
) -> Result<(), String> {
    for (step, (a, b)) in steps.iter().zip(one.iter().zip(other)) {
        if let Some(trouble) = a.trouble.as_ref().or(b.trouble.as_ref()) {
            return Err(format!("{}: {trouble}", commands.show(step)));
        }
        if comparable(step) && a.reply != b.reply {
            return Err(format!(
                "{} (call {}): {} returned {}, but {} returned {}",
                commands.show(step),
                step.number,
                names[0],
                preview(&a.reply),
                names[1],
                preview(&b.reply)
            ));
        }
    }
    Ok(())
}

fn same_values(one: &Values, other: &Values, names: [&str; 2]) -> Result<(), String> {
    let keys: BTreeSet<_> = one.keys().chain(other.keys()).collect();
    let differs = |at: &&&_| one.get(**at) != other.get(**at);
    let Some(at) = keys.iter().find(differs) else {
        return Ok(());
    };
    let shown = |values: &Values| match values.get(*at) {
        None => "nothing".to_owned(),
        Some(values) => Vec::from_iter(values.iter().map(|one| preview(one))).join(" and "),
    };
    Err(format!(
        "the value of key {} differs: {} stored {}, but {} stored {}",
        preview(&at.1),
        names[0],
        shown(one),
        names[1],
        shown(other)
    ))
}
