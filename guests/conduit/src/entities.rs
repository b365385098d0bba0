//! The data, in three kinds of entity.
//!
//! A command changes one entity. Where another entity keeps a copy, the command sends it a message,
//! which arrives whatever fails. A route then calls an `await_` command of that entity, so that its
//! client sees its own write.

pub(crate) mod accounts;
pub(crate) mod author;
pub(crate) mod list;

use std::time::Duration;

use guest_sdk::app::prelude::*;

pub(crate) use self::accounts::Accounts;
pub(crate) use self::author::Author;
pub(crate) use self::list::List;

pub(crate) type UserId = u64;

/// The signed-in user, if any.
pub(crate) fn viewer() -> Result<Option<UserId>> {
    Ok(identity::optional_user()?.and_then(|user| user.id().parse().ok()))
}

/// The signed-in user.
pub(crate) fn me() -> Result<UserId> {
    viewer()?.ok_or_else(|| Error::unauthorized("sign in first"))
}

/// Runs the command again when its entity changes, until a message `has_arrived`. It gives up after
/// two seconds, since a later message may have undone that one.
fn wait_until(has_arrived: bool) -> Result<()> {
    match has_arrived {
        true => Ok(()),
        false => effects::wait(Duration::from_secs(2)),
    }
}

/// Refuses a field that is blank or longer than `max` bytes.
fn check(field: &str, text: &str, max: usize) -> Result<()> {
    if text.trim().is_empty() {
        return Err(Error::invalid(format!("{field} can't be blank")));
    }
    check_length(field, text, max)
}

fn check_length(field: &str, text: &str, max: usize) -> Result<()> {
    match text.len() <= max {
        true => Ok(()),
        false => Err(Error::invalid(format!("{field} is longer than {max} bytes"))),
    }
}
