//! The path pattern of a route, such as `/articles/{slug}`.

use std::cmp::Ordering;
use std::fmt;

/// The first path segment that belongs to the host.
pub const RESERVED: &str = "_vnode";
const BYTES_MAX: usize = 512;

/// A parsed pattern.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pattern(Vec<Segment>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Segment {
    Literal(String),
    /// Matches one segment.
    One(String),
    /// Matches one or more segments at the end.
    Rest(String),
}

impl Segment {
    fn parse(text: &str) -> Option<Segment> {
        let Some(inner) = text.strip_prefix('{') else {
            let is_valid = is_plain(text) && !text.contains(['{', '}', '?', '#']);
            return is_valid.then(|| Segment::Literal(text.to_owned()));
        };
        let inner = inner.strip_suffix('}')?;
        let (name, segment): (_, fn(_) -> _) = match inner.strip_prefix('*') {
            Some(name) => (name, Segment::Rest),
            None => (inner, Segment::One),
        };
        let is_name = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        (!name.is_empty() && name.bytes().all(is_name)).then(|| segment(name.to_owned()))
    }

    /// The segment without the name of its parameter. A more specific segment sorts first.
    fn shape(&self) -> (u8, &str) {
        match self {
            Segment::Literal(text) => (0, text),
            Segment::One(_) => (1, ""),
            Segment::Rest(_) => (2, ""),
        }
    }
}

/// Whether text can be one segment of a path without changing the path's meaning.
pub fn is_plain(segment: &str) -> bool {
    let is_special = |c: char| c.is_control() || c == '/' || c == '\\';
    !matches!(segment, "" | "." | "..") && !segment.contains(is_special)
}

impl Pattern {
    /// Parses a pattern.
    ///
    /// # Errors
    /// Says what a valid pattern looks like.
    pub fn parse(text: &str) -> Result<Pattern, String> {
        let invalid = || {
            format!(
                "{text:.80?} is not a valid route path; write it like /articles/{{slug}} or \
                 /files/{{*rest}}, and not under /{RESERVED}"
            )
        };
        let inner = text.strip_prefix('/').filter(|_| text.len() <= BYTES_MAX);
        let segments = inner.ok_or_else(invalid)?.split_terminator('/');
        let segments: Option<Vec<_>> = segments.map(Segment::parse).collect();
        let segments = segments.ok_or_else(invalid)?;
        let mut inner = segments.iter().rev().skip(1);
        if inner.any(|one| matches!(one, Segment::Rest(_)))
            || segments.first().map(Segment::shape) == Some((0, RESERVED))
        {
            return Err(invalid());
        }
        Ok(Pattern(segments))
    }

    /// The values of the parameters, if the decoded segments of a path match.
    pub fn matches(&self, path: &[impl AsRef<str>]) -> Option<Vec<(String, String)>> {
        let has_rest = matches!(self.0.last(), Some(Segment::Rest(_)));
        let fits = path.len() == self.0.len() || has_rest && path.len() > self.0.len();
        let agrees = |(segment, text): (&Segment, &str)| match segment {
            Segment::Literal(literal) => literal == text,
            _ => true,
        };
        let texts = || path.iter().map(AsRef::as_ref);
        if !fits || !self.0.iter().zip(texts()).all(agrees) {
            return None;
        }
        let param = |(at, segment): (usize, &Segment)| match segment {
            Segment::Literal(_) => None,
            Segment::One(name) => Some((name.clone(), texts().nth(at)?.to_owned())),
            Segment::Rest(name) => Some((name.clone(), Vec::from_iter(texts().skip(at)).join("/"))),
        };
        Some(self.0.iter().enumerate().filter_map(param).collect())
    }

    /// The names of its parameters.
    pub fn parameters(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|segment| match segment {
            Segment::Literal(_) => None,
            Segment::One(name) | Segment::Rest(name) => Some(name.as_str()),
        })
    }

    /// The number of segments.
    pub fn depth(&self) -> usize {
        self.0.len()
    }

    /// Whether the first segments of a path match.
    pub fn is_prefix_of(&self, path: &[impl AsRef<str>]) -> bool {
        path.get(..self.depth())
            .is_some_and(|start| self.matches(start).is_some())
    }

    /// Whether some path matches both patterns.
    pub fn overlaps(&self, other: &Pattern) -> bool {
        for pair in self.0.iter().zip(&other.0) {
            match pair {
                (Segment::Rest(_), _) | (_, Segment::Rest(_)) => return true,
                (Segment::Literal(own), Segment::Literal(others)) if own != others => return false,
                _ => {}
            }
        }
        self.0.len() == other.0.len()
    }

    /// Orders patterns so that the more specific of two overlapping ones comes first.
    pub(super) fn precedence(&self, other: &Pattern) -> Ordering {
        self.shape().cmp(&other.shape())
    }

    /// Equal for patterns that match the same paths.
    pub(super) fn shape(&self) -> Vec<(u8, &str)> {
        self.0.iter().map(Segment::shape).collect()
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("/");
        }
        self.0.iter().try_for_each(|segment| match segment {
            Segment::Literal(text) => write!(f, "/{text}"),
            Segment::One(name) => write!(f, "/{{{name}}}"),
            Segment::Rest(name) => write!(f, "/{{*{name}}}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn pattern(text: &str) -> Pattern {
        Pattern::parse(text).unwrap()
    }

    #[test]
    fn parameters_take_one_segment_or_the_rest() {
        let params = pattern("/a/{b}/{*c}").matches(&["a", "1", "2", "3"]);
        let expected = [("b".into(), "1".into()), ("c".into(), "2/3".into())];
        assert_eq!(params.unwrap(), expected);
        assert_eq!(pattern("/a/{*c}").matches(&["a"]), None);
        assert_eq!(pattern("/").matches(&[""; 0]), Some(Vec::new()));
        assert!(pattern("/a/feed").precedence(&pattern("/a/{b}")).is_lt());
    }

    #[test]
    fn malformed_and_reserved_patterns_are_refused() {
        for text in [
            "",
            "a",
            "//a",
            "/a/../b",
            "/{}",
            "/{a",
            "/a{b}",
            "/{*a}/b",
            "/_vnode/x",
        ] {
            assert!(Pattern::parse(text).is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn two_patterns_overlap_if_and_only_if_a_path_matches_both(
            texts in proptest::array::uniform2(r"(/(a|b|\{p\})){1,2}(/\{\*r\})?")
        ) {
            let [one, other] = texts.map(|text| pattern(&text));
            let paths = (1..=3).flat_map(|length| (0..1 << length).map(move |bits| {
                Vec::from_iter((0..length).map(|at| ["a", "b"][bits >> at & 1]))
            }));
            let both = paths.filter(|path| one.matches(path).and(other.matches(path)).is_some());
            prop_assert_eq!(one.overlaps(&other), both.count() > 0);
        }
    }
}
