//! Derives a [`CommandSpec`] from a method's signature at compile time.

use crate::args::Count;
use crate::{CommandSpec, Kind};

/// Defines commands as methods, and derives their names, arity, keys and syntax from the
/// signatures.
///
/// Each method takes `&mut self` and parameters that are identifiers, not patterns. It needs a doc
/// comment, whose first line becomes the command's summary. An attribute after the comment gives
/// the command's kind: `#[read]`, `#[write]`, `#[each]` or `#[any]`.
/// Options of [`CommandSpec`] follow in parentheses, as in `#[write(blind)]` and `#[read(sum)]`.
/// [`args`](crate::args) lists the parameter types, and the result is anything that converts to a
/// [`Reply`](crate::Reply).
///
/// The type gets the constant `SPECS` and the method `dispatch`:
///
/// ```
/// use guest_sdk::args::Key;
/// use guest_sdk::prelude::*;
///
/// #[derive(Default)]
/// struct Scores;
///
/// guest_sdk::commands! {
///     impl Scores {
///         /// Add to a score
///         #[write]
///         fn add(&mut self, player: Key, points: Option<i64>) -> Result<i64> {
///             let score = store::get_int(player)?.saturating_add(points.unwrap_or(1));
///             store::put(player, score.to_string())?;
///             Ok(score)
///         }
///     }
/// }
///
/// impl Vnode for Scores {
///     const NAME: &'static str = "scores";
///     const CONSISTENCY: Consistency = Consistency::Strong;
///     const COMMANDS: &'static [CommandSpec] = Self::SPECS;
///
///     fn handle(&mut self, command: &Command) -> Result<Reply> {
///         self.dispatch(command)
///     }
/// }
///
/// let spec = write("ADD").arity(-2).key(1).syntax("player [points]").summary("Add to a score");
/// assert_eq!(Scores::SPECS, [spec]);
/// ```
///
/// A signature that cannot be mapped to arguments is a compile error:
///
/// ```compile_fail
/// # use guest_sdk::{args::Key, prelude::*};
/// # struct Scores;
/// guest_sdk::commands! {
///     impl Scores {
///         /// A required argument after an optional one
///         #[write]
///         fn add(&mut self, _points: Option<i64>, _player: Key) -> Result<i64> { Ok(0) }
///     }
/// }
/// const COMMANDS: &[CommandSpec] = Scores::SPECS;
/// ```
#[macro_export]
macro_rules! commands {
    (impl $vnode:ty {$(
        $(#[$($attribute:tt)*])+
        fn $name:ident(&mut $this:ident $(, $arg:ident: $type:ty)* $(,)?) -> $result:ty $body:block
    )+}) => {
        impl $vnode {
            /// The commands that `dispatch` handles.
            pub(crate) const SPECS: &'static [$crate::CommandSpec] = &[$({
                use $crate::args::Arg;
                use $crate::signature::{Parameter, Text};

                const PARAMETERS: &[Parameter] = &[$(Parameter {
                    name: stringify!($arg),
                    count: <$type as Arg<'_>>::COUNT,
                    is_key: <$type as Arg<'_>>::IS_KEY,
                }),*];
                const NAME: &Text = &Text::name(stringify!($name));
                const SYNTAX: &Text = &Text::syntax(PARAMETERS);
                let spec = $crate::commands!(@spec NAME.as_str(); $([$($attribute)*])+);
                $crate::signature::with_words(spec, PARAMETERS).syntax(SYNTAX.as_str())
            }),+];

            /// Parses a command's arguments and calls its method.
            pub(crate) fn dispatch(
                &mut self,
                command: &$crate::Command,
            ) -> $crate::Result<$crate::Reply> {
                let args = &mut $crate::args::Args::of(command);
                let is = |method| $crate::signature::names(method, command.name());
                $(if is(stringify!($name)) {
                    $(let $arg = $crate::args::Arg::take(args)?;)*
                    args.finish()?;
                    return self.$name($($arg),*).map(::std::convert::Into::into);
                })+
                command.unknown()
            }

            $(fn $name(&mut $this $(, $arg: $type)*) -> $result $body)+
        }
    };
    (impl $($other:tt)*) => {
        compile_error!(
            "write each command as `/// Summary`, `#[write]` and \
             `fn name(&mut self, key: Key, other: Type) -> Result<Reply> { … }`, without `pub` \
             or `mut` parameters; helper functions go into another impl block"
        );
    };
    (@spec $name:expr; [doc = $summary:literal] $($rest:tt)+) => {
        $crate::commands!(@spec $name; $($rest)+).summary($summary.trim_ascii())
    };
    (@spec $name:expr; [$kind:ident $(($($option:ident),* $(,)?))?]) => {
        $crate::$kind($name)$($(.$option())*)?
    };
    (@spec $($other:tt)*) => {
        compile_error!("a command needs #[read], #[write], #[each] or #[any] after its doc comment")
    };
}

