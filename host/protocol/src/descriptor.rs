//! What a guest says of itself, checked once at load: its name, its commands, and how they travel.
//!
//! The types mirror `wit/vnode.wit`. Everything past this module may rely on the checks: names are well formed, arities
//! and key positions agree, and each kind has the aggregate that it needs.

pub mod changes;
mod details;

use serde::Serialize;

pub use self::details::Details;

/// What a guest is. See `descriptor` in wit/vnode.wit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Descriptor {
    /// Name of the service.
    pub name: String,
    /// Version of the guest, for people.
    pub version: String,
    /// Oldest schema of stored values that the guest reads.
    pub schema_reads_from: u32,
    /// Schema that it writes, the newest that it reads.
    pub schema_writes: u32,
    /// What becomes of concurrent versions.
    pub merge: MergePolicy,
    /// Its commands, in the order that `handle-batch` counts them.
    pub commands: Vec<CommandSpec>,
    /// Replication, if the guest asks for its own.
    #[serde(flatten)]
    pub quorum: Quorum,
}

/// Replicas, and how many of them a read and a write wait for. `None` is the level above: service, then cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Quorum {
    /// Replicas of each key.
    pub n: Option<u32>,
    /// Replicas that a read waits for.
    pub r: Option<u32>,
    /// Replicas that a write waits for.
    pub w: Option<u32>,
}

/// One command. See `command-spec` in wit/vnode.wit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CommandSpec {
    /// Upper case.
    pub name: String,
    /// One line for people.
    pub summary: String,
    /// Arguments in a line, as in Redis' documentation.
    pub syntax: String,
    /// Number of words with the name; -N means N or more.
    pub arity: i32,
    /// How it travels.
    pub kind: CommandKind,
    /// Which arguments are keys.
    pub keys: Option<KeyRange>,
    /// Whether it never looks at the values under its keys.
    pub blind: bool,
    /// What becomes of several replies.
    pub aggregate: Aggregate,
    /// Replication, if not the service's.
    #[serde(flatten)]
    pub quorum: Quorum,
}

/// How a command travels. See `command-kind` in wit/vnode.wit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum CommandKind {
    /// Once, on the merged view; may not write.
    Read,
    /// Once, on the coordinating replica; its batch goes to the others.
    Write,
    /// On every replica of the preference list.
    Each,
    /// On a minimal set of vnodes that covers the ring.
    Coverage,
    /// The same, and may write; its batches go to the other replicas.
    CoverageWrite,
    /// Without a key on a random partition.
    Any,
}

/// Which arguments are keys, as Redis counts them: the command's name is 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct KeyRange {
    /// Position of the first key, at least 1.
    pub first: u32,
    /// Position of the last key; -1 is the last argument.
    pub last: i32,
    /// Distance from one key to the next, at least 1.
    pub step: u32,
    /// Put in front of a key when it is hashed; only for [`CommandKind::Any`].
    pub prefix: String,
}

/// What several replies become. See `aggregate` in wit/vnode.wit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Aggregate {
    /// There is only ever one.
    Single,
    /// Integers are added.
    Sum,
    /// Arrays are joined.
    Concat,
    /// The first reply, once all are ok.
    AllOk,
    /// A page of a scan with a cursor as in Redis SCAN.
    Cursor,
}

/// What becomes of concurrent versions of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum MergePolicy {
    /// The latest by clock stays, the others are lost.
    LastWrite,
    /// All stay until a write replaces them.
    Siblings,
    /// The guest's `merge` joins them.
    Custom,
}

