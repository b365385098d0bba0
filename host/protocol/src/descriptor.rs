//! A guest's descriptor, validated once at load: its name, its commands, and how they are routed.
//!
//! The types mirror `wit/vnode.wit`. Other modules may rely on the validation: names are well
//! formed, arities and key positions agree, and each kind has the aggregate that it needs.

pub mod changes;
mod details;
#[doc(hidden)]
#[allow(missing_docs, reason = "wit/server.wit documents the fields")]
pub mod server;

use serde::Serialize;

pub use self::details::Details;

/// A guest's description of itself. See `descriptor` in wit/vnode.wit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Descriptor {
    /// Name of the service.
    pub name: String,
    /// The guest's version, for display.
    pub version: String,
    /// The oldest schema version of stored values that the guest can read.
    pub schema_reads_from: u32,
    /// The schema that the guest writes, which is also the newest that it reads.
    pub schema_writes: u32,
    /// How concurrent versions of a value are resolved.
    pub merge: MergePolicy,
    /// The guest's commands; `handle-batch` refers to them by index.
    pub commands: Vec<CommandSpec>,
    /// The guest's own replication settings, if any.
    #[serde(flatten)]
    pub quorum: Quorum,
}

/// The number of replicas, and the read and write quorums. A field that is `None` defaults to the
/// service's setting, or else to the cluster's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Quorum {
    /// Number of replicas of each key.
    pub n: Option<u32>,
    /// Number of replicas that a read waits for.
    pub r: Option<u32>,
    /// Number of replicas that a write waits for.
    pub w: Option<u32>,
}

/// One command. See `command-spec` in wit/vnode.wit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CommandSpec {
    /// The command's name, in upper case.
    pub name: String,
    /// A one-line description.
    pub summary: String,
    /// The argument syntax, in the notation of the Redis documentation.
    pub syntax: String,
    /// Number of arguments including the command name; -N means N or more.
    pub arity: i32,
    /// How the command is routed.
    pub kind: CommandKind,
    /// Which arguments are keys.
    pub keys: Option<KeyRange>,
    /// Whether the command never reads the values of its keys.
    pub blind: bool,
    /// How the replies of several vnodes are combined.
    pub aggregate: Aggregate,
    /// Replication settings that override the service's.
    #[serde(flatten)]
    pub quorum: Quorum,
}

/// How a command is routed. See `command-kind` in wit/vnode.wit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum CommandKind {
    /// Runs once, on the merged values of the replicas, and may not write.
    Read,
    /// Runs once, on the coordinating replica, which sends the writes to the other replicas.
    Write,
    /// Runs on every replica of the preference list.
    Each,
    /// Runs on a minimal set of vnodes that covers the ring.
    Coverage,
    /// Like `Coverage`, but may write. The writes are sent to the other replicas.
    CoverageWrite,
    /// Runs on a single partition, which is random if the command has no key.
    Any,
}

/// The positions of a command's key arguments. As in Redis, the command name is at position 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct KeyRange {
    /// Position of the first key, at least 1.
    pub first: u32,
    /// Position of the last key; -1 is the last argument.
    pub last: i32,
    /// The number of argument positions from one key to the next; at least 1.
    pub step: u32,
    /// Prepended to a key before it is hashed; only for [`CommandKind::Any`].
    pub prefix: String,
}

/// How several replies are combined. See `aggregate` in wit/vnode.wit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Aggregate {
    /// The command has exactly one reply.
    Single,
    /// The integer replies are summed.
    Sum,
    /// Arrays are concatenated.
    Concat,
    /// The first reply is returned, provided that all replies are successful.
    AllOk,
    /// The reply is one page of a cursor-based scan, as in Redis SCAN.
    Cursor,
}

/// How concurrent versions of one key are resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum MergePolicy {
    /// The version with the latest timestamp wins, and the others are lost.
    LastWrite,
    /// All concurrent versions are kept as siblings until a write replaces them.
    Siblings,
    /// The guest's `merge` function combines the versions.
    Custom,
}

