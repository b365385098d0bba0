//! Reads and writes headers as text.

use http::header::{AsHeaderName, HeaderMap, HeaderName, HeaderValue};

/// The first value of a header, if that is ASCII.
pub(crate) fn text(headers: &HeaderMap, name: impl AsHeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}

/// The members of a header whose value is a comma-separated list.
pub(crate) fn list(headers: &HeaderMap, name: impl AsHeaderName) -> impl Iterator<Item = &str> {
    let lines = headers
        .get_all(name)
        .into_iter()
        .filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}

/// Whether such a list has this member, in any case.
pub(crate) fn has(headers: &HeaderMap, name: HeaderName, member: &str) -> bool {
    list(headers, name).any(|one| one.eq_ignore_ascii_case(member))
}

/// Replaces a header, unless the value is invalid.
pub(crate) fn set(headers: &mut HeaderMap, name: HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
        headers.insert(name, value);
    }
}

/// Parses lines of `name: value`.
#[cfg(test)]
pub(crate) fn parse(lines: &str) -> HeaderMap {
    let pairs = lines.lines().map(|line| line.split_once(": ").unwrap());
    pairs
        .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
        .collect()
}
