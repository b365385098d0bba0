//! The `host` binary: parses the command line, runs a node or a command, and sets the exit code.

mod launcher;

use std::io::{self, IsTerminal, Stdout, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use anyhow::Context;
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::prelude::*;
use tracing_subscriber::{EnvFilter, reload};
use vnode_config::{Config, LogFormat, expand_log_targets};
use vnode_host::allocator::{self, Allocator};
use vnode_host::cli::{self, Exit, Invocation, JsonError};
use vnode_host::text;
use vnode_host::text::log::{JsonLog, TextFields};
use vnode_server::node::{Ending, LogLevel};

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

pub(crate) fn main() -> ExitCode {
    let words: Vec<_> = std::env::args_os().collect();
    let mut output = Output {
        out: io::stdout(),
        used: false,
        reader_left: false,
    };
    // Failures to print an error message are ignored below, because the exit code still reports the
    // error.
    let invocation = match cli::parse(words.iter().cloned()) {
        Ok(invocation) => invocation,
        Err(error) => {
            // Clap also reports `--help` and `--version` as errors. These print to stdout and exit
            // with code 0.
            if error.use_stderr() && cli::asks_for_json(&words) {
                let _ = writeln!(output, "{}", JsonError::from(&error));
            }
            let _ = error.print();
            return u8::try_from(error.exit_code()).map_or(ExitCode::FAILURE, ExitCode::from);
        }
    };
    match run(&invocation, &mut output) {
        Ok(exit) => exit.into(),
        Err(_) if output.reader_left => ExitCode::SUCCESS,
        Err(error) => {
            let _ = report(&error, invocation.wants_json(), &mut output);
            cli::exit_of(&error).into()
        }
    }
}

/// Prints an error as text to standard error. With `--format json`, also prints it as JSON to
/// standard output.
///
/// If the command has already printed a JSON result, the JSON error goes to standard error instead
/// and no text is printed. Standard output thus stays one JSON document.
fn report(error: &anyhow::Error, json: bool, output: &mut Output) -> io::Result<()> {
    if json && output.used {
        return writeln!(io::stderr(), "{}", JsonError::from(error));
    }
    let printed = match json {
        true => writeln!(output, "{}", JsonError::from(error)),
        false => Ok(()),
    };
    writeln!(io::stderr(), "{}", text::entry(&cli::render(error))).and(printed)
}

fn run(invocation: &Invocation, output: &mut Output) -> anyhow::Result<Exit> {
    launcher::watch()?;
    let Some(config) = invocation.node()? else {
        let exit = invocation.run_command(output)?;
        output.flush()?;
        return Ok(exit);
    };
    let log_level = start_logging(&config, invocation)?;
    for warning in config.warnings() {
        tracing::warn!("{warning}");
    }
    allocator::release_in_background().context("cannot start a thread")?;
    // The path is read now, because it changes if an upgrade replaces the file.
    let program = std::env::current_exe().ok();
    let ending = vnode_server::node::run_process(*config, Some(log_level), program.is_some())?;
    match program.filter(|_| ending == Ending::Repair) {
        None => Ok(Exit::Ok),
        Some(program) => Err(Command::new(program)
            .args(std::env::args_os().skip(1))
            .exec())
        .context("cannot restart for a repair\n  next: start the node again"),
    }
}

/// Installs the global `tracing` subscriber for a node. The library does not do this, because tests
/// run many nodes in one process and install their own subscriber.
fn start_logging(config: &Config, invocation: &Invocation) -> anyhow::Result<LogLevel> {
    let filter = log_filter(&config.log).context("log: invalid log filter")?;
    let (filter, handle) = reload::Layer::new(filter);
    // Logs go to stderr, because stdout carries the startup banner.
    let lines = tracing_subscriber::fmt::layer()
        // Do not report failed log writes. The report would also go to stderr, and would panic if
        // the disk that stores the log is full.
        .log_internal_errors(false);
    let json = match config.log_format {
        LogFormat::Json => true,
        LogFormat::Text => false,
        LogFormat::Auto => !io::stderr().is_terminal(),
    };
    let lines = match json {
        true => lines
            .json()
            .flatten_event(true)
            .with_writer(|| JsonLog(io::stderr()))
            .boxed(),
        false => lines
            .with_ansi(invocation.colours())
            .fmt_fields(TextFields)
            .with_writer(io::stderr)
            .boxed(),
    };
    let subscriber = tracing_subscriber::registry().with(lines).with(filter);
    let started = subscriber.try_init();
    started.map_err(|error| anyhow::anyhow!("cannot start logging: {error}"))?;
    Ok(LogLevel::new(&config.log, move |setting| {
        let filter = log_filter(setting).map_err(|error| error.to_string())?;
        handle.reload(filter).map_err(|error| error.to_string())
    }))
}

/// Builds the log filter from default directives followed by the `log` setting, which overrides
/// them.
///
/// The defaults enable warnings from all modules, and enable the audit log whatever level is set.
/// They silence Raft's warnings, which routine membership changes trigger. Unreachable peers are
/// still reported by other modules.
fn log_filter(setting: &str) -> Result<EnvFilter, ParseError> {
    EnvFilter::try_new(format!(
        "warn,audit=info,openraft=error,openraft::replication=off,openraft::core::raft_core=off,{}",
        expand_log_targets(setting)
    ))
}

/// A wrapper for stdout that records whether the reader has closed the pipe, as in
/// `host ring | head -1`. A `BrokenPipe` error alone does not show this, because it also occurs
/// when a node closes a connection.
struct Output {
    out: Stdout,
    /// Whether anything has been written.
    used: bool,
    reader_left: bool,
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.used |= !bytes.is_empty();
        let written = self.out.write(bytes);
        self.note(&written);
        written
    }

    fn flush(&mut self) -> io::Result<()> {
        let flushed = self.out.flush();
        self.note(&flushed);
        flushed
    }
}

impl Output {
    fn note<T>(&mut self, done: &io::Result<T>) {
        let kind = done.as_ref().err().map(io::Error::kind);
        self.reader_left |= kind == Some(io::ErrorKind::BrokenPipe);
    }
}
