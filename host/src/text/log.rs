//! Escapes control characters in the node's log lines.

use std::fmt;
use std::io::{self, Write};

use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};

use super::{entry, escape};

/// Formats and escapes the message and fields of a text log line, any of which may contain user
/// input.
pub struct TextFields;

impl<'a> FormatFields<'a> for TextFields {
    fn format_fields<R: RecordFields>(&self, mut out: Writer<'a>, fields: R) -> fmt::Result {
        let mut plain = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut plain), fields)?;
        out.write_str(&entry(&plain))
    }
}

/// A writer for JSON log lines. It escapes the control characters that JSON encoding leaves
/// unescaped. Each write must be one whole line.
pub struct JsonLog<W>(pub W);

impl<W: Write> Write for JsonLog<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0
            .write_all(escape(&String::from_utf8_lossy(line)).as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    const HOSTILE: &str = "needle\x1b[2J\u{9b}\x07\r\nFORGED";

    /// Logs an event that has control characters in its span, field and message, and returns the
    /// subscriber's output.
    fn logged(subscriber: impl FnOnce(std::fs::File) -> tracing::Dispatch) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        tracing::dispatcher::with_default(&subscriber(file.reopen().unwrap()), || {
            let _span = tracing::warn_span!("request", user = %HOSTILE).entered();
            tracing::warn!(key = %HOSTILE, "{HOSTILE}");
        });
        let text = std::fs::read_to_string(file).unwrap();
        assert!(!text.contains(['\x1b', '\u{9b}', '\x07', '\r']), "{text}");
        assert!(
            text.contains("needle") && !text.contains("\nFORGED"),
            "{text}"
        );
        text
    }

    #[test]
    fn control_characters_in_log_spans_fields_and_messages_are_escaped() {
        let lines = || tracing_subscriber::fmt().with_ansi(false);
        logged(|file| lines().fmt_fields(TextFields).with_writer(file).into());
        let json = logged(|file| lines().json().with_writer(Mutex::new(JsonLog(file))).into());
        let event: serde_json::Value = json.parse().unwrap();
        assert_eq!(event["fields"]["key"], HOSTILE);
    }
}
