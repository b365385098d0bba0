//! Tells the vnodes which user sent a coverage command.
//!
//! A page request is sent as a [`TypedCommand`], whose fields and wire format cannot change. A
//! space and the user's name are therefore appended to the command's name. Command names never
//! contain a space.

use std::borrow::Cow;
use std::sync::Arc;

use vnode_wasm::TypedCommand;

/// Appends the calling user, if any, to a command's name.
pub fn attach(name: &str, caller: Option<&Arc<str>>) -> String {
    caller.map_or_else(|| name.to_owned(), |caller| format!("{name} {caller}"))
}

/// Splits the calling user off the command's name.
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
