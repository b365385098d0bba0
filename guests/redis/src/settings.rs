//! The settings that `CONFIG SET` changes. The host keeps them in the service's configuration, and
//! restarts the instances when they change.

use std::cell::Cell;

use guest_sdk::prelude::*;
use guest_sdk::server::Setting;

use crate::eviction::Policy;
use crate::notify::Classes;

const MAXMEMORY: Setting = Setting {
    name: "maxmemory",
    default: "0",
    is_size: true,
};
const POLICY: Setting = Setting {
    name: "maxmemory-policy",
    default: "noeviction",
    is_size: false,
};
const EVENTS: Setting = Setting {
    name: "notify-keyspace-events",
    default: "",
    is_size: false,
};

pub(crate) const DECLARED: &[Setting] = &[MAXMEMORY, POLICY, EVENTS];

#[derive(Clone, Copy)]
pub(crate) struct Settings {
    /// The limit on the stored bytes; 0 if there is none.
    pub(crate) maxmemory: u64,
    pub(crate) policy: Policy,
    pub(crate) events: Classes,
    /// The number of ranges that share `maxmemory` in a sharded service.
    pub(crate) ranges: u32,
}

thread_local! {
    static CURRENT: Cell<Settings> = const {
        Cell::new(Settings { maxmemory: 0, policy: Policy::NONE, events: Classes::NONE, ranges: 1 })
    };
}

#[inline]
pub(crate) fn current() -> Settings {
    CURRENT.get()
}

/// Reads the settings. An error makes the host refuse the change that caused it.
pub(crate) fn load(identity: &Identity) -> Result<(), String> {
    CURRENT.set(Settings {
        maxmemory: read(MAXMEMORY, size)?,
        policy: read(POLICY, Policy::parse)?,
        events: read(EVENTS, Classes::parse)?,
        ranges: identity.ring_size,
    });
    Ok(())
}

fn read<T>(setting: Setting, parse: fn(&str) -> Result<T, &'static str>) -> Result<T, String> {
    let value = config::get(setting.name)?;
    parse(value.as_deref().unwrap_or(setting.default))
        .map_err(|why| format!("{} {why}", setting.name))
}

fn size(text: &str) -> Result<u64, &'static str> {
    const UNITS: [(&str, u64); 8] = [
        ("", 1),
        ("b", 1),
        ("k", 1000),
        ("m", 1_000_000),
        ("g", 1_000_000_000),
        ("kb", 1 << 10),
        ("mb", 1 << 20),
        ("gb", 1 << 30),
    ];
    let text = text.to_ascii_lowercase();
    let bytes = |(unit, factor): (&str, u64)| {
        text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(factor)
    };
    UNITS.into_iter().find_map(bytes).ok_or("must be a size, such as 100mb")
}
