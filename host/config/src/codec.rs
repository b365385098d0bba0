//! Parses and formats the values of settings.
//!
//! There is one codec per kind of value. A codec's error describes the valid values; the caller
//! adds the key and its origin.

use std::marker::PhantomData;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytesize::ByteSize;

use super::paths::expand_home;
use super::{GuestSource, HashId, LogFormat, N_MAX, StorageKind, SyncMode, duration};

/// The type of a setting's value, as used in the settings file and in the help text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Any text.
    Text,
    /// One of a fixed set of keywords.
    Word,
    /// A whole number.
    Number,
    /// A size in bytes, such as `64MiB`.
    Size,
    /// A duration, such as `200ms`.
    Time,
    /// An IP address and a port.
    Address,
    /// True or false.
    Switch,
    /// A file or directory.
    Path,
    /// A list of strings.
    List,
}

/// Parses and formats one kind of setting value. Parsing the output of `show` must give the
/// original value.
pub(super) trait Codec {
    /// The type of the `Config` field that stores the parsed value.
    type Value;
    /// The value's type, as used in the settings file and in the help text.
    const KIND: Kind;
    /// Parses `text`. The error describes the valid values.
    fn parse(text: &str) -> Result<Self::Value, String>;
    /// Formats `value` so that `parse` accepts it. Returns an empty string for an unset value.
    fn show(value: &Self::Value) -> String;
}

/// Codec for a whole number from `MIN` to `MAX`.
pub(super) struct Count<const MIN: usize, const MAX: usize>;
/// Codec for a size from `MIN` to `MAX` bytes.
pub(super) struct Bytes<const MIN: u64, const MAX: u64>;
/// Codec for a duration from `MIN` to `MAX` milliseconds.
pub(super) struct Time<const MIN: u64, const MAX: u64>;
/// A size of at least 1 MiB, 0 for no limit, or `auto`.
pub(super) struct MemoryLimit;
/// A replica count from 1 to 8.
pub(super) struct Replicas;
/// The base port, which is the first of three consecutive ports.
pub(super) struct Port;
/// Codec for the number of partitions, a power of two from 8 to 4096.
pub(super) struct RingSize;
/// Codec for a `HOST:PORT` address to connect to. The host may be a host name or an IP address.
pub(super) struct Endpoint;
/// A comma-separated list of endpoints. A leading `http://` or `https://` is ignored.
pub(super) struct Contact;
/// A boolean. A flag without a value means true.
pub(super) struct Switch;
/// Codec for a node name.
pub(super) struct NodeName;
/// Codec for a directory path.
pub(super) struct Directory;
/// The path of a file.
pub(super) struct File;
/// A short printable label, such as a rack name.
pub(super) struct Label;
/// A keyword that names an enum variant.
pub(super) struct Word<T>(PhantomData<T>);

/// The codec of a text that is unset by default.
pub(super) trait Text {
    /// Returns `text` in its normal form. The error describes the valid values.
    fn check(text: &str) -> Result<String, String>;
}

impl<T: Text> Codec for T {
    type Value = Option<String>;
    const KIND: Kind = Kind::Text;

    fn parse(text: &str) -> Result<Option<String>, String> {
        T::check(text).map(Some)
    }

    fn show(value: &Option<String>) -> String {
        value.clone().unwrap_or_default()
    }
}

/// An enum whose variants have names in settings.
pub(super) trait Words: Copy + PartialEq + 'static {
    /// Each variant with its keyword.
    const WORDS: &'static [(&'static str, Self)];
}

impl Words for StorageKind {
    const WORDS: &'static [(&'static str, Self)] =
        &[("disk", Self::Disk), ("memory", Self::Memory)];
}

impl Words for SyncMode {
    const WORDS: &'static [(&'static str, Self)] = &[
        ("always", Self::Always),
        ("interval", Self::Interval),
        ("never", Self::Never),
    ];
}

impl Words for HashId {
    const WORDS: &'static [(&'static str, Self)] = &[
        ("v1", Self::V1),
        ("etf-sha1", Self::EtfSha1),
        ("slots", Self::Slots),
    ];
}

impl Words for LogFormat {
    const WORDS: &'static [(&'static str, Self)] = &[
        ("auto", Self::Auto),
        ("text", Self::Text),
        ("json", Self::Json),
    ];
}

impl<T: Words> Codec for Word<T> {
    type Value = T;
    const KIND: Kind = Kind::Word;

