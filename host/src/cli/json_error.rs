//! Formats errors for `--format json`. The format is the HTTP API's JSON error object, plus the
//! fields `where` and `exit_code`.

use std::ffi::OsString;
use std::fmt;

use clap::error::ErrorKind;
use serde_json::{Map, Value};

use super::client::ClientError;
use super::report::{Exit, Explanation, exit_of, explain};
use crate::text;

/// An error as one JSON object.
#[derive(Debug)]
pub struct JsonError(Map<String, Value>);

impl JsonError {
    fn new(exit: Exit, explanation: Explanation) -> Self {
        let title = match exit {
            Exit::Ok | Exit::Failed => "Failed",
            Exit::Usage => "Usage Error",
            Exit::Unhealthy => "Unhealthy",
            Exit::WaitRanOut => "Wait Timed Out",
            Exit::Refused => "Refused",
        };
        let fields = [
            ("type", "about:blank".into()),
            ("title", title.into()),
            ("status", Value::Null),
            ("detail", explanation.what.into()),
            ("hint", explanation.next.into()),
            ("code", Value::Null),
            ("where", explanation.place.into()),
            ("exit_code", (exit as u8).into()),
        ];
        Self(
            fields
                .map(|(name, value)| (name.to_owned(), value))
                .into_iter()
                .collect(),
        )
    }
}

/// Converts an error to JSON. If the error is a node's error response, all fields of that response
/// are kept unchanged.
impl From<&anyhow::Error> for JsonError {
    fn from(error: &anyhow::Error) -> Self {
        let mut json = Self::new(exit_of(error), explain(error));
        if let Some(ClientError::Refused { status, body, .. }) = error.downcast_ref() {
            json.0.insert("status".into(), (*status).into());
            json.0.extend(body.as_object().cloned().unwrap_or_default());
        }
        json
    }
}

/// Converts a command-line parsing error to JSON. The first paragraph of clap's message becomes
/// `detail`, and the rest becomes `hint`.
impl From<&clap::Error> for JsonError {
    fn from(error: &clap::Error) -> Self {
        let text = error.render().to_string();
        let one_line = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        let (what, next) = match error.kind() {
            // For this error kind, clap's message is the entire help text, so use a short message
            // instead.
            ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
                ("a subcommand or argument is missing", "try --help")
            }
            _ => text.split_once("\n\n").unwrap_or((&text, "try --help")),
        };
        let next: Vec<String> = next.split("\n\n").map(one_line).collect();
        let explanation = Explanation {
            what: one_line(what.trim_start_matches("error: ")),
            place: None,
            next: Some(next.join("; ")),
        };
        Self::new(Exit::Usage, explanation)
    }
}

impl fmt::Display for JsonError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let json = serde_json::to_string_pretty(&self.0).map_err(|_| fmt::Error)?;
        f.write_str(&text::escape(&json))
    }
}

/// Whether the arguments contain `--format json`. It is used when clap cannot parse the command
/// line.
pub fn asks_for_json(words: &[OsString]) -> bool {
    let words = words.iter().map(|word| word.to_str().unwrap_or_default());
    let mut options = words.take_while(|word| *word != "--");
    let mut format = None;
    while let Some(word) = options.next() {
        format = match word {
            "--format" => options.next(),
            _ => word.strip_prefix("--format=").or(format),
        };
    }
    format.is_some_and(|format| format.eq_ignore_ascii_case("json"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_json_flag_is_detected_in_an_invalid_command_line() {
        for (line, expected) in [
            ("host --format json nonsense", true),
            ("host nonsense --format=JSON --more", true),
            ("host --format json nonsense --format text", false),
            ("host call -- --format json", false),
            ("host --log-format json", false),
            ("host json --format", false),
        ] {
            let words: Vec<OsString> = line.split(' ').map(Into::into).collect();
            assert_eq!(asks_for_json(&words), expected, "{line}");
        }
    }
}
