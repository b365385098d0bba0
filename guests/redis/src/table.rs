//! The command definition type, and the table of all commands, which is built at compile time.

use guest_sdk::{Aggregate, Command, CommandSpec, Details, Page, Reply, Result};

use crate::commands::GROUPS;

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
        }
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
        self.details = self.details.flat_pairs();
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

#[expect(
    clippy::indexing_slicing,
    reason = "this function runs only at compile time, so a bad index fails the build"
)]
pub(crate) const fn names<const N: usize>(commands: &[Definition; N]) -> [&'static str; N] {
    let (mut names, mut index) = ([""; N], 0);
    while index < N {
        names[index] = commands[index].spec.name;
        index += 1;
    }
    names
}
