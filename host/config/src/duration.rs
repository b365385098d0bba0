//! Durations in settings and command-line options.

use std::time::Duration;

/// Parses `200ms`, `1h 30m` and the like. Units may be in upper case, but `M` means months.
pub fn parse(text: &str) -> Result<Duration, humantime::DurationError> {
    match has_months(text) {
        true => humantime::parse_duration(text),
        false => humantime::parse_duration(&text.to_ascii_lowercase()),
    }
}

/// Returns a warning if a duration uses the unit `M` (months), as in `5M`, because its author
/// probably meant minutes.
pub fn months_warning(text: &str) -> Option<String> {
    has_months(text).then(|| format!("M in {text:?} means months; use m for minutes"))
}

fn has_months(text: &str) -> bool {
    text.split(|c: char| !c.is_alphabetic())
        .any(|unit| unit == "M")
}
