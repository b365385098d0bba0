//! Reads the parts of a `multipart/form-data` body (RFC 7578).

use std::borrow::Cow;

use super::form::Fields;

pub(super) fn is_multipart(content_type: &str) -> bool {
    let essence = content_type.split(';').next().unwrap_or_default();
    essence.trim().eq_ignore_ascii_case("multipart/form-data")
}

/// One part of a body.
pub(crate) struct Part<'a> {
    head: Cow<'a, str>,
    pub(crate) content: &'a [u8],
}

impl Part<'_> {
    pub(crate) fn header(&self, wanted: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(':'));
        Some(
            headers
                .find(|(name, _)| name.eq_ignore_ascii_case(wanted))?
                .1
                .trim(),
        )
    }

    /// Its `name` or `filename`.
    pub(crate) fn disposition(&self, wanted: &str) -> Option<String> {
        Some(parameter(self.header("content-disposition")?, wanted)?.replace("%22", "\""))
    }
}

/// Returns `None` if the body is malformed or cut short.
pub(crate) fn parts<'a>(content_type: &str, body: &'a [u8]) -> Option<Vec<Part<'a>>> {
    let delimiter = format!("\r\n--{}", parameter(content_type, "boundary")?);
    let first = body.strip_prefix(delimiter.trim_start().as_bytes());
    let (mut rest, mut parts) = (
        first.or_else(|| Some(split(body, &delimiter)?.1))?,
        Vec::new(),
    );
    while !rest.starts_with(b"--") {
        let (part, next) = split(rest, &delimiter)?;
        let (head, content) = split(part, "\r\n\r\n")?;
        parts.push(Part {
            head: String::from_utf8_lossy(head),
            content,
        });
        rest = next;
    }
    Some(parts)
}

/// Like [`parts`], but leaves files out.
pub(super) fn fields(content_type: &str, body: &[u8]) -> Option<Fields> {
    let parts = parts(content_type, body)?.into_iter();
    parts
        .filter(|part| part.disposition("filename").is_none())
        .map(|part| {
            Some((
                part.disposition("name")?,
                String::from_utf8_lossy(part.content).into(),
            ))
        })
        .collect()
}

fn split<'a>(bytes: &'a [u8], separator: &str) -> Option<(&'a [u8], &'a [u8])> {
    let is_separator = |one: &[u8]| one.starts_with(b"\r") && one == separator.as_bytes();
    let at = bytes.windows(separator.len()).position(is_separator)?;
    bytes.get(..at).zip(bytes.get(at + separator.len()..))
}

/// A parameter of a header like `form-data; name="a;b"`.
fn parameter<'a>(header: &'a str, wanted: &str) -> Option<&'a str> {
    let mut is_quoted = false;
    let parts = header.split(move |letter| {
        is_quoted ^= letter == '"';
        letter == ';' && !is_quoted
    });
    let mut pairs = parts.filter_map(|part| part.trim().split_once('='));
    let (_, value) = pairs.find(|(name, _)| name.eq_ignore_ascii_case(wanted))?;
    Some(value.trim_matches('"'))
}
