//! A command's error, with the code and message that the client sees.

use std::borrow::Cow;
use std::fmt;

/// The result type of a vnode's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A command's failure. Its writes are discarded, and the client sees `-CODE message`.
///
/// A string converts to an `ERR`, so `?` and `.into()` work on plain strings:
///
/// ```
/// use guest_sdk::prelude::*;
///
/// let error: Error = "no such seat".into();
/// assert_eq!(error.to_string(), "ERR no such seat");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    code: Cow<'static, str>,
    message: Cow<'static, str>,
}

impl Error {
    /// An error with a custom code, such as `WRONGTYPE`. The code is upper-cased, and characters
    /// that are invalid in a code are dropped.
    pub fn new(code: impl Into<Cow<'static, str>>, message: impl Into<Cow<'static, str>>) -> Self {
        Self {
            code: sanitize_code(code.into()),
            message: one_line(message.into()),
        }
    }

    /// An error with the generic code `ERR`.
    pub fn err(message: impl Into<Cow<'static, str>>) -> Self {
        Self {
            code: Cow::Borrowed("ERR"),
            message: one_line(message.into()),
        }
    }

    /// An error with the code `UNAUTHORIZED`, which a web application answers with status 401.
    pub fn unauthorized(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new("UNAUTHORIZED", message)
    }

    /// An error with the code `FORBIDDEN`, which a web application answers with status 403.
    pub fn forbidden(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new("FORBIDDEN", message)
    }

    /// An error with the code `NOTFOUND`, which a web application answers with status 404.
    pub fn not_found(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new("NOTFOUND", message)
    }

    /// An error with the code `CONFLICT`, which a web application answers with status 409.
    pub fn conflict(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new("CONFLICT", message)
    }

    /// An error with the code `INVALID`, which a web application answers with status 422.
    pub fn invalid(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new("INVALID", message)
    }

    /// Redis' error for an unknown or misplaced option.
    pub fn syntax() -> Self {
        Self::err("syntax error")
    }

    /// Redis' error for an argument that is not a 64-bit integer.
    pub fn not_an_integer() -> Self {
        Self::err("value is not an integer or out of range")
    }

    /// Redis' error for a sum that overflows 64 bits.
    pub fn overflow() -> Self {
        Self::err("increment or decrement would overflow")
    }

    /// The error code, which is the first word that the client sees.
    pub fn code(&self) -> &str {
        &self.code
    }

    /// The error message that follows the error code.
    pub fn message(&self) -> &str {
        &self.message
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.code, self.message)
    }
}

impl std::error::Error for Error {}

impl From<&'static str> for Error {
    fn from(message: &'static str) -> Self {
        Self::err(message)
    }
}

impl From<String> for Error {
    fn from(message: String) -> Self {
        Self::err(message)
    }
}

/// Lets `?` work in functions whose errors are plain text for the operator, such as
/// [`Vnode::init`](crate::Vnode::init).
impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.to_string()
    }
}

/// Replaces CR and LF with spaces, because they would end a RESP line early.
pub(crate) fn one_line(text: Cow<'static, str>) -> Cow<'static, str> {
    if text.contains(['\r', '\n']) {
        Cow::Owned(text.replace(['\r', '\n'], " "))
    } else {
        text
    }
}

/// Reduces `code` to a valid error code: 1 to 32 of A-Z, 0-9 and `_`, starting with a letter.
fn sanitize_code(code: Cow<'static, str>) -> Cow<'static, str> {
    let fits = |c: &char| c.is_ascii_uppercase() || c.is_ascii_digit() || *c == '_';
    let kept: String = code
        .chars()
        .map(|c| c.to_ascii_uppercase())
        .filter(fits)
        .skip_while(|c| !c.is_ascii_uppercase())
        .take(32)
        .collect();
    match kept.as_str() {
        "" => Cow::Borrowed("ERR"),
        kept if kept == code => code,
        _ => Cow::Owned(kept),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_codes_are_sanitized_and_line_breaks_in_error_messages_are_replaced() {
        let error = Error::new("no auth!\r\n", "a\r\nb");
        assert_eq!((error.code(), error.message()), ("NOAUTH", "a  b"));
        let long = "E".repeat(33);
        for (code, word) in [
            ("", "ERR"),
            ("7_1", "ERR"),
            ("2_FAST", "FAST"),
            ("NO_SEAT", "NO_SEAT"),
            (long.as_str(), &long[1..]),
        ] {
            assert_eq!(Error::new(code.to_owned(), "x").code(), word);
        }
    }
}
