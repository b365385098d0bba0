//! Generates calls for every command in a descriptor, without knowing what the commands mean.

use std::collections::BTreeSet;

use vnode_protocol::descriptor::{Aggregate, CommandKind, CommandSpec, Descriptor};
use vnode_wasm::{Guest, Limits};

use super::rig::number;

/// Maximum number of calls in one script. If a guest has too many command pairs for this limit,
/// only a sample is tested.
const STEPS_MAX: usize = 6000;
/// Maximum number of calls with maximum-size arguments in one script, since each such call takes
/// megabytes of memory.
const HUGE_CALLS_MAX: usize = 24;
/// Maximum number of different commands that [`Commands::rows`] uses to write the same row.
const ROW_WRITERS_MAX: usize = 4;

/// One command call in a script.
#[derive(Clone)]
pub(super) struct Step {
    /// The command's position in the descriptor.
    pub(super) command: u16,
    /// The arguments after the command name.
    pub(super) args: Vec<Vec<u8>>,
    /// The step's position in the script, which determines its timestamp, random seed and command
    /// id.
    pub(super) number: u64,
}

/// The kind of arguments to generate for a call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ArgKind {
    Text,
    Integer,
    Binary,
    Tagged,
    Empty,
    Huge,
}

const COMMON_KINDS: [ArgKind; 4] = [
    ArgKind::Text,
    ArgKind::Integer,
    ArgKind::Binary,
    ArgKind::Tagged,
];
const EXTREME_KINDS: [ArgKind; 2] = [ArgKind::Empty, ArgKind::Huge];

/// Generates test scripts that call a guest's commands. The generated arguments respect the guest's
/// size limits.
pub(super) struct Commands<'a> {
    descriptor: &'a Descriptor,
    limits: &'a Limits,
    /// The descriptor lists procedures too, but no vnode runs them.
    procedures: &'a BTreeSet<String>,
    left_out: &'a BTreeSet<u16>,
}

