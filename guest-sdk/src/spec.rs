//! Command declarations, which are constants and are validated at compile time.

/// The declaration of one command. Start with [`read`], [`write()`], [`each`], [`coverage`],
/// [`coverage_write`] or [`any`].
///
/// ```
/// use guest_sdk::prelude::*;
///
/// const SET: CommandSpec = write("SET").arity(3).key(1).syntax("key value").summary("Store a value");
/// const DEL: CommandSpec = write("DEL").arity(-2).keys(1, -1, 1).sum().syntax("key [key ...]");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommandSpec {
    /// The name, in upper case.
    pub name: &'static str,
    /// A one-line description.
    pub summary: &'static str,
    /// The arguments as Redis' documentation writes them.
    pub syntax: &'static str,
    /// The number of arguments, counting the name; -N means N or more.
    pub arity: i32,
    /// How the command is routed and replicated.
    pub kind: Kind,
    /// Which arguments are keys.
    pub keys: Option<Keys>,
    /// True if the command never reads its keys' values.
    pub blind: bool,
    /// How the replies from several partitions are combined.
    pub aggregate: Aggregate,
    /// Overrides the service's replication settings.
    pub quorum: Quorum,
}

/// How a command is routed and replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A read-only command. It runs once, on the merged values of r replicas.
    Read,
    /// Runs once on the coordinating replica, which sends the writes to the other replicas.
    Write,
    /// The command runs on every replica, and must be idempotent.
    Each,
    /// Runs through [`Vnode::coverage`](crate::Vnode::coverage) on a minimal set of vnodes that
    /// covers the ring; may not write.
    Coverage,
    /// Like [`Coverage`](Self::Coverage), but may write. Its writes are replicated.
    CoverageWrite,
    /// The command runs on one vnode. If it has no key, the partition is chosen at random.
    Any,
}

/// Which arguments are keys. As in Redis, the command's name is at position 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keys {
    /// Position of the first key.
    pub first: u32,
    /// Position of the last key; -1 is the last argument.
    pub last: i32,
    /// The number of argument positions from one key to the next.
    pub step: u32,
    /// A prefix that is added to a key when it is hashed, but not when it is stored. Only for
    /// [`Kind::Any`].
    pub prefix: &'static str,
}

/// How the replies from several partitions are combined into one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aggregate {
    /// The command has a single reply, so nothing is combined.
    Single,
    /// The integer replies are summed.
    Sum,
    /// The array replies are concatenated.
    Concat,
    /// If no reply is an error, the first reply is returned.
    AllOk,
    /// Each call returns one page of results and a cursor, as Redis' SCAN does.
    Cursor,
}

/// The number of replicas, and the read and write quorums. Where a field is `None`, a command uses
/// its service's setting, and a service uses the cluster's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quorum {
    /// The number of replicas of each key.
    pub n: Option<u32>,
    /// The number of replicas that a read waits for.
    pub r: Option<u32>,
    /// The number of replicas that a write waits for.
    pub w: Option<u32>,
}

impl Quorum {
    /// Overrides nothing: `n`, `r` and `w` all keep their defaults.
    pub const DEFAULT: Self = Self {
        n: None,
        r: None,
        w: None,
    };
}

/// A read-only command.
pub const fn read(name: &'static str) -> CommandSpec {
    CommandSpec::new(name, Kind::Read)
}

/// A command that writes. It runs once, and its writes are replicated.
pub const fn write(name: &'static str) -> CommandSpec {
    CommandSpec::new(name, Kind::Write)
}

/// A command that runs on every replica; it must be idempotent.
pub const fn each(name: &'static str) -> CommandSpec {
    CommandSpec::new(name, Kind::Each)
}

/// A read-only command that runs over the whole ring.
pub const fn coverage(name: &'static str) -> CommandSpec {
    CommandSpec::new(name, Kind::Coverage)
}

/// A command that runs over the whole ring and may write. It runs once for each part of the ring,
/// and its writes are replicated.
pub const fn coverage_write(name: &'static str) -> CommandSpec {
    CommandSpec::new(name, Kind::CoverageWrite)
}

