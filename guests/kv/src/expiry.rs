//! The commands that give keys a time to live. A `unit` parameter is the length of the command's
//! time unit in milliseconds: 1000 for seconds, or 1 for milliseconds.

use guest_sdk::prelude::*;
use guest_sdk::store::Lifetime;

pub(crate) const SECOND: i64 = 1000;

/// Runs a SET command that has an expiry option.
pub(crate) fn set(command: &Command) -> Result<Reply> {
    let lifetime = match command.words() {
        4 if command.is(3, "KEEPTTL") => Lifetime::Unchanged,
        5 if command.is(3, "EX") => positive(command, 4, SECOND)?,
        5 if command.is(3, "PX") => positive(command, 4, 1)?,
        _ => return Err(Error::syntax()),
    };
    store::put_for(command.bytes(1)?, command.bytes(2)?, lifetime)?;
    Ok(Reply::ok())
}

pub(crate) fn setex(command: &Command) -> Result<Reply> {
    let lifetime = positive(command, 2, SECOND)?;
    store::put_for(command.bytes(1)?, command.bytes(3)?, lifetime)?;
    Ok(Reply::ok())
}

pub(crate) fn expire(command: &Command, unit: i64) -> Result<Reply> {
    renew(command.bytes(1)?, lifetime(command, 2, unit)?)
}

pub(crate) fn persist(key: &[u8]) -> Result<Reply> {
    match store::deadline(key)? {
        Some(_) => renew(key, Lifetime::Unlimited),
        None => Ok(Reply::int(0)),
    }
}

/// Replies with the key's remaining time to live, rounded to `unit`. Replies -1 if the key does not
/// expire, and -2 if it does not exist.
pub(crate) fn time_left(command: &Command, unit: i64) -> Result<Reply> {
    let key = command.bytes(1)?;
    Ok(Reply::int(match store::deadline(key)? {
        Some(deadline) => {
            let left = deadline.saturating_sub(command.context().now_ms);
            i64::try_from(left).unwrap_or(i64::MAX).saturating_add(unit / 2) / unit
        }
        None if store::get(key)?.is_some() => -1,
        None => -2,
    }))
}

/// Rewrites a key's value with a new lifetime. Replies 1 if the key had a value, and otherwise 0.
fn renew(key: &[u8], lifetime: Lifetime) -> Result<Reply> {
    let Some(value) = store::get(key)? else {
        return Ok(Reply::int(0));
    };
    store::put_for(key, value, lifetime)?;
    Ok(Reply::int(1))
}

fn positive(command: &Command, position: usize, unit: i64) -> Result<Lifetime> {
    match command.int(position)? {
        ..=0 => Err(invalid(command)),
        _ => lifetime(command, position, unit),
    }
}

/// Parses the time to live at argument `position`. The argument is multiplied by `unit` to get
/// milliseconds.
fn lifetime(command: &Command, position: usize, unit: i64) -> Result<Lifetime> {
    let now = command.context().now_ms.cast_signed();
    let ms = command.int(position)?.checked_mul(unit);
    let deadline = ms.and_then(|ms| ms.checked_add(now)).ok_or_else(|| invalid(command))?;
    Ok(Lifetime::Until(deadline.try_into().unwrap_or(0)))
}

fn invalid(command: &Command) -> Error {
    let name = command.name().to_ascii_lowercase();
    Error::err(format!("invalid expire time in '{name}' command"))
}