/// The reason why a descriptor is invalid. The message names the field and its valid values.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum DescriptorError {
    /// The service name is empty, too long or has invalid characters.
    #[error(
        "service name {0:?} must be 1 to 32 letters, digits, `-` or `_`, starting with a letter"
    )]
    ServiceName(String),
    /// The service name is reserved for the host.
    #[error(
        "service name {0:?} is reserved for the host's own commands, as in VNODE.RING; \
         choose another NAME"
    )]
    Reserved(String),
    /// The guest declares no commands, or more than the maximum.
    #[error("a guest must have 1 to {max} commands, this one has {count}")]
    CommandCount {
        /// Number of commands declared.
        count: usize,
        /// Maximum number of commands.
        max: usize,
    },
    /// A command name is empty, too long or has invalid characters.
    #[error(
        "command name {0:?} must be 1 to 32 of A-Z, 0-9, `.`, `-` or `_`, starting with a letter"
    )]
    CommandName(String),
    /// Two commands have the same name.
    #[error("command {0} is declared twice")]
    Twice(String),
    /// A command's declaration is inconsistent.
    #[error("command {command}: {why}")]
    Command {
        /// The name of the command.
        command: String,
        /// What is wrong, and how to fix it.
        why: String,
    },
    /// The oldest schema that the guest reads is newer than the schema that it writes.
    #[error(
        "the guest declares schema-reads-from {from}, which must not be greater than \
             schema-writes {writes}"
    )]
    Schema {
        /// The oldest schema that the guest reads.
        from: u32,
        /// The schema that the guest writes.
        writes: u32,
    },
}

/// Maximum number of commands of one guest. `handle-batch` indexes them with 16 bits.
pub const COMMANDS_MAX: usize = 256;

/// A name that no service may use, because it is the prefix of the host's own commands.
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
    /// Validates the descriptor.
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

    /// Finds a command and its index by name, ignoring case.
    pub fn command(&self, name: &str) -> Option<(usize, &CommandSpec)> {
        self.commands
            .iter()
            .enumerate()
            .find(|(_, spec)| spec.name.eq_ignore_ascii_case(name))
    }
}

impl CommandSpec {
    /// Whether both declarations are equal apart from their documentation (`summary` and `syntax`).
    pub fn behaves_like(&self, other: &CommandSpec) -> bool {
        let without_docs = |spec: &CommandSpec| CommandSpec {
            summary: String::new(),
            syntax: String::new(),
            ..spec.clone()
        };
        without_docs(self) == without_docs(other)
    }

    /// Alias of [`Self::behaves_like`], kept for API compatibility.
    #[deprecated(since = "0.1.2", note = "renamed to `behaves_like`")]
    pub fn is_as(&self, other: &CommandSpec) -> bool {
        self.behaves_like(other)
    }

    /// Whether `words` is a valid argument count for this command. The count includes the command
    /// name. If the command runs once per key, each key must also be followed by all of its own
    /// arguments.
    pub fn takes(&self, words: usize) -> bool {
        let arity = self.arity.unsigned_abs() as usize;
        let enough = if self.arity < 0 {
            words >= arity
        } else {
            words == arity
        };
        enough && (self.aggregate == Aggregate::Single || self.after_keys(words) <= words)
    }

    /// Whether the command reads the values of its keys.
    pub fn looks(&self) -> bool {
        self.keys.is_some() && !self.blind
    }

    /// Whether this is a coverage command, which runs over the whole ring.
    pub fn covers(&self) -> bool {
        matches!(
            self.kind,
            CommandKind::Coverage | CommandKind::CoverageWrite
        )
    }

    /// Whether the command may write.
    pub fn writes(&self) -> bool {
        matches!(
            self.kind,
            CommandKind::Write | CommandKind::Each | CommandKind::CoverageWrite
        )
    }