    fn parse(text: &str) -> Result<T, String> {
        let wanted = text.to_ascii_lowercase().replace('_', "-");
        let found = T::WORDS.iter().find(|(word, _)| *word == wanted);
        found.map(|(_, value)| *value).ok_or_else(|| {
            let words: Vec<_> = T::WORDS.iter().map(|(word, _)| *word).collect();
            format!("{text:?} is not one of {}", words.join(", "))
        })
    }

    fn show(value: &T) -> String {
        let found = T::WORDS.iter().find(|(_, other)| other == value);
        found
            .map(|(word, _)| (*word).to_owned())
            .unwrap_or_default()
    }
}

impl<const MIN: usize, const MAX: usize> Codec for Count<MIN, MAX> {
    type Value = usize;
    const KIND: Kind = Kind::Number;

    fn parse(text: &str) -> Result<usize, String> {
        text.replace('_', "")
            .parse()
            .ok()
            .filter(|count| (MIN..=MAX).contains(count))
            .ok_or_else(|| format!("{text:?} is not a whole number from {MIN} to {MAX}"))
    }

    fn show(value: &usize) -> String {
        value.to_string()
    }
}

impl<const MIN: u64, const MAX: u64> Codec for Bytes<MIN, MAX> {
    type Value = usize;
    const KIND: Kind = Kind::Size;

    fn parse(text: &str) -> Result<usize, String> {
        let bytes = text.parse::<ByteSize>().ok().map(|size| size.as_u64());
        bytes
            .filter(|bytes| (MIN..=MAX).contains(bytes))
            .and_then(|bytes| usize::try_from(bytes).ok())
            .ok_or_else(|| {
                let (min, max) = (show_bytes(MIN), show_bytes(MAX));
                format!("{text:?} is not a size from {min} to {max}, such as 64KiB or 1MiB")
            })
    }

    fn show(value: &usize) -> String {
        show_bytes(*value as u64)
    }
}

impl Codec for MemoryLimit {
    type Value = Option<usize>;
    const KIND: Kind = Kind::Size;

    fn parse(text: &str) -> Result<Option<usize>, String> {
        if text.eq_ignore_ascii_case("auto") {
            return Ok(None);
        }
        Bytes::<0, 0>::parse(text)
            .or_else(|_| Bytes::<{ 1 << 20 }, { 1 << 50 }>::parse(text))
            .map(Some)
            .map_err(|_| {
                format!("{text:?} is not a size of at least 1MiB, 0 for no limit, or auto")
            })
    }

    fn show(value: &Option<usize>) -> String {
        value.map_or_else(|| "auto".into(), |bytes| show_bytes(bytes as u64))
    }
}

/// Formats a size in the largest unit that represents it exactly, such as `64MiB`.
fn show_bytes(bytes: u64) -> String {
    [("GiB", 30), ("MiB", 20), ("KiB", 10)]
        .into_iter()
        .find(|(_, shift)| bytes >> shift > 0 && bytes.trailing_zeros() >= *shift)
        .map_or_else(
            || format!("{bytes}B"),
            |(unit, shift)| format!("{}{unit}", bytes >> shift),
        )
}

impl<const MIN: u64, const MAX: u64> Codec for Time<MIN, MAX> {
    type Value = Duration;
    const KIND: Kind = Kind::Time;

    fn parse(text: &str) -> Result<Duration, String> {
        let (min, max) = (Duration::from_millis(MIN), Duration::from_millis(MAX));
        duration::parse(text)
            .ok()
            .filter(|time| (min..=max).contains(time))
            .ok_or_else(|| {
                let (min, max) = (Self::show(&min), Self::show(&max));
                let hint = duration::months_warning(text)
                    .map_or_else(|| ", such as 200ms or 5s".into(), |why| format!(": {why}"));
                format!("{text:?} is not a time from {min} to {max}{hint}")
            })
    }

    fn show(value: &Duration) -> String {
        humantime::format_duration(*value).to_string()
    }
}

impl Codec for Replicas {
    type Value = u32;
    const KIND: Kind = Kind::Number;

    fn parse(text: &str) -> Result<u32, String> {
        text.parse()
            .ok()
            .filter(|count| (1..=u32::from(N_MAX)).contains(count))
            .ok_or_else(|| format!("{text:?} is not a number of replicas from 1 to {N_MAX}"))
    }

    fn show(value: &u32) -> String {
        value.to_string()
    }
}

impl Codec for Port {
    type Value = u16;
    const KIND: Kind = Kind::Number;

    fn parse(text: &str) -> Result<u16, String> {
        text.parse().ok().filter(|port| *port <= u16::MAX - 2).ok_or_else(|| {
            format!(
                "{text:?} is not a port from 0 to 65533 (the next two ports are used for HTTP and \
                 for peers)")
        })
    }

    fn show(value: &u16) -> String {
        value.to_string()
    }
}

