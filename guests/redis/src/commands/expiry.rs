//! The commands that set and read the expiry time of a key, whatever its type.

use guest_sdk::prelude::*;

use self::Time::{Milliseconds, Seconds, UnixMilliseconds, UnixSeconds};
use super::flag;
use crate::notify::{self, Class};
use crate::number;
use crate::options::Options;
use crate::storage::{Head, expiry};
use crate::table::{Definition, read, write};

pub(super) const COMMANDS: &[Definition] = &[
    write("EXPIRE", -3, |c| expire(c, Seconds))
        .doc("key seconds [NX | XX | GT | LT]", "Set a time to live"),
    write("PEXPIRE", -3, |c| expire(c, Milliseconds))
        .doc("key milliseconds [NX | XX | GT | LT]", "Set a time to live"),
    write("EXPIREAT", -3, |c| expire(c, UnixSeconds))
        .doc("key unix-seconds [NX | XX | GT | LT]", "Set a deadline"),
    write("PEXPIREAT", -3, |c| expire(c, UnixMilliseconds)).doc(
        "key unix-milliseconds [NX | XX | GT | LT]",
        "Set a deadline",
    ),
    read("TTL", 2, |c| report(c, Seconds)).doc("key", "Get the seconds left"),
    read("PTTL", 2, |c| report(c, Milliseconds)).doc("key", "Get the milliseconds left"),
    read("EXPIRETIME", 2, |c| report(c, UnixSeconds)).doc("key", "Get the deadline in seconds"),
    read("PEXPIRETIME", 2, |c| report(c, UnixMilliseconds)).doc(
        "key",
        "Get a key's expiry time as a Unix timestamp in milliseconds",
    ),
    write("PERSIST", 2, persist).doc("key", "Remove the deadline"),
    write("PURGE", 4, expiry::purge).doc(
        "key database key",
        "Delete what has expired of the second key; called internally by a timer",
    ),
];

/// The ways in which a client expresses a deadline.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Time {
    Seconds,
    Milliseconds,
    UnixSeconds,
    UnixMilliseconds,
}

impl Time {
    /// The option name of each variant in SET and GETEX.
    pub(super) const OPTIONS: [(&str, Self); 4] = [
        ("EX", Seconds),
        ("PX", Milliseconds),
        ("EXAT", UnixSeconds),
        ("PXAT", UnixMilliseconds),
    ];

    pub(super) fn unit_ms(self) -> u32 {
        if matches!(self, Seconds | UnixSeconds) {
            1000
        } else {
            1
        }
    }

    pub(super) fn origin_ms(self, command: &Command) -> u64 {
        if matches!(self, Seconds | Milliseconds) {
            command.context().now_ms
        } else {
            0
        }
    }

    /// Converts `amount` to a deadline in milliseconds since 1970. A deadline before 1970 becomes
    /// 0.
    pub(super) fn deadline(self, command: &Command, amount: i64) -> Result<u64> {
        let ms = amount.checked_mul(self.unit_ms().into());
        let deadline = ms.and_then(|ms| ms.checked_add_unsigned(self.origin_ms(command)));
        Ok(deadline.ok_or_else(|| invalid_time(command))?.max(0).unsigned_abs())
    }

    /// Parses an expiry argument into a deadline, for commands that reject a zero or negative time.
    pub(super) fn positive_deadline(self, command: &Command, word: &[u8]) -> Result<u64> {
        match number::integer(word)? {
            ..=0 => Err(invalid_time(command)),
            amount => self.deadline(command, amount),
        }
    }
}

pub(super) fn invalid_time(command: &Command) -> Error {
    format!(
        "invalid expire time in '{}' command",
        command.name().to_ascii_lowercase()
    )
    .into()
}

fn expire(command: &Command, time: Time) -> Result<Reply> {
    let (mut nx, mut xx, mut gt, mut lt) = (false, false, false, false);
    let mut options = Options::new(command, 3);
    while let [option, ..] = options.rest() {
        if options.flag("NX") {
            nx = true;
        } else if options.flag("XX") {
            xx = true;
        } else if options.flag("GT") {
            gt = true;
        } else if options.flag("LT") {
            lt = true;
        } else {
            return Err(format!("Unsupported option {}", String::from_utf8_lossy(option)).into());
        }
    }
    if nx && (xx || gt || lt) {
        return Err("NX and XX, GT or LT options at the same time are not compatible".into());
    }
    if gt && lt {
        return Err("GT and LT options at the same time are not compatible".into());
    }
    let (key, deadline) = (command.bytes(1)?, time.deadline(command, command.int(2)?)?);
    let Some(head) = Head::get(command, key)? else {
        return Ok(flag(false));
    };
    let is_refused = match head.deadline {
        None => xx || gt,
        Some(current) => nx || (gt && deadline <= current) || (lt && deadline >= current),
    };
    if !is_refused {
        set_deadline(command, (key, &head), Some(deadline))?;
    }
    Ok(flag(!is_refused))
}

/// Changes or removes the deadline of a key, and announces that.
pub(super) fn set_deadline(
    command: &Command,
    (key, head): (&[u8], &Head),
    deadline: Option<u64>,
) -> Result<()> {
    let event = match deadline {
        Some(deadline) if deadline <= command.context().now_ms => "del",
        Some(_) => "expire",
        None => "persist",
    };
    head.put_until(command, key, deadline)?;
    notify::event(Class::Generic, event, key)
}

fn report(command: &Command, time: Time) -> Result<Reply> {
    Ok(Reply::int(
        match Head::get(command, command.bytes(1)?)?.map(|head| head.deadline) {
            None => -2,
            Some(None) => -1,
            Some(Some(deadline)) => {
                let ms = deadline.saturating_sub(time.origin_ms(command));
                let unit_ms = u64::from(time.unit_ms());
                i64::try_from((ms + unit_ms / 2) / unit_ms).unwrap_or(i64::MAX)
            }
        },
    ))
}

fn persist(command: &Command) -> Result<Reply> {
    let key = command.bytes(1)?;
    let expiring = Head::get(command, key)?.filter(|head| head.deadline.is_some());
    if let Some(head) = &expiring {
        set_deadline(command, (key, head), None)?;
    }
    Ok(flag(expiring.is_some()))
}
