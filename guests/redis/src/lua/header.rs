//! The `#!lua` line at the start of a script or a library.

use guest_sdk::prelude::*;

/// What a script or a function declares about itself, with one bit for each of `NAMES`.
#[derive(Clone, Copy, Default)]
pub(crate) struct Flags(u8);

impl Flags {
    const NAMES: [&str; 5] = [
        "no-writes",
        "allow-oom",
        "allow-stale",
        "no-cluster",
        "allow-cross-slot-keys",
    ];

    pub(super) fn with(self, name: &str) -> Option<Self> {
        let bit = Self::NAMES.iter().position(|known| known.eq_ignore_ascii_case(name))?;
        Some(Self(self.0 | 1 << bit))
    }

    pub(super) fn is_read_only(self) -> bool {
        self.0 & 1 != 0
    }

    pub(super) fn ignores_maxmemory(self) -> bool {
        self.0 & 2 != 0
    }

    pub(crate) fn names(self) -> impl Iterator<Item = &'static str> {
        (0..).zip(Self::NAMES).filter(move |(bit, _)| self.0 & 1 << bit != 0).map(|(_, name)| name)
    }
}

/// Splits off the text after `#!`. The code keeps the line break, so that line numbers stay right.
fn split<'a>(source: &'a [u8], complaint: &'static str) -> Result<Option<(&'a str, &'a [u8])>> {
    let Some(rest) = source.strip_prefix(b"#!") else {
        return Ok(None);
    };
    let (line, code) = rest.split_at(rest.iter().position(|byte| *byte == b'\n').ok_or(complaint)?);
    Ok(Some((str::from_utf8(line).map_err(|_| complaint)?, code)))
}

/// A script's flags, if it has a header, and its code.
pub(super) fn of_script(source: &[u8]) -> Result<(Option<Flags>, &[u8])> {
    let Some((line, code)) = split(source, "Invalid script shebang")? else {
        return Ok((None, source));
    };
    let (mut words, mut flags) = (line.split_ascii_whitespace(), Flags::default());
    if let Some(engine) = Some(words.next().unwrap_or_default()).filter(|engine| *engine != "lua") {
        return Err(format!("Unexpected engine in script shebang: #!{engine}").into());
    }
    for word in words {
        let names = word
            .strip_prefix("flags=")
            .ok_or_else(|| format!("Unknown lua shebang option: {word}"))?;
        for name in names.split_terminator(',') {
            flags = flags
                .with(name)
                .ok_or_else(|| format!("Unexpected flag in script shebang: {name}"))?;
        }
    }
    Ok((Some(flags), code))
}

/// A library's name and its code.
pub(super) fn of_library(source: &[u8]) -> Result<(&str, &[u8])> {
    let (line, code) =
        split(source, "Invalid library metadata")?.ok_or("Missing library metadata")?;
    let (mut words, mut name) = (line.split_ascii_whitespace(), None);
    let engine = words.next().unwrap_or_default();
    for word in words {
        let given = word.split_once('=').filter(|(option, _)| option.eq_ignore_ascii_case("name"));
        let (_, given) = given.ok_or_else(|| format!("Invalid metadata value given: {word}"))?;
        if name.replace(given).is_some() {
            return Err("Invalid metadata value, name argument was given multiple times".into());
        }
    }
    let name = name.ok_or("Library name was not given")?;
    check_name(name)?;
    if !engine.eq_ignore_ascii_case("lua") {
        return Err(format!("Engine '{engine}' not found").into());
    }
    Ok((name, code))
}

/// Checks the name of a library or a function.
pub(super) fn check_name(name: &str) -> Result<(), &'static str> {
    match !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    {
        true => Ok(()),
        false => Err(
            "Library names can only contain letters, numbers, or underscores(_) and must \
             be at least one character long",
        ),
    }
}