/// A descriptor that cannot be served. The message names the field and what it should be.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum DescriptorError {
    /// The service's name has other characters, or none.
    #[error(
        "service name {0:?} must be 1 to 32 letters, digits, `-` or `_`, starting with a letter"
    )]
    ServiceName(String),
    /// The service's name is the host's own.
    #[error("service name {0:?} is the host's own, as in VNODE.RING; choose another NAME")]
    Reserved(String),
    /// No command at all, or more than the host takes.
    #[error("a guest must have 1 to {max} commands, this one has {count}")]
    CommandCount {
        /// Commands declared.
        count: usize,
        /// Most that the host takes.
        max: usize,
    },
    /// A command's name has other characters, or none.
    #[error(
        "command name {0:?} must be 1 to 32 of A-Z, 0-9, `.`, `-` or `_`, starting with a letter"
    )]
    CommandName(String),
    /// Two commands have one name.
    #[error("command {0} is declared twice")]
    Twice(String),
    /// Something about one command does not fit together.
    #[error("command {command}: {why}")]
    Command {
        /// Its name.
        command: String,
        /// What is wrong, and what would be right.
        why: String,
    },
    /// The schema range is empty.
    #[error("schema-reads-from {from} is newer than schema-writes {writes}")]
    Schema {
        /// Oldest schema read.
        from: u32,
        /// Schema written.
        writes: u32,
    },
}

/// Most commands of one guest; `handle-batch` counts them in 16 bits, people in fewer.
pub const COMMANDS_MAX: usize = 256;

/// Commands of the host's own begin with it.
const RESERVED: &str = "vnode";

/// Checks that a service may have this name.
pub fn check_service_name(name: &str) -> Result<(), DescriptorError> {
    if !is_name(name, |c| c.is_ascii_alphanumeric() || c == '-' || c == '_') {
        return Err(DescriptorError::ServiceName(name.to_owned()));
    }
    if name.eq_ignore_ascii_case(RESERVED) {
        return Err(DescriptorError::Reserved(name.to_owned()));
    }
    Ok(())
}

impl Descriptor {
    /// Checks that the descriptor can be served.
    pub fn check(&self) -> Result<(), DescriptorError> {
        check_service_name(&self.name)?;
        if self.schema_reads_from > self.schema_writes {
            return Err(DescriptorError::Schema {
                from: self.schema_reads_from,
                writes: self.schema_writes,
            });
        }
        if self.commands.is_empty() || self.commands.len() > COMMANDS_MAX {
            return Err(DescriptorError::CommandCount {
                count: self.commands.len(),
                max: COMMANDS_MAX,
            });
        }
        let mut names = std::collections::BTreeSet::new();
        for command in &self.commands {
            if !names.insert(command.name.as_str()) {
                return Err(DescriptorError::Twice(command.name.clone()));
            }
            command.check()?;
        }
        Ok(())
    }

    /// The command of that name, whatever its case, and its position.
    pub fn command(&self, name: &str) -> Option<(usize, &CommandSpec)> {
        self.commands
            .iter()
            .enumerate()
            .find(|(_, spec)| spec.name.eq_ignore_ascii_case(name))
    }
}

impl CommandSpec {
    /// Whether the other says the same to whoever runs it; what people read may differ.
    pub fn is_as(&self, other: &CommandSpec) -> bool {
        let unread = |spec: &CommandSpec| CommandSpec {
            summary: String::new(),
            syntax: String::new(),
            ..spec.clone()
        };
        unread(self) == unread(other)
    }

    /// Whether a call of so many words, the name included, agrees with the arity, and no key lacks a word where it runs once for
    /// each.
    pub fn takes(&self, words: usize) -> bool {
        let arity = self.arity.unsigned_abs() as usize;
        let enough = if self.arity < 0 {
            words >= arity
        } else {
            words == arity
        };
        enough && (self.aggregate == Aggregate::Single || self.behind_keys(words) <= words)
    }

    /// Whether it looks at the values under its keys.
    pub fn looks(&self) -> bool {
        self.keys.is_some() && !self.blind
    }

    /// Whether it is about the whole ring.
    pub fn covers(&self) -> bool {
        matches!(
            self.kind,
            CommandKind::Coverage | CommandKind::CoverageWrite
        )
    }

    /// Whether running it may change what is stored.
    pub fn writes(&self) -> bool {
        matches!(
            self.kind,
            CommandKind::Write | CommandKind::Each | CommandKind::CoverageWrite
        )
    }