impl<'a> Commands<'a> {
    pub(super) fn new(guest: &'a Guest, left_out: &'a BTreeSet<u16>) -> Commands<'a> {
        Commands {
            descriptor: guest.descriptor(),
            limits: guest.limits(),
            procedures: &guest.manifest().procedures,
            left_out,
        }
    }

    /// Iterates over the guest's commands, each with its index in the descriptor.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u16, &'a CommandSpec)> {
        let commands = self.descriptor.commands.iter().enumerate();
        let (procedures, left_out) = (self.procedures, self.left_out);
        commands
            .filter(move |(_, spec)| !procedures.contains(&spec.name))
            .map(|(position, spec)| (number(position), spec))
            .filter(move |(position, _)| !left_out.contains(position))
    }

    /// Generates calls of each command with varying argument counts, argument kinds and option
    /// keywords. If the guest has many commands, the calls with maximum-size arguments are sampled.
    pub(super) fn shapes(&self) -> Vec<Step> {
        let huge_calls: usize = self.iter().map(|(_, spec)| counts(spec).count()).sum();
        let every = huge_calls.div_ceil(HUGE_CALLS_MAX).max(1);
        let mut is_sampled = (0..every).cycle().map(|nth| nth == 0);
        let mut calls = Vec::new();
        for (command, spec) in self.iter() {
            for words in COMMON_KINDS.into_iter().chain(EXTREME_KINDS) {
                for count in counts(spec) {
                    if words != ArgKind::Huge || is_sampled.next() == Some(true) {
                        calls.push((command, self.args(spec, count, words)));
                    }
                }
            }
            calls.extend(
                self.with_keywords(spec)
                    .into_iter()
                    .map(|args| (command, args)),
            );
        }
        numbered(calls)
    }

    /// Lazily generates one call per command. Each call has as few arguments as possible, and every
    /// argument has the maximum size.
    pub(super) fn huge(&self) -> impl Iterator<Item = Step> {
        (1..)
            .zip(self.iter())
            .filter_map(|(number, (command, spec))| {
                Some(Step {
                    command,
                    args: self.args(spec, counts(spec).next()?, ArgKind::Huge),
                    number,
                })
            })
    }

    /// Generates pairs of calls on one key: a write command followed by any command. The calls from
    /// [`Self::shapes`] are added after the pairs.
    pub(super) fn pairs(&self) -> Vec<Step> {
        let (mut firsts, mut seconds) = (Vec::new(), Vec::new());
        for (command, spec) in self.iter() {
            let calls = || counts(spec).map(|count| (command, spec, count));
            firsts.extend(calls().take(usize::from(spec.writes())));
            seconds.extend(calls().take(2));
        }
        let pairs = COMMON_KINDS.len() * firsts.len() * seconds.len();
        let every = (2 * pairs).div_ceil(STEPS_MAX).max(1);
        let mut is_sampled = (0..every).cycle().map(|nth| nth == 0);
        let mut calls = Vec::new();
        for words in COMMON_KINDS {
            for first in &firsts {
                for second in seconds.iter().filter(|_| is_sampled.next() == Some(true)) {
                    for &(command, spec, count) in [first, second] {
                        calls.push((command, self.args(spec, count, words)));
                    }
                }
            }
        }
        calls.extend(
            self.shapes()
                .into_iter()
                .map(|step| (step.command, step.args)),
        );
        numbered(calls)
    }

    /// Generates read and coverage calls for the keys that the other scripts may have written.
    pub(super) fn reads(&self) -> Vec<Step> {
        let is_read = |kind| matches!(kind, CommandKind::Read | CommandKind::Coverage);
        let steps = self.shapes().into_iter();
        let reads = steps.filter(|step| {
            self.spec(step.command)
                .is_some_and(|spec| is_read(spec.kind))
        });
        numbered(reads.map(|step| (step.command, step.args)).collect())
    }

    /// Generates three calls of each write command that takes a key: with text, integer and binary
    /// arguments.
    pub(super) fn writes(&self) -> Vec<Step> {
        let mut calls = Vec::new();
        for words in [ArgKind::Text, ArgKind::Integer, ArgKind::Binary] {
            for (command, spec) in self.iter() {
                let keyed = matches!(spec.kind, CommandKind::Write | CommandKind::Each);
                if let (true, Some(least)) = (keyed, counts(spec).next()) {
                    calls.push((command, self.args(spec, least, words)));
                }
            }
        }
        numbered(calls)
    }

    /// Like [`Self::writes`], but with values that differ for each `writer`.
    pub(super) fn writes_of(&self, writer: u64) -> Vec<Step> {
        let mut steps = self.writes();
        for step in &mut steps {
            for word in &mut step.args {
                if *word == self.value(ArgKind::Text) {
                    word.extend_from_slice(writer.to_string().as_bytes());
                } else if *word == self.value(ArgKind::Integer) {
                    *word = (3 + writer).to_string().into_bytes();
                } else if *word == self.value(ArgKind::Binary) {
                    word.push(u8::try_from(writer).unwrap_or(0));
                }
            }
        }
        steps
    }

    /// Generates calls that write `count` rows with values of `bytes` bytes, using each command
    /// that takes a key and a value. If there are many such commands, each writes only some of the
    /// rows.
    pub(super) fn rows(&self, count: usize, bytes: usize) -> Vec<Step> {
        let mut writers = Vec::new();
        for (command, spec) in self
            .iter()
            .filter(|(_, spec)| spec.kind == CommandKind::Write)
        {
            let Some(least) = counts(spec).next() else {
                continue;
            };
            let keys: Vec<usize> = spec.key_positions(least).collect();
            if keys.len() == 1 && least >= 3 {
                writers.push((command, least, keys));
            }
        }
        let every = writers.len().div_ceil(ROW_WRITERS_MAX);
        let mut calls = Vec::new();
        for (writer, (command, least, keys)) in writers.into_iter().enumerate() {
            for nth in (writer % every..count).step_by(every) {
                let word = |position| {
                    if keys.contains(&position) {
                        format!("row:{nth}").into_bytes()
                    } else {
                        vec![b'v'; bytes]
                    }
                };
                calls.push((command, (1..least).map(word).collect()));
            }
        }
        numbered(calls)
    }

    /// Generates one call of each coverage command. Coverage commands that write come last.
    pub(super) fn coverage(&self) -> Vec<Step> {
        let of = |kind| self.iter().filter(move |(_, spec)| spec.kind == kind);
        let both = of(CommandKind::Coverage).chain(of(CommandKind::CoverageWrite));
        let calls = both.filter_map(|(command, spec)| {
            let least = counts(spec).next()?;
            Some((command, self.args(spec, least, ArgKind::Integer)))
        });
        numbered(calls.collect())
    }

    /// Returns the spec of the command at this index in the descriptor.
    pub(super) fn spec(&self, command: u16) -> Option<&'a CommandSpec> {
        self.descriptor.commands.get(usize::from(command))
    }

    /// Formats a call for an error message.
    pub(super) fn show(&self, step: &Step) -> String {
        let name = self
            .spec(step.command)
            .map_or("?", |spec| spec.name.as_str());
        let words = step.args.iter().map(|word| preview(word));
        std::iter::once(name.to_owned())
            .chain(words)
            .collect::<Vec<_>>()
            .join(" ")
    }

    fn args(&self, spec: &CommandSpec, count: usize, words: ArgKind) -> Vec<Vec<u8>> {
        let keys: Vec<usize> = spec.key_positions(count).collect();
        let word = |position: usize| match keys.iter().position(|key| *key == position) {
            Some(nth) => self.key(words, nth),
            // Always pass a numeric cursor, because the host rejects other cursors before they
            // reach a guest.
            None if position == 1 && spec.aggregate == Aggregate::Cursor => b"0".to_vec(),
            None => self.value(words),
        };
        (1..count).map(word).collect()
    }

    /// Generates the `nth` key of a call. All keys of a call are equal or share a tag, so that they
    /// are in one partition.
    fn key(&self, words: ArgKind, nth: usize) -> Vec<u8> {
        match words {
            ArgKind::Text => b"key".to_vec(),
            ArgKind::Integer => b"17".to_vec(),
            ArgKind::Binary => b"\0\xff\r\n{}key".to_vec(),
            ArgKind::Tagged => format!("{{tag}}{nth}").into_bytes(),
            ArgKind::Empty => Vec::new(),
            ArgKind::Huge => vec![b'k'; self.limits.key_bytes_max],
        }
    }

    fn value(&self, words: ArgKind) -> Vec<u8> {
        match words {
            ArgKind::Text | ArgKind::Tagged => b"some value".to_vec(),
            ArgKind::Integer => b"3".to_vec(),
            ArgKind::Binary => (0..=255).collect(),
            ArgKind::Empty => Vec::new(),
            ArgKind::Huge => vec![b'v'; self.limits.value_bytes_max],
        }
    }

    /// Generates calls with options. The upper-case words in the command's syntax string are used
    /// as option keywords.
    fn with_keywords(&self, spec: &CommandSpec) -> Vec<Vec<Vec<u8>>> {
        let Some(least) = counts(spec).next() else {
            return Vec::new();
        };
        let start = self.args(spec, least, ArgKind::Integer);
        let keyword =
            |word: &&str| word.len() > 1 && word.bytes().all(|byte| byte.is_ascii_uppercase());
        let words = spec.syntax.split(|c: char| !c.is_ascii_alphanumeric());
        let mut calls = Vec::new();
        for word in words.filter(keyword) {
            for value in [Some("1"), Some("-1"), Some("a*"), Some(""), None] {
                let mut args = start.clone();
                args.push(word.into());
                args.extend(value.map(|value| value.as_bytes().to_vec()));
                if spec.takes(args.len() + 1) && !spec.runs_per_key(args.len() + 1) {
                    calls.push(args);
                }
            }
        }
        calls
    }
}

/// Returns the argument counts to test a command with, in ascending order. The counts include the
/// command name.
fn counts(spec: &CommandSpec) -> impl Iterator<Item = usize> {
    let least = spec.arity.unsigned_abs() as usize;
    let more: &[usize] = if spec.arity < 0 { &[0, 1, 2, 6] } else { &[0] };
    let counts = more.iter().map(move |more| least + more);
    counts.filter(|count| spec.takes(*count) && !spec.runs_per_key(*count))
}

fn numbered(calls: Vec<(u16, Vec<Vec<u8>>)>) -> Vec<Step> {
    let steps = (1..).zip(calls);
    steps
        .map(|(number, (command, args))| Step {
            command,
            args,
            number,
        })
        .collect()
}

/// Formats a prefix of the bytes as one line of escaped text.
pub(super) fn preview(bytes: &[u8]) -> String {
    const LONGEST: usize = 48;
    let start = bytes.get(..LONGEST).unwrap_or(bytes);
    let text = start.escape_ascii();
    if bytes.len() > LONGEST {
        format!("{text}... ({} bytes)", bytes.len())
    } else if bytes.is_empty() {
        "\"\"".to_owned()
    } else {
        text.to_string()
    }
}
