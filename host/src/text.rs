//! Escapes untrusted text from users and guests, so that it cannot send terminal control sequences
//! or fake a line of output.
//!
//! The CLI and the node's log escape everything that they print with this module.

pub mod log;

use std::borrow::Cow;
use std::fmt::Write;
use std::io::Write as _;

/// Whether a terminal or log viewer would interpret `character` instead of displaying it. This
/// covers control characters, line separators and text direction controls.
fn is_active(character: char) -> bool {
    character.is_control() && !matches!(character, '\n' | '\t')
        || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes the characters that a terminal would interpret, except newlines and tabs. It uses JSON's
/// escape syntax, so an escaped JSON document still parses to the same value.
pub fn escape(text: &str) -> Cow<'_, str> {
    if !text.contains(is_active) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\r' => escaped.push_str("\\r"),
            // Writing to a string cannot fail.
            _ if is_active(character) => {
                let _ = write!(escaped, "\\u{:04x}", u32::from(character));
            }
            _ => escaped.push(character),
        }
    }
    escaped.into()
}

/// Like [`escape`], but also keeps the text on one line.
pub fn one_line(text: &str) -> String {
    escape(text).replace('\n', "\\n").replace('\t', "\\t")
}

/// Like [`escape`], for one entry of a list. Continuation lines are indented, so that they cannot
/// be mistaken for the next entry.
pub fn entry(text: &str) -> String {
    let mut entry = String::with_capacity(text.len());
    for (number, line) in escape(text).split('\n').enumerate() {
        if number > 0 {
            entry.push_str(if line.starts_with("  ") { "\n" } else { "\n  " });
        }
        entry.push_str(line);
    }
    entry
}

/// Prints a warning to standard error, where it does not disturb JSON output.
pub(crate) fn warn(warning: &str) {
    // Ignore write errors, because nothing can be done if standard error is closed.
    let _ = writeln!(std::io::stderr(), "warning: {}", entry(warning));
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "é\x1b[2J\x07\u{9b}\u{202e}\rx\nINFO forged\n  next";

    #[test]
    fn escaped_text_cannot_control_the_terminal_or_fake_a_new_line() {
        let start = r"é\u001b[2J\u0007\u009b\u202e\rx";
        assert_eq!(entry(HOSTILE), format!("{start}\n  INFO forged\n  next"));
        assert_eq!(one_line(HOSTILE), format!(r"{start}\nINFO forged\n  next"));
    }

    #[test]
    fn escaped_json_parses_to_the_same_value() {
        let value = serde_json::json!({ HOSTILE: ["\\\u{7f}", HOSTILE] });
        let json = serde_json::to_string_pretty(&value).unwrap();
        let escaped = escape(&json);
        assert!(!escaped.contains(is_active));
        assert_eq!(escaped.parse::<serde_json::Value>().unwrap(), value);
    }
}