/// One parameter of a command's method.
#[derive(Clone, Copy, Debug)]
pub struct Parameter {
    /// The parameter's name.
    pub name: &'static str,
    /// How many arguments the parameter consumes.
    pub count: Count,
    /// Whether the arguments that the parameter consumes are keys.
    pub is_key: bool,
}

/// Returns `spec` with the arity and key positions that these parameters imply.
pub const fn with_words(mut spec: CommandSpec, mut parameters: &[Parameter]) -> CommandSpec {
    let (mut position, mut required, mut previous) = (0_i32, 1, Count::One);
    while let [parameter, rest @ ..] = parameters {
        parameters = rest;
        match (previous, parameter.count) {
            (_, Count::Zero) => continue,
            (_, count) => assert!(
                matches!(
                    (previous, count),
                    (Count::One, _) | (Count::Optional, Count::Optional)
                ),
                "an Option parameter may be followed only by Option parameters, and a Vec \
                 parameter must be last"
            ),
        }
        (position, previous) = (position + 1, parameter.count);
        required += !matches!(previous, Count::Optional) as i32;
        if parameter.is_key {
            let first = match spec.keys {
                Some(keys) => {
                    assert!(
                        keys.last + 1 == position,
                        "a command's `Key` parameters must be next to each other in its \
                         signature"
                    );
                    keys.first
                }
                None => position.unsigned_abs(),
            };
            let last = if matches!(previous, Count::Many) {
                -1
            } else {
                position
            };
            spec = spec.keys(first, last, 1);
        }
    }
    assert!(
        spec.keys.is_some() || matches!(spec.kind, Kind::Any),
        "a command of kind `read`, `write` or `each` needs a parameter of type Key"
    );
    spec.arity(if matches!(previous, Count::One) {
        required
    } else {
        -required
    })
}

/// Whether `method` is the method that implements `command`.
pub fn names(method: &str, command: &str) -> bool {
    unraw(method).eq_ignore_ascii_case(command)
}

/// Strips the raw identifier prefix `r#` from `name`.
const fn unraw(name: &str) -> &str {
    match name.as_bytes() {
        [b'r', b'#', ..] => name.split_at(2).1,
        _ => name,
    }
}

/// A short text that is built at compile time.
#[derive(Debug)]
pub struct Text {
    bytes: [u8; 160],
    len: usize,
}

impl Text {
    const EMPTY: Text = Text {
        bytes: [0; 160],
        len: 0,
    };

    /// The command name for a method: its name in upper case.
    pub const fn name(method: &str) -> Text {
        Text::prefixed_name("", method)
    }

    /// The same after a prefix.
    pub const fn prefixed_name(prefix: &str, method: &str) -> Text {
        let mut text = Text::EMPTY.and(prefix).and(unraw(method));
        text.bytes.make_ascii_uppercase();
        text
    }

    /// Builds the command's syntax string from its parameters, in the style of Redis's
    /// documentation.
    pub const fn syntax(mut parameters: &[Parameter]) -> Text {
        let mut text = Text::EMPTY;
        while let [parameter, rest @ ..] = parameters {
            let (gap, name) = (if text.len > 0 { " " } else { "" }, unraw(parameter.name));
            text = match parameter.count {
                Count::Zero => text,
                Count::One => text.and(gap).and(name),
                Count::Optional => text.and(gap).and("[").and(name).and("]"),
                Count::Many => text.and(gap).and(name).and(" [").and(name).and(" ...]"),
            };
            parameters = rest;
        }
        text
    }

    /// The text that has been built so far.
    pub const fn as_str(&self) -> &str {
        match str::from_utf8(self.bytes.split_at(self.len).0) {
            Ok(text) => text,
            Err(_) => "",
        }
    }

    const fn and(mut self, more: &str) -> Text {
        let free = self.bytes.split_at_mut(self.len).1;
        assert!(
            more.len() <= free.len(),
            "a command's generated syntax string exceeds 160 bytes; shorten its parameter names"
        );
        free.split_at_mut(more.len())
            .0
            .copy_from_slice(more.as_bytes());
        self.len += more.len();
        self
    }
}
