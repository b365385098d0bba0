//! The command definition type, and the table of all commands, which is built at compile time.

use std::sync::LazyLock;

use guest_sdk::{Aggregate, Command, CommandSpec, Details, Page, Reply, Result};

use crate::commands::GROUPS;
use crate::number;

type CommandFn = fn(&Command) -> Result<Reply>;
type CoverageFn = fn(&Command, Option<&[u8]>) -> Result<Page>;

#[derive(Clone, Copy)]
pub(crate) enum Handler {
    Command(CommandFn),
    Coverage(CoverageFn),
}

/// One command: its declaration for the host, and the function that runs it.
#[derive(Clone, Copy)]
pub(crate) struct Definition {
    pub(crate) spec: CommandSpec,
    pub(crate) details: Details,
    pub(crate) handler: Handler,
    pub(crate) shape: Shape,
}

/// How a reply differs in RESP2, apart from its types.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    Same,
    FlatPairs,
    MapAsPairs,
}

/// Defines a read-only command. By default its first argument is its key.
pub(crate) const fn read(name: &'static str, arity: i32, run: CommandFn) -> Definition {
    Definition::new(
        guest_sdk::read(name).arity(arity).key(1),
        Handler::Command(run),
    )
}

/// Like [`read`], for a command that may write.
pub(crate) const fn write(name: &'static str, arity: i32, run: CommandFn) -> Definition {
    Definition::new(
        guest_sdk::write(name).arity(arity).key(1),
        Handler::Command(run),
    )
}

/// Defines a command that visits the whole keyspace page by page.
pub(crate) const fn paged(spec: CommandSpec, run: CoverageFn) -> Definition {
    Definition::new(spec, Handler::Coverage(run))
}

impl Definition {
    pub(crate) const fn new(spec: CommandSpec, handler: Handler) -> Self {
        let details = Details::NONE;
        Self {
            spec,
            details,
            handler,
            shape: Shape::Same,
        }
    }

    /// Runs the command in one call. For a coverage command, that visits all pages.
    pub(crate) fn run(&self, command: &Command) -> Result<Reply> {
        match self.handler {
            Handler::Command(run) => run(command),
            Handler::Coverage(run) => all_pages(command, self.spec.aggregate, run),
        }
    }

    /// Declares that no key has a fixed position, and that `details` say where the keys are.
    pub(crate) const fn found_by(mut self, details: Details) -> Self {
        (self.spec, self.details) = (self.spec.no_fixed_keys(), details);
        self
    }

    /// See [`Details::unlisted_keys_with`].
    pub(crate) const fn unlisted_keys_with(mut self, keywords: &'static [&'static str]) -> Self {
        self.details = self.details.unlisted_keys_with(keywords);
        self
    }

    /// See [`Details::map_as_pairs`].
    pub(crate) const fn map_as_pairs(mut self) -> Self {
        (self.details, self.shape) = (self.details.map_as_pairs(), Shape::MapAsPairs);
        self
    }

    pub(crate) const fn doc(mut self, syntax: &'static str, summary: &'static str) -> Self {
        self.spec = self.spec.syntax(syntax).summary(summary);
        self
    }

    /// See [`CommandSpec::keys`].
    pub(crate) const fn keys(mut self, first: u32, last: i32, step: u32) -> Self {
        self.spec = self.spec.keys(first, last, step);
        self
    }

    /// Declares that every `step`th argument is a key. The host runs the command once per key.
    pub(crate) const fn per_key(mut self, step: u32, aggregate: Aggregate) -> Self {
        self.spec.aggregate = aggregate;
        self.keys(1, -1, step)
    }

    /// Declares that the argument at `position` gives the number of keys that follow it, as in
    /// ZUNION. The command has no other keys.
    pub(crate) const fn counted_keys(mut self, position: u32) -> Self {
        self.spec = self.spec.key(position + 1);
        self.counted_sources(position)
    }

    /// Declares that the argument at `position` gives the number of source keys that follow it, as
    /// in ZUNIONSTORE. The command's first argument is also a key.
    pub(crate) const fn counted_sources(mut self, position: u32) -> Self {
        self.details = self.details.key_count(position);
        self
    }

    /// See [`Details::flat_pairs`].
    pub(crate) const fn flat_pairs(mut self) -> Self {
        (self.details, self.shape) = (self.details.flat_pairs(), Shape::FlatPairs);
        self
    }

    /// Sends a nil reply to RESP2 clients as the null array instead of the null bulk string.
    pub(crate) const fn null_array(self) -> Self {
        self.null_array_from(1)
    }

    /// See [`Details::null_array_from`].
    pub(crate) const fn null_array_from(mut self, words: u32) -> Self {
        self.details = self.details.null_array_from(words);
        self
    }
}

