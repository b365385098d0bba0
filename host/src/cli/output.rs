//! Command output: the writer, the requested format, and colours.

use std::hash::{BuildHasher, RandomState};
use std::io::{IsTerminal, Write};
use std::path::Path;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use vnode_api::routes::Request;

use super::args::{Color, Format, Global};
use super::client::{Client, ClientError};
use super::report::Exit;
use crate::text;

/// The default timeout for a node's response.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for slow requests, in which a node compiles a component or all nodes apply a change.
pub(super) const SLOW_REQUEST_TIMEOUT: Duration = Duration::from_secs(600);

/// The ANSI codes of the text styles.
const PLAIN: u8 = 0;
const BOLD: u8 = 1;
const RED: u8 = 31;
const GREEN: u8 = 32;

/// The output stream and global options that every command uses.
pub struct Session<'a> {
    /// Standard output, or a buffer in tests.
    pub out: &'a mut dyn Write,
    global: &'a Global,
    ca_file: Option<&'a Path>,
    /// A placeholder for the start of an ANSI sequence in styled text. [`Session::print`] replaces
    /// it after escaping the text's control characters. The placeholder is random and never
    /// printed, so user-supplied text cannot contain it. `None` if the output has no colours.
    style_mark: Option<String>,
    live: bool,
}

impl<'a> Session<'a> {
    /// A session that prints to `out`.
    pub fn new(global: &'a Global, out: &'a mut dyn Write) -> Self {
        let has_colours = colours(global.color) && global.format != Format::Json;
        let random_mark = || format!("<{:016x}>", RandomState::new().hash_one(()));
        Self {
            out,
            global,
            ca_file: None,
            style_mark: has_colours.then(random_mark),
            live: global.color != Color::Never && !dumb() && std::io::stdout().is_terminal(),
        }
    }

    /// Makes the session verify nodes' TLS certificates against the CAs in `ca_file`.
    pub(super) fn trusting(self, ca_file: Option<&'a Path>) -> Self {
        Self { ca_file, ..self }
    }

    /// Returns the global options, which apply to every command.
    pub(super) fn global(&self) -> &Global {
        self.global
    }

    /// Returns a client for the node at `--endpoint`.
    pub(super) fn client(&self) -> Result<Client, ClientError> {
        self.client_within(self.timeout().unwrap_or(DEFAULT_TIMEOUT))
    }

    /// Returns a client for requests that compile a component or apply a change on every node.
    pub(super) fn long_timeout_client(&self) -> Result<Client, ClientError> {
        self.long_timeout_client_of(&self.global.endpoint)
    }

    /// The same for another node.
    pub(super) fn long_timeout_client_of(&self, endpoint: &str) -> Result<Client, ClientError> {
        let timeout = self.timeout().unwrap_or(SLOW_REQUEST_TIMEOUT);
        Client::trusting(endpoint, timeout, self.ca_file)
    }

    /// Returns a client for the node at `--endpoint`, with the given response timeout.
    pub(super) fn client_within(&self, timeout: Duration) -> Result<Client, ClientError> {
        Client::trusting(&self.global.endpoint, timeout, self.ca_file)
    }

    /// The value of `--timeout`, if given.
    pub(super) fn timeout(&self) -> Option<Duration> {
        self.global.timeout
    }

    /// Whether output may be redrawn in place. This requires that stdout is a terminal, `TERM` is
    /// not `dumb`, and `--color` is not `never`.
    pub(super) fn is_live(&self) -> bool {
        self.live
    }

    /// Whether `--format json` was given.
    pub(super) fn wants_json(&self) -> bool {
        self.global.format == Format::Json
    }

    /// Prints text, with all control characters except newlines and tabs escaped. Styles that this
    /// session added to the text are still applied.
    pub(super) fn print(&mut self, text: &str) -> anyhow::Result<()> {
        let mut shown = text::escape(text);
        if let Some(mark) = &self.style_mark {
            shown = shown.replace(mark, "\x1b[").into();
        }
        Ok(self.out.write_all(shown.as_bytes())?)
    }

    /// Erases the terminal.
    pub(super) fn clear_screen(&mut self) -> anyhow::Result<()> {
        Ok(self.out.write_all(b"\x1b[H\x1b[2J")?)
    }

    /// Prints a value as JSON.
    pub(super) fn print_json(&mut self, value: &impl Serialize) -> anyhow::Result<()> {
        let text = serde_json::to_string_pretty(value)?;
        self.print(&format!("{text}\n"))
    }

    /// Prints a result in the selected format: `value` as JSON, or else `text`.
    pub(super) fn print_either(
        &mut self,
        value: &impl Serialize,
        text: &str,
    ) -> anyhow::Result<Exit> {
        match self.wants_json() {
            true => self.print_json(value)?,
            false => self.print(text)?,
        }
        Ok(Exit::Ok)
    }

    /// Sends a request, and prints its reply: as JSON, or as the result of `text`.
    pub(super) fn show<R: DeserializeOwned>(
        &mut self,
        request: Request<'_, R>,
        text: impl FnOnce(&Self, R) -> String,
    ) -> anyhow::Result<Exit> {
        let client = self.client()?;
        match self.wants_json() {
            true => self.print_json(&client.send(request)?)?,
            false => self.print(&text(self, client.fetch(request)?))?,
        }
        Ok(Exit::Ok)
    }

    /// Styles text as a success (green).
    pub(super) fn good(&self, text: &str) -> String {
        self.painted(GREEN, text)
    }

    /// Styles text as a problem (red).
    pub(super) fn bad(&self, text: &str) -> String {
        self.painted(RED, text)
    }

    /// Styles text as bold.
    pub(super) fn strong(&self, text: &str) -> String {
        self.painted(BOLD, text)
    }

    fn painted(&self, style: u8, text: &str) -> String {
        match &self.style_mark {
            Some(mark) => format!("{mark}{style}m{text}{mark}{PLAIN}m"),
            None => text.to_owned(),
        }
    }
}

/// Whether to colour the output. `Auto` uses colours only on a terminal that supports them, and
/// only if `NO_COLOR` is not set.
pub(super) fn colours(choice: Color) -> bool {
    match choice {
        Color::Always => true,
        Color::Never => false,
        Color::Auto => {
            let set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
            std::io::stdout().is_terminal() && !set("NO_COLOR") && !dumb()
        }
    }
}

/// Whether `TERM` is `dumb`, meaning no colours or cursor movement.
fn dumb() -> bool {
    std::env::var_os("TERM").is_some_and(|term| term == "dumb")
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn print_applies_cli_styles_but_escapes_other_terminal_sequences() {
        let (cli, mut out) = (Cli::parse_from(["host", "--color", "always"]), Vec::new());
        let mut session = Session::new(&cli.global, &mut out);
        session.print(&session.bad("\x1b[32mok")).unwrap();
        assert_eq!(out, b"\x1b[31m\\u001b[32mok\x1b[0m");
    }

    #[test]
    fn user_supplied_text_cannot_inject_terminal_styles() {
        let cli = Cli::parse_from(["host", "--color", "always"]);
        let imitation = Session::new(&cli.global, &mut Vec::new()).bad("\u{fdd2}red\u{fdd0}");
        let mut out = Vec::new();
        Session::new(&cli.global, &mut out)
            .print(&imitation)
            .unwrap();
        assert_eq!(out, imitation.as_bytes());
    }
}