    /// Positions of the keys in a call of so many words, the name included.
    #[inline]
    pub fn key_positions(&self, words: usize) -> impl Iterator<Item = usize> + use<> {
        let (first, last) = match &self.keys {
            None => (1, 0),
            Some(keys) => {
                let last = match usize::try_from(keys.last) {
                    Ok(position) => position.min(words.saturating_sub(1)),
                    Err(_) => words.saturating_sub(keys.last.unsigned_abs() as usize),
                };
                (keys.first as usize, last)
            }
        };
        (first..=last).step_by(self.step())
    }

    /// Whether a call of so many words has several keys, and runs once for each.
    pub fn runs_per_key(&self, words: usize) -> bool {
        self.aggregate != Aggregate::Single && self.key_positions(words).nth(1).is_some()
    }

    /// The calls that become of one with several keys: of each the positions of its words. What stands between two keys belongs to the
    /// first of them, as the values of an MSET; what stands before the first key and behind the last belongs to all.
    pub fn calls(
        &self,
        words: usize,
    ) -> impl Iterator<Item = impl Iterator<Item = usize> + Clone + use<>> + use<> {
        let (step, behind) = (self.step(), self.behind_keys(words));
        let first = self.key_positions(words).next().unwrap_or(words);
        self.key_positions(words)
            .map(move |key| (0..first).chain(key..key + step).chain(behind..words))
    }

    /// Where the words begin that stand behind the last key and what belongs to it.
    fn behind_keys(&self, words: usize) -> usize {
        let last = self.key_positions(words).last();
        last.map_or(words, |last| last + self.step())
    }

    #[inline]
    fn step(&self) -> usize {
        self.keys
            .as_ref()
            .map_or(1, |keys| keys.step.max(1) as usize)
    }

    fn check(&self) -> Result<(), DescriptorError> {
        if !is_name(&self.name, |c| {
            c.is_ascii_uppercase() || c.is_ascii_digit() || matches!(c, '.' | '-' | '_')
        }) {
            return Err(DescriptorError::CommandName(self.name.clone()));
        }
        match self.flaw() {
            None => Ok(()),
            Some(why) => Err(DescriptorError::Command {
                command: self.name.clone(),
                why,
            }),
        }
    }

    fn flaw(&self) -> Option<String> {
        use CommandKind::{Coverage, CoverageWrite, Each, Read, Write};
        if self.arity == 0 {
            return Some("arity 0 leaves no room for the name; the least is 1".into());
        }
        let keyed = matches!(self.kind, Read | Write | Each);
        match &self.keys {
            None if keyed => return Some(format!("kind {:?} needs its keys declared", self.kind)),
            Some(_) if matches!(self.kind, Coverage | CoverageWrite) => {
                return Some("a coverage command has no keys".into());
            }
            Some(keys) if keys.first == 0 || keys.step == 0 => {
                return Some("key positions start at 1 and steps are at least 1".into());
            }
            None if self.blind => return Some("only a command with keys can be blind".into()),
            Some(keys) if keyed && self.arity.unsigned_abs() <= keys.first => {
                return Some(format!(
                    "arity {} has no room for the key at position {}",
                    self.arity, keys.first
                ));
            }
            Some(keys) if keyed && !keys.prefix.is_empty() => {
                return Some(
                    "only kind any can have a prefix; others run where their keys are stored"
                        .into(),
                );
            }
            Some(keys)
                if i64::from(keys.last) > i64::from(keys.first)
                    && self.aggregate != Aggregate::Single =>
            {
                return Some(
                    "it runs once for each key, so its last key is counted from the end; -1 is the last word"
                        .into(),
                );
            }
            _ => {}
        }
        let wanted = self.quorum.r.max(self.quorum.w);
        if let Some(n) = self.quorum.n.filter(|n| wanted > Some(*n)) {
            return Some(format!("it waits for more replicas than it has, n={n}"));
        }
        let covers = matches!(self.kind, Coverage | CoverageWrite);
        match self.aggregate {
            Aggregate::Single if covers => {
                Some("a coverage command needs an aggregate: sum, concat, all-ok or cursor".into())
            }
            Aggregate::Cursor if self.kind != Coverage => {
                Some("the cursor aggregate belongs to kind coverage".into())
            }
            Aggregate::Cursor if !self.takes(2) => {
                Some("the cursor aggregate needs argument 1 for the cursor".into())
            }
            _ => None,
        }
    }
}

