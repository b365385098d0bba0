//! The call with which a procedure or a workflow makes a transaction; see wit/operations.wit.

/// The name of the call.
pub const ATOMIC: &str = "VNODE.ATOMIC";
/// The number of commands in one such call.
pub const COMMANDS_MAX: usize = 1000;

/// A command's name and arguments.
pub type Command<'a> = (&'a str, &'a [Vec<u8>]);

/// Splits the call's arguments into the names and arguments of its commands. `None` if they are
/// malformed.
#[must_use]
pub fn commands(mut args: &[Vec<u8>]) -> Option<Vec<Command<'_>>> {
    let mut commands = Vec::new();
    while let [count, name, rest @ ..] = args {
        let (own, later) = rest.split_at_checked(str::from_utf8(count).ok()?.parse().ok()?)?;
        commands.push((str::from_utf8(name).ok()?, own));
        args = later;
    }
    args.is_empty().then_some(commands)
}

#[cfg(test)]
mod tests {
    #[test]
    fn counts_must_match_the_arguments() {
        let count = |text: &str| {
            let args = Vec::from_iter(text.split_whitespace().map(Vec::from));
            super::commands(&args).map(|all| all.len())
        };
        assert_eq!(["", "1 GET a 2 SET b 1"].map(count), [Some(0), Some(2)]);
        assert_eq!(
            ["1", "2 GET a", "0 GET a", "x GET", "-1 GET"].map(count),
            [None; 5]
        );
    }
}
