//! The `host` binary: reads the command line, starts logging, hands over, and turns the outcome into an exit code.

use std::io::{self, IsTerminal, Stdout, Write};
use std::process::ExitCode;

use anyhow::Context;
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::prelude::*;
use tracing_subscriber::{EnvFilter, reload};
use vnode_config::{Config, LogFormat, expand_log_targets};
use vnode_host::cli::{self, Exit, Invocation, JsonError};
use vnode_host::text;
use vnode_host::text::log::{JsonLog, TextFields};
use vnode_server::node::LogLevel;

/// Buffers are freed on other threads than they were made on, which the system's allocator is slow at.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

pub(crate) fn main() -> ExitCode {
    let words: Vec<_> = std::env::args_os().collect();
    let mut output = Output {
        out: io::stdout(),
        used: false,
        reader_left: false,
    };
    // From here on, an error that cannot be printed is ignored: the exit code still reports it.
    let invocation = match cli::parse(words.iter().cloned()) {
        Ok(invocation) => invocation,
        Err(error) => {
            // Help and version are an "error" for standard output, with exit code 0.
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

/// Prints an error as text to standard error, and under `--format json` also to standard output.
///
/// If the command has printed a result already, standard output must stay one JSON document, so the
/// JSON error goes to standard error in place of the text.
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
    let Some(config) = invocation.node()? else {
        let exit = invocation.run_command(output)?;
        output.flush()?;
        return Ok(exit);
    };
    let log_level = start_logging(&config, invocation)?;
    for warning in config.warnings() {
        tracing::warn!("{warning}");
    }
    vnode_server::node::run_with(*config, Some(log_level))?;
    Ok(Exit::Ok)
}

/// Only here, and only for a node: tests run many nodes in one process and choose their own subscriber.
fn start_logging(config: &Config, invocation: &Invocation) -> anyhow::Result<LogLevel> {
    let filter = log_filter(&config.log).context("log: not a filter of log lines")?;
    let (filter, handle) = reload::Layer::new(filter);
    // Standard output carries the banner; lines of the log go beside it.
    let lines = tracing_subscriber::fmt::layer()
        // That would be said on standard error as well, and the node would end when its disk is full.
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

/// The filter for a value of the `log` setting, which comes last and so wins.
///
/// A setting that only names modules must not hide the warnings of all others, and no level hides
/// the audit log. Raft warns of what is normal when nodes come and go, and other modules report the
/// peers that it cannot reach.
fn log_filter(setting: &str) -> Result<EnvFilter, ParseError> {
    EnvFilter::try_new(format!(
        "warn,audit=info,openraft=error,openraft::replication=off,openraft::core::raft_core=off,{}",
        expand_log_targets(setting)
    ))
}

/// Standard output, which remembers when its reader went away, as in `host ring | head -1`. An error alone does not tell: a node that
/// ends a connection leaves the same one.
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