/// Runs a coverage command to its end, or a scan for one step, and joins the pages as the host
/// does.
fn all_pages(command: &Command, aggregate: Aggregate, run: CoverageFn) -> Result<Reply> {
    // A client's cursor is a position on the ring without its last 16 bits, which are zero.
    const CURSOR_SHIFT: u32 = 16;
    let is_scan = matches!(aggregate, Aggregate::Cursor);
    let (mut items, mut cursor) = (Vec::new(), None);
    if is_scan {
        let from: u64 = number::parse(command.bytes(1)?).ok_or("invalid cursor")?;
        let from = from.saturating_mul(1 << CURSOR_SHIFT);
        cursor = (from > 0).then(|| from.to_be_bytes().to_vec());
    }
    let next = loop {
        let page = run(command, cursor.as_deref())?;
        items.extend(page.items);
        match page.next.as_deref().map(<[u8; 8]>::try_from) {
            None => break 0,
            Some(Ok(next)) if is_scan => break u64::from_be_bytes(next) >> CURSOR_SHIFT,
            Some(_) => cursor = page.next,
        }
    };
    Ok(match aggregate {
        Aggregate::Cursor => Reply::array([next.to_string().into(), Reply::Array(items)]),
        Aggregate::Concat => Reply::Array(items),
        _ => items.into_iter().next().into(),
    })
}

/// All keys among a command's arguments, as the host finds them.
pub(crate) fn keys<'a>(command: &Command<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let words = command.rest(0);
    let more = get(command.index()).map(|found| found.details.more_keys(words));
    let more = more.and_then(|positions| words.get(positions)).unwrap_or_default();
    command.keys().chain(more.iter().copied())
}

/// The same command with other arguments.
pub(crate) fn with_words<'a>(command: &Command<'a>, words: &'a [&'a [u8]]) -> Result<Command<'a>> {
    let found = get(command.index()).ok_or("unknown command")?;
    Ok(Command::new(
        (command.index(), &found.spec),
        words,
        *command.context(),
    ))
}

/// Finds a command and its index by name, ignoring case.
pub(crate) fn find(name: &[u8]) -> Option<(usize, &'static Definition)> {
    static BY_NAME: LazyLock<Vec<(u64, usize, &Definition)>> = LazyLock::new(|| {
        let all = GROUPS.iter().flat_map(|(_, commands)| *commands).enumerate();
        let mut all = Vec::from_iter(
            all.map(|(index, one)| (hash_name(one.spec.name.as_bytes()), index, one)),
        );
        all.sort_unstable_by_key(|(hash, ..)| *hash);
        all
    });
    let at = BY_NAME.binary_search_by_key(&hash_name(name), |(hash, ..)| *hash).ok()?;
    let (_, index, found) = *BY_NAME.get(at)?;
    found.spec.name.as_bytes().eq_ignore_ascii_case(name).then_some((index, found))
}

/// A hash that ignores case. No two commands have the same.
fn hash_name(name: &[u8]) -> u64 {
    name.iter().fold(0, |hash, byte| {
        hash.rotate_left(7) ^ u64::from(byte.to_ascii_uppercase())
    })
}

const COUNT: usize = {
    let mut count = 0;
    while get(count).is_some() {
        count += 1;
    }
    count
};

/// The specs of all commands, in the order of [`get`].
pub(crate) const SPECS: &[CommandSpec] = &{
    let mut specs = [guest_sdk::any(""); COUNT];
    let mut rest = specs.as_mut_slice();
    while let [before @ .., spec] = rest {
        if let Some(found) = get(before.len()) {
            *spec = found.spec;
        }
        rest = before;
    }
    specs
};

/// Returns the command at `index` in the concatenation of all command groups.
pub(crate) const fn get(mut index: usize) -> Option<&'static Definition> {
    let mut groups = GROUPS;
    while let [(_, commands), later @ ..] = groups {
        if let Some((_, [found, ..])) = commands.split_at_checked(index) {
            return Some(found);
        }
        index -= commands.len();
        groups = later;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_found_by_its_name_in_any_case() {
        let index_of = |name: &str| find(name.as_bytes()).map(|(index, _)| index);
        for (index, CommandSpec { name, .. }) in SPECS.iter().enumerate() {
            assert_eq!(index_of(name), Some(index));
            assert_eq!(index_of(&name.to_lowercase()), Some(index));
            assert_eq!(index_of(&format!("\0{name}")), None);
        }
    }
}
