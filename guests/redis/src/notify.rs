//! Keyspace notifications, as `notify-keyspace-events` selects them.

use guest_sdk::prelude::*;
use guest_sdk::server;

use crate::settings;

/// A class of events, or one of the two kinds of channel. The discriminant is its letter.
#[derive(Clone, Copy)]
#[repr(u8)]
pub(crate) enum Class {
    Keyspace = b'K',
    Keyevent = b'E',
    Generic = b'g',
    String = b'$',
    List = b'l',
    Set = b's',
    Hash = b'h',
    SortedSet = b'z',
    Stream = b't',
    Expired = b'x',
    Evicted = b'e',
    New = b'n',
}

/// A set of classes, with one bit for each letter.
#[derive(Clone, Copy)]
pub(crate) struct Classes(u128);

impl Classes {
    pub(crate) const NONE: Self = Self(0);

    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        let letters = text.replace('A', "g$lshzxetd");
        // Redis's `m` is missing, because a command that only reads cannot publish.
        if !letters.chars().all(|letter| "KEg$lshzxetdn".contains(letter)) {
            return Err("may only have the letters KEAg$lshzxetdn");
        }
        let classes = Self(letters.bytes().fold(0, |bits, letter| bits | 1 << letter));
        let has_channel = classes.has(Class::Keyspace) || classes.has(Class::Keyevent);
        Ok(if has_channel { classes } else { Self::NONE })
    }

    #[inline]
    fn has(self, class: Class) -> bool {
        self.0 & 1 << class as u8 != 0
    }
}

#[inline]
pub(crate) fn is_on(class: Class) -> bool {
    settings::current().events.has(class)
}

/// Announces an event of `key` in the current database, once the command has committed.
#[inline]
pub(crate) fn event(class: Class, name: &str, key: &[u8]) -> Result<()> {
    if is_on(class) {
        publish(name, key)
    } else {
        Ok(())
    }
}

#[cold]
fn publish(name: &str, key: &[u8]) -> Result<()> {
    let (current, name) = (server::database()?, name.as_bytes());
    let database = server::order()?.iter().position(|one| *one == current).unwrap_or_default();
    for (class, kind, subject, message) in [
        (Class::Keyspace, "space", key, name),
        (Class::Keyevent, "event", name, key),
    ] {
        if is_on(class) {
            let channel = [format!("__key{kind}@{database}__:").as_bytes(), subject].concat();
            // A notification arrives at most once. A slow subscriber or a key that is too long for
            // a channel must not fail the write.
            drop(effects::publish(channel, message));
        }
    }
    Ok(())
}
