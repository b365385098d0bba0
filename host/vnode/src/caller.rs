//! Carries the caller of a coverage command to its vnodes.
//!
//! A page travels as a [`TypedCommand`], whose fields and wire format are released. So the caller
//! follows the command's name there, after a space, which no name has.

use std::borrow::Cow;
use std::sync::Arc;

use vnode_wasm::TypedCommand;

/// The name of a command with its caller.
pub fn attach(name: &str, caller: Option<&Arc<str>>) -> String {
    caller.map_or_else(|| name.to_owned(), |caller| format!("{name} {caller}"))
}

/// The command as its guest knows it, and its caller.
pub(crate) fn detach(command: &TypedCommand) -> (Cow<'_, TypedCommand>, Option<Arc<str>>) {
    let Some((name, caller)) = command.name.split_once(' ') else {
        return (Cow::Borrowed(command), None);
    };
    let plain = TypedCommand {
        name: name.to_owned(),
        ..command.clone()
    };
    (Cow::Owned(plain), Some(caller.into()))
}