    /// Positions of the keys in a call with `words` arguments, including the name.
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
        // `step_by` would divide, and is not inlined well.
        let (mut next, step) = (first, self.step());
        std::iter::from_fn(move || {
            let position = (next <= last).then_some(next)?;
            next = position.saturating_add(step);
            Some(position)
        })
    }

    /// Whether a call with `words` arguments has several keys and runs once for each.
    pub fn runs_per_key(&self, words: usize) -> bool {
        self.aggregate != Aggregate::Single && self.key_positions(words).nth(1).is_some()
    }

    /// Splits a multi-key call into one call per key. Each call is returned as a list of argument
    /// positions.
    ///
    /// An argument between two keys belongs to the preceding key, like a value of MSET. Arguments
    /// before the first key and after the last key are included in every call.
    pub fn calls(
        &self,
        words: usize,
    ) -> impl Iterator<Item = impl Iterator<Item = usize> + Clone + use<>> + use<> {
        let (step, after) = (self.step(), self.after_keys(words));
        let first = self.key_positions(words).next().unwrap_or(words);
        self.key_positions(words)
            .map(move |key| (0..first).chain(key..key + step).chain(after..words))
    }

    /// The position of the first trailing argument, which follows the last key and the arguments
    /// that belong to that key.
    fn after_keys(&self, words: usize) -> usize {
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
        match self.validation_error() {
            None => Ok(()),
            Some(why) => Err(DescriptorError::Command {
                command: self.name.clone(),
                why,
            }),
        }
    }

    fn validation_error(&self) -> Option<String> {
        use CommandKind::{Coverage, CoverageWrite, Each, Read, Write};
        if self.arity == 0 {
            return Some(
                "arity 0 is invalid: the arity counts the command name, so the minimum is 1".into(),
            );
        }
        let keyed = matches!(self.kind, Read | Write | Each);
        match &self.keys {
            None if keyed => {
                return Some(format!(
                    "a command of kind {:?} must declare its keys",
                    self.kind
                ));
            }
            Some(_) if matches!(self.kind, Coverage | CoverageWrite) => {
                return Some("a coverage command must not declare keys".into());
            }
            Some(keys) if keys.first == 0 || keys.step == 0 => {
                return Some("the first key position and the key step must be at least 1".into());
            }
            None if self.blind => {
                return Some("only a command with keys can be declared `blind`".into());
            }
            Some(keys) if keyed && self.arity.unsigned_abs() <= keys.first => {
                return Some(format!(
                    "arity {} is too small for a key at position {}",
                    self.arity, keys.first
                ));
            }
            Some(keys) if keyed && !keys.prefix.is_empty() => {
                return Some(
                    "only a command of kind `any` can declare a key prefix for routing; other \
                     commands must run on the vnode that stores their keys"
                        .into(),
                );
            }
            Some(keys)
                if i64::from(keys.last) > i64::from(keys.first)
                    && self.aggregate != Aggregate::Single =>
            {
                return Some(
                    "a command that runs once for each key must give its last key as a negative \
                     position; -1 is the last argument"
                        .into(),
                );
            }
            _ => {}
        }
        let wanted = self.quorum.r.max(self.quorum.w);
        if let Some(n) = self.quorum.n.filter(|n| wanted > Some(*n)) {
            return Some(format!("r and w must not exceed the replica count n={n}"));
        }
        let covers = matches!(self.kind, Coverage | CoverageWrite);
        match self.aggregate {
            Aggregate::Single if covers => {
                Some("a coverage command needs an aggregate: sum, concat, all-ok or cursor".into())
            }
            Aggregate::Cursor if self.kind != Coverage => {
                Some("only a command of kind `coverage` can use the cursor aggregate".into())
            }
            Aggregate::Cursor if !self.takes(2) => Some(
                "a command that declares the `cursor` aggregate must accept a cursor as its first \
                 argument"
                    .into(),
            ),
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

    /// Splits a multi-key command line into one line per key.
    fn calls(spec: &CommandSpec, line: &str) -> Vec<String> {
        let words: Vec<&str> = line.split(' ').collect();
        let calls = spec.calls(words.len());
        calls
            .map(|call| call.map(|at| words[at]).collect::<Vec<_>>().join(" "))
            .collect()
    }

    #[test]
    fn multi_key_command_is_split_into_per_key_calls_that_keep_the_common_arguments() {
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
    fn arity_check_of_a_multi_key_command_refuses_a_key_without_its_value() {
        let takes = |aggregate, words| write(-3, (1, -1, 2), aggregate).takes(words);
        assert!(takes(Aggregate::AllOk, 3) && takes(Aggregate::AllOk, 5));
        assert!(!takes(Aggregate::AllOk, 2) && !takes(Aggregate::AllOk, 4));
        assert!(
            takes(Aggregate::Single, 4),
            "the guest validates single calls"
        );
    }

    proptest! {
        /// A multi-key command is split into one call per key. In each call, the key must be at the
        /// position declared for the first key. Otherwise the guest and the host would treat the
        /// wrong argument as the key.
        #[test]
        fn splitting_a_multi_key_call_puts_each_key_at_the_declared_first_key_position(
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
    fn command_declaration_with_an_invalid_key_prefix_or_key_range_is_refused() {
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