fn is_name(name: &str, legal: impl Fn(char) -> bool) -> bool {
    (1..=32).contains(&name.len())
        && name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(legal)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn write(
        arity: i32,
        (first, last, step): (u32, i32, u32),
        aggregate: Aggregate,
    ) -> CommandSpec {
        CommandSpec {
            name: "WRITE".into(),
            summary: String::new(),
            syntax: String::new(),
            arity,
            kind: CommandKind::Write,
            keys: Some(KeyRange {
                first,
                last,
                step,
                prefix: String::new(),
            }),
            blind: false,
            aggregate,
            quorum: Quorum::default(),
        }
    }

    /// The words of each call that becomes of one.
    fn calls(spec: &CommandSpec, line: &str) -> Vec<String> {
        let words: Vec<&str> = line.split(' ').collect();
        let calls = spec.calls(words.len());
        calls
            .map(|call| call.map(|at| words[at]).collect::<Vec<_>>().join(" "))
            .collect()
    }

    #[test]
    fn each_key_is_called_with_what_belongs_to_it_and_to_all() {
        for (keys, line, expected) in [
            ((1, -1, 1), "DEL a b", ["DEL a", "DEL b"]),
            ((1, -1, 2), "MSET a 1 b 2", ["MSET a 1", "MSET b 2"]),
            ((2, -1, 1), "ADD 5 a b", ["ADD 5 a", "ADD 5 b"]),
            ((1, -2, 1), "ADD a b 5", ["ADD a 5", "ADD b 5"]),
            ((2, -3, 2), "X o a 1 b 2 p", ["X o a 1 p", "X o b 2 p"]),
        ] {
            let spec = write(-2, keys, Aggregate::Sum);
            assert_eq!(calls(&spec, line), expected, "{keys:?}");
        }
    }

    #[test]
    fn a_key_without_its_value_is_refused_where_each_runs_alone() {
        let takes = |aggregate, words| write(-3, (1, -1, 2), aggregate).takes(words);
        assert!(takes(Aggregate::AllOk, 3) && takes(Aggregate::AllOk, 5));
        assert!(!takes(Aggregate::AllOk, 2) && !takes(Aggregate::AllOk, 4));
        assert!(takes(Aggregate::Single, 4), "the guest knows");
    }

    proptest! {
        /// Otherwise the guest, and the host too, would take another word for the key.
        #[test]
        fn the_one_key_of_a_call_is_where_the_first_one_was(
            first in 1_u32..4, last in -5_i32..0, step in 1_u32..4, words in 1_usize..20,
        ) {
            let spec = write(-2, (first, last, step), Aggregate::Sum);
            prop_assume!(spec.takes(words));
            for call in spec.calls(words) {
                let keys: Vec<usize> = spec.key_positions(call.count()).collect();
                prop_assert_eq!(keys, [first as usize]);
            }
        }
    }

    #[test]
    fn what_cannot_be_routed_is_refused() {
        let one = write(2, (1, 1, 1), Aggregate::Single);
        assert_eq!(one.check(), Ok(()));
        let mut prefixed = one.clone();
        prefixed.keys.as_mut().unwrap().prefix = "p".into();
        assert!(prefixed.check().is_err());
        prefixed.kind = CommandKind::Any;
        assert_eq!(prefixed.check(), Ok(()));
        assert_eq!(write(3, (1, 2, 1), Aggregate::Single).check(), Ok(()));
        assert!(write(3, (1, 2, 1), Aggregate::Sum).check().is_err());
    }
}
