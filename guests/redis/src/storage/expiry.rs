//! Acts on deadlines that must be noticed without a read: those of hash fields, and those of keys
//! while `expired` notifications are on.
//!
//! The host frees an expired row silently. So while those notifications are on, a row outlives its
//! key's deadline, and a timer deletes it and announces that. Commands ignore it meanwhile.

use guest_sdk::prelude::*;
use guest_sdk::server::{self, Event};
use guest_sdk::store::Lifetime;
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::{Collection, Head, Type};
use crate::nested::{self, KeyGuard};
use crate::notify::{self, Class};
use crate::number;

/// How long a row waits for its timer, before the host frees it without a notification.
const GRACE_MS: u64 = 24 * 3_600_000;

/// Whose deadline a timer waits for.
#[derive(Clone, Copy)]
pub(super) enum Subject {
    Key,
    Fields,
}

/// Announces what overwriting `key` implies, and returns the lifetime of its new row.
#[inline]
pub(super) fn prepare_put(
    command: &Command,
    key: &[u8],
    deadline: Option<u64>,
) -> Result<Lifetime> {
    if !notify::is_on(Class::Expired) && !notify::is_on(Class::New) {
        return Ok(deadline.map_or(Lifetime::Unlimited, Lifetime::Until));
    }
    if !Head::exists(command, key)? {
        // This announces the expiry of a key whose timer has not run yet.
        Head::delete(command, key)?;
        notify::event(Class::New, "new", key)?;
    }
    Ok(match deadline {
        Some(deadline) if deadline > command.context().now_ms && notify::is_on(Class::Expired) => {
            let kept_until = deadline.saturating_add(GRACE_MS);
            if store::deadline(key)? != Some(kept_until) {
                schedule(command, (Subject::Key, key), deadline)?;
            }
            Lifetime::Until(kept_until)
        }
        _ => deadline.map_or(Lifetime::Unlimited, Lifetime::Until),
    })
}

pub(super) fn announce(key: &[u8]) -> Result<()> {
    server::count(Event::Expired)?;
    notify::event(Class::Expired, "expired", key)
}

/// Makes a timer run `PURGE` on a key of the current database.
pub(super) fn schedule(
    command: &Command,
    (subject, key): (Subject, &[u8]),
    due_ms: u64,
) -> Result<()> {
    let database = server::database()?;
    let name = xxh3_128_with_seed(key, u64::from(database) << 1 | subject as u64).to_be_bytes();
    effects::set_timer(
        name,
        due_ms,
        nested::timer_call(command, "PURGE").arg(database.to_string()).arg(key),
    )
}

/// `PURGE owner database key`, the timer's command. It deletes only what has expired.
pub(crate) fn purge(command: &Command) -> Result<Reply> {
    let key = command.bytes(3)?;
    KeyGuard::new(command)?.check(key)?;
    server::select(number::parse(command.bytes(2)?).ok_or_else(Error::not_an_integer)?)?;
    match store::get(key)?.and_then(Head::decode) {
        Some(head) if head.has_expired(command) => drop(Head::delete(command, key)?),
        Some(head) if head.kind == Type::Hash => {
            Collection::decode(command, key, &head)?.purge_step()?
        }
        _ => {}
    }
    Ok(Reply::ok())
}
