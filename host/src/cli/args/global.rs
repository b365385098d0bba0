//! The options that all commands accept.

use std::time::Duration;

use clap::{Args, ValueEnum};

use super::values::duration;

pub(crate) const DEFAULT_ENDPOINT: &str = "http://127.0.0.1:7380";

/// The options that all subcommands accept.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Common options")]
pub struct Global {
    /// HTTP or HTTPS address of the node to connect to
    #[arg(
        short,
        long,
        global = true,
        value_name = "URL",
        env = "VNODE_ENDPOINT",
        default_value = DEFAULT_ENDPOINT,
        hide_env_values = true
    )]
    pub endpoint: String,
    /// Output format: text, or the JSON of the HTTP API
    #[arg(
        long,
        global = true,
        value_enum,
        ignore_case = true,
        default_value = "text",
        hide_possible_values = true,
        value_name = "text|json"
    )]
    pub format: Format,
    /// When to use colours; auto means on a terminal, unless NO_COLOR is set
    #[arg(
        long,
        global = true,
        value_enum,
        ignore_case = true,
        default_value = "auto",
        hide_possible_values = true,
        value_name = "auto|always|never"
    )]
    pub color: Color,
    /// Time limit for the node's reply (default 10s), or for all of `cluster wait` (default 60s)
    #[arg(long, global = true, value_name = "TIME", value_parser = duration)]
    pub timeout: Option<Duration>,
}

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Human-readable text.
    Text,
    /// The JSON response body of the HTTP API.
    Json,
}

/// When to colour the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Color {
    /// Use colours on a terminal, unless `NO_COLOR` is set.
    Auto,
    /// Always use colours, even if the output is not a terminal.
    Always,
    /// Never use colours.
    Never,
}