impl Codec for RingSize {
    type Value = u32;
    const KIND: Kind = Kind::Number;

    fn parse(text: &str) -> Result<u32, String> {
        text.parse()
            .ok()
            .filter(|size: &u32| (8..=4096).contains(size) && size.is_power_of_two())
            .ok_or_else(|| format!("{text:?} is not a power of two from 8 to 4096"))
    }

    fn show(value: &u32) -> String {
        value.to_string()
    }
}

impl Endpoint {
    pub(super) fn is_host_name(host: &str) -> bool {
        let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        !host.is_empty() && host.chars().all(legal)
    }
}

impl Text for Endpoint {
    fn check(text: &str) -> Result<String, String> {
        let legal = text.rsplit_once(':').is_some_and(|(host, port)| {
            (Self::is_host_name(host) || text.parse::<SocketAddr>().is_ok())
                && port.parse::<u16>().is_ok_and(|port| port > 0)
        });
        if legal {
            Ok(text.to_owned())
        } else {
            Err(format!(
                "{text:?} is not a host and a port, such as node1.example:7381"
            ))
        }
    }
}

impl Text for Contact {
    fn check(text: &str) -> Result<String, String> {
        let mut endpoints = Vec::new();
        for item in text.trim_end_matches(',').split(',').map(str::trim) {
            let item = item
                .trim_start_matches("http://")
                .trim_start_matches("https://");
            let item = item.trim_end_matches('/');
            endpoints.extend(Endpoint::parse(item)?);
        }
        Ok(endpoints.join(","))
    }
}

impl Codec for Switch {
    type Value = bool;
    const KIND: Kind = Kind::Switch;

    fn parse(text: &str) -> Result<bool, String> {
        match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "1" => Ok(true),
            "false" | "no" | "off" | "0" => Ok(false),
            _ => Err(format!("{text:?} is neither true nor false")),
        }
    }

    fn show(value: &bool) -> String {
        value.to_string()
    }
}

impl Text for NodeName {
    fn check(text: &str) -> Result<String, String> {
        let legal = |c: char| {
            c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | '@' | ':' | '[' | ']')
        };
        // The node name is also used as a directory name under ./data, so it must not start with a
        // dot.
        if (1..=128).contains(&text.len()) && !text.starts_with('.') && text.chars().all(legal) {
            Ok(text.to_owned())
        } else {
            Err(format!(
                "{text:?} is not a node name: use 1 to 128 letters, digits or any of .-_@:[], and \
                 do not start with a dot"
            ))
        }
    }
}

impl Codec for Directory {
    type Value = Option<PathBuf>;
    const KIND: Kind = Kind::Path;

    fn parse(text: &str) -> Result<Option<PathBuf>, String> {
        if text.is_empty() || text.contains('\0') {
            return Err(format!("{text:?} is not a directory"));
        }
        expand_home(Path::new(text)).map(Some)
    }

    fn show(value: &Option<PathBuf>) -> String {
        value
            .as_ref()
            .map(|path| path.display().to_string())
            .unwrap_or_default()
    }
}

impl Codec for File {
    type Value = Option<PathBuf>;
    const KIND: Kind = Kind::Path;

    fn parse(text: &str) -> Result<Option<PathBuf>, String> {
        if text.is_empty() || text.contains('\0') {
            return Err(format!("{text:?} is not the path of a file"));
        }
        expand_home(Path::new(text)).map(Some)
    }

    fn show(value: &Option<PathBuf>) -> String {
        Directory::show(value)
    }
}

impl Text for Label {
    fn check(text: &str) -> Result<String, String> {
        if text.is_empty() || text.len() > 128 || text.chars().any(char::is_control) {
            return Err(format!(
                "{text:?} is not a location: use 1 to 128 printable characters"
            ));
        }
        Ok(text.to_owned())
    }
}

/// Parses the `vnode` setting and rejects duplicate guests.
pub(super) fn guests(values: &[String]) -> Result<Vec<GuestSource>, String> {
    let mut guests = Vec::new();
    for text in values {
        if text.is_empty() {
            return Err(
                "the guest name is empty; give a FILE.wasm or a built-in name such as kv".into(),
            );
        }
        let guest = match GuestSource::parse(text) {
            GuestSource::File(path) => GuestSource::File(expand_home(&path)?),
            GuestSource::BuiltIn(name) => GuestSource::BuiltIn(name.to_ascii_lowercase()),
        };
        if guests.contains(&guest) {
            return Err(format!(
                "{text:?} is given twice; list each guest only once"
            ));
        }
        guests.push(guest);
    }
    Ok(guests)
}
