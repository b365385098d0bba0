//! The data and its rules. Where two entities keep one fact, a transaction changes both.

pub(crate) mod accounts;
pub(crate) mod author;
pub(crate) mod list;
mod old_lists;

use guest_sdk::app::prelude::*;

pub(crate) use self::accounts::Accounts;
pub(crate) use self::author::Author;
pub(crate) use self::list::{List, Stored, Tags, favorites_of};

pub(crate) type UserId = u64;

/// The signed-in user, if any.
pub(crate) fn viewer() -> Result<Option<UserId>> {
    Ok(identity::optional_user()?.and_then(|user| user.id().parse().ok()))
}

/// The signed-in user.
pub(crate) fn me() -> Result<UserId> {
    viewer()?.ok_or_else(|| Error::unauthorized("sign in first"))
}

/// Adds a record to its table or removes it. Returns whether it was there.
fn set_member<R: Record>(entity: &impl Entity, record: &R, is_member: bool) -> Result<bool> {
    let table = entity.table()?;
    Ok(if is_member { table.put(record)? } else { table.delete(&record.key())? }.is_some())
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
