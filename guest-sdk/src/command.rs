//! One invocation of a command: its arguments and context.

use crate::bytes::integer;
use crate::spec::CommandSpec;
use crate::{Error, Reply, Result};

/// One invocation of a command in [`COMMANDS`](crate::Vnode::COMMANDS). The host has already
/// checked the number of arguments against the declared arity.
///
/// As in Redis, position 0 is the command's name and position 1 is its first argument.
#[derive(Clone, Copy, Debug)]
pub struct Command<'a> {
    index: usize,
    spec: &'a CommandSpec,
    words: &'a [&'a [u8]],
    context: Context<'a>,
}

/// The inputs of a command besides its arguments. Take time and randomness from here, so that the
/// same command in the same context gives the same reply.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// The coordinating node's wall clock when it accepted the command, in milliseconds since 1970.
    pub now_ms: u64,
    /// Random bits for this command.
    pub seed: u64,
    /// Identifies the command across the cluster. Retries inside the cluster keep the same id.
    pub request_id: u64,
    /// The partition whose vnode runs the command.
    pub partition: u32,
    /// Name of the node that runs the command.
    pub node: &'a str,
    /// Whether this vnode is an owner or a fallback for the key.
    pub replica: Replica,
}

/// A vnode's role for a command's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replica {
    /// The vnode runs on the partition's owner, as part of the key's preference list.
    Primary,
    /// The vnode stands in for an unreachable owner.
    Fallback,
}

/// The vnode that an instance serves. It never changes during the instance's life.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Name of the service.
    pub service: String,
    /// The partition that the instance serves.
    pub partition: u32,
    /// The partition's position in the 160-bit hash space (`partition * 2^160 / ring_size`), as a
    /// decimal number.
    pub partition_index: String,
    /// Number of partitions of the ring.
    pub ring_size: u32,
    /// Name of the node.
    pub node: String,
    /// A writer id, unique to this incarnation of the vnode on its disk. Two vnodes that can write
    /// concurrently never share it.
    pub actor: u64,
}

/// An identity for tests: the first partition of a 64-partition ring.
impl Default for Identity {
    fn default() -> Self {
        Self {
            service: "test".into(),
            partition: 0,
            partition_index: "0".into(),
            ring_size: 64,
            node: "node@127.0.0.1".into(),
            actor: 1,
        }
    }
}

impl<'a> Command<'a> {
    /// Creates a command, for a vnode that runs commands on behalf of another, as a script does.
    /// `index` is the position of `spec` in `COMMANDS`, and `words` start with its name.
    pub fn new(
        (index, spec): (usize, &'a CommandSpec),
        words: &'a [&'a [u8]],
        context: Context<'a>,
    ) -> Self {
        Self {
            index,
            spec,
            words,
            context,
        }
    }

    /// The command's name as `COMMANDS` lists it, regardless of the letter case that the client
    /// used.
    pub fn name(&self) -> &'a str {
        self.spec.name
    }

    /// The command's index in `COMMANDS`, for dispatching through a table.
    pub fn index(&self) -> usize {
        self.index
    }

    /// The number of arguments, counting the command's name.
    pub fn words(&self) -> usize {
        self.words.len()
    }

    /// The command's timestamp, random seed, partition and node.
    pub fn context(&self) -> &Context<'a> {
        &self.context
    }

    /// The argument at `position`, if the client sent one.
    pub fn get(&self, position: usize) -> Option<&'a [u8]> {
        self.words.get(position).copied()
    }

    /// The argument at `position`, or an arity error if it is missing.
    pub fn bytes(&self, position: usize) -> Result<&'a [u8]> {
        self.get(position).ok_or_else(|| self.wrong_arity())
    }

    /// The argument at `position`, which must be UTF-8 text.
    pub fn text(&self, position: usize) -> Result<&'a str> {
        let word = self.bytes(position)?;
        std::str::from_utf8(word).map_err(|_| Error::err("value is not UTF-8 text"))
    }

    /// The argument at `position`, which must be a decimal 64-bit integer.
    pub fn int(&self, position: usize) -> Result<i64> {
        integer(self.bytes(position)?)
    }

    /// The argument at `position`, which must be a number other than NaN.
    pub fn float(&self, position: usize) -> Result<f64> {
        let text = self.text(position).ok();
        let number = text.and_then(|text| text.parse().ok());
        number
            .filter(|number: &f64| !number.is_nan())
            .ok_or_else(|| Error::err("value is not a valid float"))
    }

    /// All arguments from `position` on.
    pub fn rest(&self, position: usize) -> &'a [&'a [u8]] {
        self.words.get(position..).unwrap_or_default()
    }

    /// The arguments that the spec declares as keys.
    pub fn keys(&self) -> impl Iterator<Item = &'a [u8]> + Clone + use<'a> {
        let words = self.words;
        let positions = self.spec.key_positions(words.len());
        positions.filter_map(|position| words.get(position).copied())
    }

    /// Whether the argument at `position` equals `keyword`, ignoring case.
    pub fn is(&self, position: usize, keyword: &str) -> bool {
        self.get(position)
            .is_some_and(|word| word.eq_ignore_ascii_case(keyword.as_bytes()))
    }

    /// Redis' error for a call with too few or too many arguments.
    pub fn wrong_arity(&self) -> Error {
        Error::err(format!(
            "wrong number of arguments for '{}' command",
            self.name().to_ascii_lowercase()
        ))
    }

    /// The error for a command that is in `COMMANDS` but has no match arm in `handle`.
    pub fn unknown(&self) -> Result<Reply> {
        Err(Error::err(format!(
            "command '{}' is declared but not handled",
            self.name()
        )))
    }
}
