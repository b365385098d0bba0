//! Reads the text fields of a `multipart/form-data` body (RFC 7578).

use super::form::Fields;

pub(super) fn is_multipart(content_type: &str) -> bool {
    let essence = content_type.split(';').next().unwrap_or_default();
    essence.trim().eq_ignore_ascii_case("multipart/form-data")
}

/// Leaves files out. Returns `None` if the body is malformed or cut short.
pub(super) fn fields(content_type: &str, body: &[u8]) -> Option<Fields> {
    let delimiter = format!("\r\n--{}", parameter(content_type, "boundary")?);
    let (text, mut fields) = (
        format!("\r\n{}", String::from_utf8_lossy(body)),
        Fields::new(),
    );
    for part in text.split(&delimiter).skip(1) {
        if part.starts_with("--") {
            return Some(fields);
        }
        let (head, value) = part.split_once("\r\n\r\n")?;
        let mut headers = head.lines().filter_map(|line| line.split_once(':'));
        let (_, disposition) =
            headers.find(|(name, _)| name.eq_ignore_ascii_case("content-disposition"))?;
        if parameter(disposition, "filename").is_none() {
            fields.push((
                parameter(disposition, "name")?.replace("%22", "\""),
                value.to_owned(),
            ));
        }
    }
    None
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
