//! Redis' glob patterns: `*`, `?`, `[a-z]`, `[^a]` and backslash, as in CONFIG GET and PSUBSCRIBE.
//!
//! Matching does not recurse. It takes O(pattern length × text length) time for any pattern.

/// Whether the whole text matches, ignoring case.
pub(super) fn matches(pattern: &[u8], text: &[u8]) -> bool {
    matches_exactly(&pattern.to_ascii_lowercase(), &text.to_ascii_lowercase())
}

/// Whether the whole text matches, case-sensitively.
pub fn matches_exactly(pattern: &[u8], text: &[u8]) -> bool {
    let (mut pattern, mut text) = (pattern, text);
    // The backtracking point: the pattern after the last star, and the text that the star has not
    // consumed.
    let mut star: Option<(&[u8], &[u8])> = None;
    loop {
        if let [b'*', after @ ..] = pattern {
            star = Some((after, text));
            pattern = after;
            continue;
        }
        match (text, step(pattern, text.first().copied())) {
            ([], _) => return pattern.is_empty(),
            ([_, rest @ ..], Some(after)) => (pattern, text) = (after, rest),
            _ => match star {
                Some((after, [_, rest @ ..])) => {
                    star = Some((after, rest));
                    (pattern, text) = (after, rest);
                }
                _ => return false,
            },
        }
    }
}

/// Matches the pattern's first element against `byte`, and returns the rest of the pattern.
fn step(pattern: &[u8], byte: Option<u8>) -> Option<&[u8]> {
    let byte = byte?;
    match pattern {
        [b'?', rest @ ..] => Some(rest),
        [b'[', rest @ ..] => class(rest, byte),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte).then_some(rest),
        [] => None,
    }
}

/// Matches a character class, given without its `[`, and returns the rest of the pattern. An
/// unclosed class extends to the pattern's end.
fn class(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    let (negated, mut rest) = match pattern {
        [b'^', rest @ ..] => (true, rest),
        _ => (false, pattern),
    };
    let mut found = false;
    loop {
        rest = match rest {
            [b']', after @ ..] => return (found != negated).then_some(after),
            [] => return (found != negated).then_some(rest),
            [b'\\', literal, after @ ..] => {
                found |= *literal == byte;
                after
            }
            [from, b'-', to, after @ ..] => {
                let (from, to) = (*from, *to);
                found |= (from.min(to)..=from.max(to)).contains(&byte);
                after
            }
            [literal, after @ ..] => {
                found |= *literal == byte;
                after
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn glob_patterns_match_the_same_strings_as_in_redis() {
        let table = [
            ("*", "", true),
            ("", "", true),
            ("", "a", false),
            ("a*c", "abbc", true),
            ("a*c", "abbd", false),
            ("*a*b*", "xxaybz", true),
            ("h?llo", "hello", true),
            ("h[a-e]llo", "hallo", true),
            ("h[^a]llo", "hallo", false),
            ("h[^a]llo", "hello", true),
            ("\\*", "*", true),
            ("\\*", "a", false),
            ("APP*only", "appendonly", true),
            ("[ab", "a", true),
            ("*\\", "a\\", true),
        ];
        for (pattern, text, expected) in table {
            assert_eq!(
                matches(pattern.as_bytes(), text.as_bytes()),
                expected,
                "{pattern} {text}"
            );
        }
        let hostile = "a*".repeat(1000);
        assert!(!matches(
            format!("{hostile}b").as_bytes(),
            "a".repeat(10_000).as_bytes()
        ));
    }
}
