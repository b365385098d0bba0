//! Decodes the path of a request.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

const SEGMENTS_MAX: usize = 64;

/// Splits a path and decodes its segments, ignoring a slash at the end. Returns `None` for a path
/// that is not text, has an empty segment, or could be read as leaving its directory.
pub(crate) fn segments(path: &str) -> Option<Vec<Cow<'_, str>>> {
    let decode = |(at, raw)| {
        let segment = percent_decode_str(raw).decode_utf8().ok()?;
        let is_valid = at < SEGMENTS_MAX
            && !segment.is_empty()
            && !segment.contains(char::is_control)
            && !segment
                .split(['/', '\\'])
                .any(|part| matches!(part, "." | ".."));
        is_valid.then_some(segment)
    };
    let raw = path.strip_prefix('/')?.split_terminator('/');
    raw.enumerate().map(decode).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_are_decoded_once_and_traversal_is_refused() {
        assert_eq!(
            segments("/a%20b/%252e%252e/c%2Fd/").unwrap(),
            ["a b", "%2e%2e", "c/d"]
        );
        assert!(segments("/").unwrap().is_empty());
        for path in [
            "*",
            "//a",
            "/..",
            "/%2e%2E/a",
            "/a%2f..%2fb",
            "/..%5ca",
            "/%00",
            "/%0d%0a",
            "/%ff",
        ] {
            assert_eq!(segments(path), None, "{path}");
        }
    }
}