/// A command that needs no key.
pub const fn any(name: &'static str) -> CommandSpec {
    CommandSpec::new(name, Kind::Any)
}

impl CommandSpec {
    const fn new(name: &'static str, kind: Kind) -> Self {
        Self {
            name,
            summary: "",
            syntax: "",
            arity: 0,
            kind,
            keys: None,
            blind: false,
            aggregate: Aggregate::Single,
            quorum: Quorum::DEFAULT,
        }
    }

    /// Sets the number of arguments, counting the name; -N means N or more.
    pub const fn arity(mut self, words: i32) -> Self {
        self.arity = words;
        self
    }

    /// Declares a single key at this position. The command's name is at position 0.
    #[expect(
        clippy::cast_possible_wrap,
        reason = "`check` rejects any key position that would overflow an i32"
    )]
    pub const fn key(self, position: u32) -> Self {
        self.keys(position, position as i32, 1)
    }

    /// Declares keys at positions `first` to `last` (-1 is the last argument), `step` apart.
    ///
    /// With [`sum`](Self::sum), [`concat`](Self::concat) or [`all_ok`](Self::all_ok), the command
    /// runs once per key. Each run gets one key and the arguments between it and the next key. It
    /// also gets all arguments before the first key and after the last.
    pub const fn keys(mut self, first: u32, last: i32, step: u32) -> Self {
        self.keys = Some(Keys {
            first,
            last,
            step,
            prefix: "",
        });
        self
    }

    /// Declares that no key has a fixed position. The command's [`Details`](crate::Details) say
    /// where its keys are, if it has any. Needs a [`SERVER`](crate::Vnode::SERVER) declaration.
    pub const fn no_fixed_keys(self) -> Self {
        self.keys(1, 0, 1)
    }

    /// Prepends `prefix` to the key for hashing, so the command runs on a different partition from
    /// the one that stores the key. Only for [`any`].
    pub const fn prefix(mut self, prefix: &'static str) -> Self {
        if let Some(keys) = &mut self.keys {
            keys.prefix = prefix;
        }
        self
    }

    /// Declares that the command never reads its keys' values, like a plain SET, so the host skips
    /// fetching them. A blind command that does read them is still correct, but slower.
    pub const fn blind(mut self) -> Self {
        self.blind = true;
        self
    }

    /// Sets the argument synopsis, such as `key [COUNT count]`.
    pub const fn syntax(mut self, syntax: &'static str) -> Self {
        self.syntax = syntax;
        self
    }

    /// Sets the one-line description.
    pub const fn summary(mut self, summary: &'static str) -> Self {
        self.summary = summary;
        self
    }

    /// Combines the replies from several partitions by adding them. They must be integers.
    pub const fn sum(mut self) -> Self {
        self.aggregate = Aggregate::Sum;
        self
    }

    /// Combines the replies from several partitions by concatenating them. They must be arrays.
    pub const fn concat(mut self) -> Self {
        self.aggregate = Aggregate::Concat;
        self
    }

    /// Combines the replies from several partitions by returning the first, provided that none is
    /// an error.
    pub const fn all_ok(mut self) -> Self {
        self.aggregate = Aggregate::AllOk;
        self
    }

    /// Paginates like Redis' SCAN. The host manages the cursor that the client passes as argument
    /// 1.
    pub const fn cursor(mut self) -> Self {
        self.aggregate = Aggregate::Cursor;
        self
    }

    /// Sets the number of replicas.
    pub const fn n(mut self, replicas: u32) -> Self {
        self.quorum.n = Some(replicas);
        self
    }

    /// Sets how many replicas a read waits for.
    pub const fn r(mut self, replicas: u32) -> Self {
        self.quorum.r = Some(replicas);
        self
    }

    /// Sets how many replicas a write waits for.
    pub const fn w(mut self, replicas: u32) -> Self {
        self.quorum.w = Some(replicas);
        self
    }

    /// Whether the arity allows `words` arguments, counting the name.
    pub const fn takes(&self, words: usize) -> bool {
        let arity = self.arity.unsigned_abs() as usize;
        if self.arity < 0 {
            words >= arity
        } else {
            words == arity
        }
    }

    /// Whether the command may write to the store.
    pub const fn writes(&self) -> bool {
        matches!(self.kind, Kind::Write | Kind::Each | Kind::CoverageWrite)
    }

    /// Whether the command runs through [`Vnode::coverage`](crate::Vnode::coverage).
    pub const fn covers(&self) -> bool {
        matches!(self.kind, Kind::Coverage | Kind::CoverageWrite)
    }

    /// The positions of the keys in a call with `words` arguments, counting the name.
    pub fn key_positions(&self, words: usize) -> impl Iterator<Item = usize> + Clone + use<> {
        let (first, last, step) = match self.keys {
            None => (1, 0, 1),
            Some(keys) => {
                let last = match usize::try_from(keys.last) {
                    Ok(position) => position.min(words.saturating_sub(1)),
                    Err(_) => words.saturating_sub(keys.last.unsigned_abs() as usize),
                };
                (keys.first as usize, last, keys.step.max(1) as usize)
            }
        };
        (first..=last).step_by(step)
    }

    /// Returns the reason why this spec is invalid, if it is. The host applies the same checks when
    /// it loads the guest.
    pub(crate) const fn validation_error(&self) -> Option<&'static str> {
        if !is_name(self.name, true) {
            return Some(
                "a command's name must start with a letter and have 1 to 32 characters from A-Z, \
                 0-9, `.`, `-` and `_`",
            );
        }
        if self.arity == 0 {
            return Some(
                "a command must declare its number of arguments, including its name, with \
                 .arity(n); a negative n means at least that many",
            );
        }
        let keyed = matches!(self.kind, Kind::Read | Kind::Write | Kind::Each);
        match self.keys {
            None if keyed => {
                return Some("a `read`, `write` or `each` command needs a key: add .key(position)");
            }
            None if self.blind => return Some(".blind() requires a command that has keys"),
            Some(_) if self.covers() => return Some("a coverage command must not declare keys"),
            Some(keys) if keys.first == 0 || keys.first > 0xffff || keys.step == 0 => {
                return Some(
                    "the position of the first key must be from 1 to 65535, and the step \
                             between keys must be at least 1",
                );
            }
            Some(keys) if keyed && self.arity.unsigned_abs() <= keys.first => {
                return Some(
                    "a command's arity must be greater than the position of its first key",
                );
            }
            Some(keys) if keyed && !keys.prefix.is_empty() => {
                return Some(
                    "only an `any` command can have a .prefix(), because other commands must run \
                     on the partition that stores their keys",
                );
            }
            Some(keys)
                if keys.last > 0
                    && keys.last.unsigned_abs() > keys.first
                    && !matches!(self.aggregate, Aggregate::Single) =>
            {
                return Some(
                    "a command that runs once per key must give its last key position as a \
                     negative number, such as -1",
                );
            }
            _ => {}
        }
        if let Some(n) = self.quorum.n
            && (exceeds(self.quorum.r, n) || exceeds(self.quorum.w, n))
        {
            return Some(
                "a command's quorums, .r() and .w(), must not exceed its number of replicas, .n()",
            );
        }
        match self.aggregate {
            Aggregate::Single if self.covers() => Some(
                "a coverage command must declare how its replies are combined: add .sum(), \
                 .concat(), .all_ok() or .cursor()",
            ),
            Aggregate::Cursor if !matches!(self.kind, Kind::Coverage) => {
                Some("only a coverage command can have .cursor()")
            }
            Aggregate::Cursor if !self.takes(2) => {
                Some("a command with .cursor() must accept the cursor as its first argument")
            }
            _ => None,
        }
    }
}

