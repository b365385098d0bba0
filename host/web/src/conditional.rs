//! Validators and byte ranges (RFC 9110, 13 and 14), for any content that has a length and an ETag.

use std::ops::Range;

use http::StatusCode;
use http::header::{self, HeaderMap};

use crate::headers::{list, set, text};

/// Answers a `GET` of content that has this strong, quoted `etag`. The response's body says which
/// bytes to send, if any.
pub(crate) fn respond(
    request: &HeaderMap,
    etag: &str,
    length: u64,
) -> http::Response<Option<Range<u64>>> {
    let (status, bytes) = select(request, etag, length);
    let range = match (status, &bytes) {
        (StatusCode::RANGE_NOT_SATISFIABLE, _) => Some("*".to_owned()),
        (StatusCode::PARTIAL_CONTENT, Some(part)) => {
            Some(format!("{}-{}", part.start, part.end - 1))
        }
        _ => None,
    };
    let mut response = http::Response::new(bytes);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    set(headers, header::ETAG, etag);
    set(headers, header::ACCEPT_RANGES, "bytes");
    if let Some(range) = range {
        set(
            headers,
            header::CONTENT_RANGE,
            &format!("bytes {range}/{length}"),
        );
    }
    response
}

fn select(request: &HeaderMap, etag: &str, length: u64) -> (StatusCode, Option<Range<u64>>) {
    let matches = |one: &str| one == "*" || one == etag;
    if request.contains_key(header::IF_MATCH) && !list(request, header::IF_MATCH).any(matches) {
        return (StatusCode::PRECONDITION_FAILED, None);
    }
    if list(request, header::IF_NONE_MATCH).any(|one| matches(one.trim_start_matches("W/"))) {
        return (StatusCode::NOT_MODIFIED, None);
    }
    let is_unchanged = request.get(header::IF_RANGE).is_none_or(|one| one == etag);
    let asked = text(request, header::RANGE).filter(|_| is_unchanged && length > 0);
    match asked.and_then(|asked| range(asked, length)) {
        None => (StatusCode::OK, Some(0..length)),
        Some(part) if part.is_empty() => (StatusCode::RANGE_NOT_SATISFIABLE, None),
        Some(part) => (StatusCode::PARTIAL_CONTENT, Some(part)),
    }
}

/// Returns `None` for a header that is ignored, because it is invalid or has several ranges.
fn range(header: &str, length: u64) -> Option<Range<u64>> {
    let number = |digits: &str| {
        let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| digits.parse().unwrap_or(u64::MAX))
    };
    let (unit, range) = header.split_once('=')?;
    match range.trim().split_once('-')? {
        _ if !unit.eq_ignore_ascii_case("bytes") => None,
        ("", count) => Some(length.saturating_sub(number(count)?)..length),
        (first, "") => Some(number(first)?..length),
        (first, last) => {
            let (first, last) = (number(first)?, number(last)?);
            (first <= last).then_some(first..length.min(last.saturating_add(1)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers::parse;

    #[test]
    fn preconditions_are_checked_before_the_range() {
        for (headers, status, bytes) in [
            ("range: bytes=0-1", 206, Some(0..2)),
            ("range: bytes=4-", 206, Some(4..10)),
            ("range: bytes=-3", 206, Some(7..10)),
            ("range: bytes=-30", 206, Some(0..10)),
            ("range: bytes=9-99999999999999999999", 206, Some(9..10)),
            ("range: bytes=10-", 416, None),
            ("range: bytes=-0", 416, None),
            ("range: bytes=2-1", 200, Some(0..10)),
            ("range: bytes=0-1,4-5", 200, Some(0..10)),
            ("range: lines=0-1", 200, Some(0..10)),
            ("range: bytes=0-1\nif-range: \"a\"", 206, Some(0..2)),
            ("range: bytes=0-1\nif-range: W/\"a\"", 200, Some(0..10)),
            ("range: bytes=0-1\nif-none-match: \"b\", W/\"a\"", 304, None),
            ("range: bytes=0-1\nif-match: \"b\"", 412, None),
        ] {
            let response = respond(&parse(headers), "\"a\"", 10);
            assert_eq!(
                (response.status().as_u16(), response.into_body()),
                (status, bytes),
                "{headers}"
            );
        }
    }
}