/// Whether the quorum `wanted` exceeds the number of replicas.
const fn exceeds(wanted: Option<u32>, replicas: u32) -> bool {
    match wanted {
        Some(wanted) => wanted > replicas,
        None => false,
    }
}

/// Whether the host accepts `name` as a command name (upper case) or as a service name.
pub(crate) const fn is_name(name: &str, command: bool) -> bool {
    let mut rest = name.as_bytes();
    if rest.is_empty() || rest.len() > 32 {
        return false;
    }
    let mut first = true;
    while let [byte, tail @ ..] = rest {
        let letter = byte.is_ascii_uppercase() || (!command && byte.is_ascii_lowercase());
        let other =
            byte.is_ascii_digit() || matches!(*byte, b'-' | b'_') || (command && *byte == b'.');
        if !letter && (first || !other) {
            return false;
        }
        first = false;
        rest = tail;
    }
    true
}

/// Returns the first validation error in a list of commands.
pub(crate) const fn validation_error(commands: &[CommandSpec]) -> Option<&'static str> {
    if commands.is_empty() || commands.len() > 256 {
        return Some("COMMANDS must list 1 to 256 commands");
    }
    let mut rest = commands;
    while let [spec, tail @ ..] = rest {
        if let Some(why) = spec.validation_error() {
            return Some(why);
        }
        let mut others = tail;
        while let [other, more @ ..] = others {
            if same(spec.name.as_bytes(), other.name.as_bytes()) {
                return Some(
                    "COMMANDS lists a name twice; rename one, or give its entity a #[namespace]",
                );
            }
            others = more;
        }
        rest = tail;
    }
    None
}

/// Whether any of the commands may write.
pub(crate) const fn any_writes(commands: &[CommandSpec]) -> bool {
    let mut rest = commands;
    while let [spec, tail @ ..] = rest {
        if spec.writes() {
            return true;
        }
        rest = tail;
    }
    false
}

const fn same(mut a: &[u8], mut b: &[u8]) -> bool {
    loop {
        match (a, b) {
            ([], []) => return true,
            ([x, rest_a @ ..], [y, rest_b @ ..]) if *x == *y => {
                a = rest_a;
                b = rest_b;
            }
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_positions_follow_redis_conventions() {
        let positions = |spec: CommandSpec, words| spec.key_positions(words).collect::<Vec<_>>();
        assert_eq!(positions(read("GET").key(1), 2), [1]);
        assert_eq!(positions(write("DEL").keys(1, -1, 1), 4), [1, 2, 3]);
        assert_eq!(positions(write("MSET").keys(1, -1, 2), 5), [1, 3]);
        assert_eq!(positions(read("X").keys(1, -2, 1), 4), [1, 2]);
        assert_eq!(positions(any("PING").key(1), 1), [0; 0]);
    }

    #[test]
    fn invalid_command_declarations_are_rejected() {
        assert_eq!(read("GET").arity(2).key(1).validation_error(), None);
        assert_eq!(coverage("SCAN").arity(-2).cursor().validation_error(), None);
        assert_eq!(
            any("PING").arity(-1).key(1).prefix("p").validation_error(),
            None
        );
        assert_eq!(
            write("MOVE").arity(3).keys(1, 2, 1).validation_error(),
            None
        );
        let bad = [
            read("get").arity(2).key(1),
            read("").arity(2).key(1),
            read("GET").key(1),
            read("GET").arity(2),
            read("GET").arity(2).key(0),
            read("GET").arity(2).key(2),
            coverage("KEYS").arity(1),
            coverage("KEYS").arity(2).key(1).sum(),
            coverage("SCAN").arity(1).cursor(),
            read("GET").arity(2).key(1).cursor(),
            read("GET").arity(2).key(1).prefix("p"),
            write("DEL").arity(3).keys(1, 2, 1).sum(),
            read("GET").arity(2).key(1).r(3).n(2),
        ];
        for spec in bad {
            assert!(spec.validation_error().is_some(), "{spec:?}");
        }
        assert!(validation_error(&[]).is_some());
        assert!(validation_error(&[any("A").arity(1), any("A").arity(1)]).is_some());
    }
}
