//! The command line: parsing, dispatch and output.
//!
//! This module defines the commands, their text output and the exit codes. It never runs a node:
//! [`Invocation::node`] returns a node's settings to `main`. Commands that query a running node use
//! its HTTP API through `client`.
#![allow(clippy::disallowed_methods, reason = "not simulated")]

mod added;
mod args;
mod backup;
mod bench;
mod bench_args;
mod build;
mod call;
mod changes;
mod client;
mod cluster;
mod dead_letters;
mod deploy;
mod dev;
mod effects;
mod export;
mod generate;
pub mod guest;
mod help;
mod history;
mod import;
mod json_error;
mod language;
mod new;
mod observe;
mod output;
mod plan;
mod progress;
mod quota;
mod recover;
#[cfg(test)]
mod reference;
mod reply;
mod report;
mod ring;
mod rollout;
mod run_args;
mod safety;
mod scrub;
mod sdk_tables;
mod secret;
mod service_args;
mod services;
mod settings;
mod shadow;
mod shell;
mod status;
mod table;
mod templates;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod tls;
mod transfers;
mod trust;
mod users;
mod vnode;
mod wait;
mod web;
mod workflow;
mod writes;

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;

use clap::{CommandFactory, FromArgMatches};
use vnode_api::history::HistoryChange;
use vnode_api::rollout::RolloutAction;
use vnode_config::Config;

use self::client::ClientError;

pub use args::{Cli, Color, Command, Format, Global};
pub use json_error::{JsonError, asks_for_json};
pub use output::Session;
pub use report::{Exit, Failure, exit_of, render};

/// One parsed command line.
#[derive(Debug)]
pub struct Invocation {
    cli: Cli,
    /// The name that the program was started with.
    program: String,
    ca_file: Option<PathBuf>,
    /// The subcommand, if it is one that `cli` cannot hold.
    added: Option<added::AddedCommand>,
    web: web::WebOptions,
    history: Option<HistoryChange>,
}

/// Parses a command line, starting with the program name.
///
/// # Errors
/// Fails on invalid arguments, and for `--help` and `--version`. The clap error carries the text to
/// print and the exit code.
pub fn parse<I>(words: I) -> Result<Invocation, clap::Error>
where
    I: IntoIterator<Item = OsString>,
{
    let mut command = help::shorten(Cli::command());
    let matches = command.try_get_matches_from_mut(words)?;
    let added = added::AddedCommand::of(&matches)?;
    let cli = match added {
        Some(_) => Cli::without_command(&matches),
        None => Cli::from_arg_matches(&matches),
    };
    let cli = cli.map_err(|error| error.format(&mut command))?;
    if let (Some(flag), Some((name, _))) = (cli.run.first_flag(), matches.subcommand()) {
        // Reject node flags that come before a subcommand, because they would otherwise be silently
        // ignored.
        let text = format!(
            "--{flag} only applies to starting a node and cannot precede `{name}`; write `host \
             {name} …`"
        );
        return Err(command.error(clap::error::ErrorKind::ArgumentConflict, text));
    }
    let program = command.get_bin_name().unwrap_or("host").to_owned();
    let ca_file = trust::ca_file(&matches);
    Ok(Invocation {
        added,
        history: history::change_of(&matches),
        web: web::WebOptions::of(&matches),
        cli,
        program,
        ca_file,
    })
}

impl Invocation {
    /// Returns the settings of the node to start, or `None` if another command was given.
    ///
    /// # Errors
    /// Fails, without side effects, if a setting is invalid or no guest is named.
    pub fn node(&self) -> anyhow::Result<Option<Box<Config>>> {
        let run = match &self.cli.command {
            None if self.added.is_some() => return Ok(None),
            None => &self.cli.run,
            Some(Command::Run(run)) => run,
            Some(_) => return Ok(None),
        };
        let config = run.resolve()?;
        let path = config.data_dir(&config.node_name(config.peer));
        if vnode_server::node::lacks_guests(&config, &path) {
            let failure = Failure::usage("no guest to run").next(
                "specify a guest with `host --vnode kv` (built in) or `host --vnode FILE.wasm`, \
                 or use --join to run a cluster's guests; `host run --help` lists the settings",
            );
            return Err(failure.into());
        }
        Ok(Some(Box::new(config)))
    }

    /// Whether text output may use colours.
    pub fn colours(&self) -> bool {
        output::colours(self.cli.global.color)
    }

    /// Whether `--format json` was given.
    pub fn wants_json(&self) -> bool {
        self.cli.global.format == Format::Json
    }

    /// Runs any command except the one that starts a node.
    ///
    /// # Errors
    /// Returns the command's error without printing it. [`render`] and [`JsonError`] format it, and
    /// [`exit_of`] gives the exit code.
    pub fn run_command(&self, out: &mut dyn Write) -> anyhow::Result<Exit> {
        self.run(&mut Session::new(&self.cli.global, out).trusting(self.ca_file.as_deref()))
    }

    /// Like [`Invocation::run_command`], but with `--format json` it also writes a node's error
    /// response to `out`, unchanged.
    ///
    /// # Errors
    /// Fails in the same cases as [`Invocation::run_command`].
    pub fn execute(&self, out: &mut dyn Write) -> anyhow::Result<Exit> {
        let result = self.run_command(out);
        if let Err(error) = &result
            && self.wants_json()
            && let Some(ClientError::Refused { body, .. }) = error.downcast_ref()
            && !body.is_null()
        {
            Session::new(&self.cli.global, out).print_json(body)?;
        }
        result
    }

    fn run(&self, session: &mut Session<'_>) -> anyhow::Result<Exit> {
        if let Some(command) = &self.added {
            return command.run(session);
        }
        match &self.cli.command {
            None | Some(Command::Run(_)) => Ok(Exit::Ok),
            Some(Command::Call(args)) => call::call(session, args),
            Some(Command::Inspect { file }) => guest::inspect(session, file),
            Some(Command::Check { file }) => guest::check(session, file),
            Some(Command::New(args)) => new::new(session, args),
            Some(Command::Build { dir }) => build::build(session, dir),
            Some(Command::Dev(args)) => dev::dev(session, args),
            Some(Command::Status) => status::status(session),
            Some(Command::Cluster(command)) => cluster::run(session, command),
            Some(Command::Transfers { watch, command }) => match command {
                None => transfers::transfers(session, *watch),
                Some(_) if *watch => Err(Failure::usage(
                    "--watch lists transfers and cannot be used with a subcommand",
                )
                .into()),
                Some(command) => transfers::control(session, command),
            },
            Some(Command::Node(args::Node::Drain)) => status::drain(session),
            Some(Command::Node(args::Node::Slowlog(limit))) => observe::slow_log(session, limit),
            Some(Command::Node(args::Node::LogLevel { filter })) => {
                observe::log_level(session, filter.as_deref())
            }
            Some(Command::Logs(args)) => observe::logs(session, args),
            Some(Command::HotKeys(limit)) => observe::hot_keys(session, limit),
            Some(Command::Ring { command }) => match command {
                None | Some(args::Ring::Show) => ring::show(session),
                Some(args::Ring::Preflist(preflist)) => ring::preflist(session, preflist),
                Some(args::Ring::Partition { id }) => ring::partition(session, *id),
            },
            Some(Command::Vnode(args::Vnode::List)) => vnode::list(session),
            Some(Command::Vnode(args::Vnode::Show { id })) => vnode::show(session, id),
            Some(Command::Service(command)) => {
                deploy::run(session, command, (&self.web, self.history))
            }
            Some(Command::Import(args)) => import::run(session, args),
            Some(Command::User(command)) => users::run(session, command),
            Some(Command::Export { service }) => export::run(session, service),
            Some(Command::Backup(command)) => backup::run(session, command),
            Some(Command::Guest(command)) => guest_command(session, command, &self.web),
            Some(Command::Config(args::Settings::Default)) => settings::default(session),
            Some(Command::Config(args::Settings::Check { file })) => settings::check(session, file),
            Some(Command::Config(args::Settings::Show(run))) => settings::show(session, run),
            Some(Command::Tls(args::Tls::Dev(args))) => tls::dev(session, args),
            Some(Command::Recover(args)) => recover::run(session, args),
            Some(Command::Bench(command)) => bench::run(session, command),
            Some(Command::Completions { shell }) => {
                shell::completions(session, &self.program, *shell)
            }
            Some(Command::Man { dir }) => shell::man_pages(&self.program, dir),
        }
    }
}

fn guest_command(
    session: &mut Session<'_>,
    command: &args::Guest,
    web: &web::WebOptions,
) -> anyhow::Result<Exit> {
    let act = |session: &mut Session<'_>, action, of: &args::OfService| {
        rollout::act(session, action, of.service.as_deref(), Default::default())
    };
    match command {
        args::Guest::Show => services::show(session),
        args::Guest::Plan { file, terms } => rollout::plan(session, (file, web), terms),
        args::Guest::Upgrade(upgrade) => rollout::upgrade(session, upgrade, web),
        args::Guest::Shadow(options) => shadow::shadow(session, options),
        args::Guest::Pause(of) => act(session, RolloutAction::Pause, of),
        args::Guest::Advance(of) => act(session, RolloutAction::Advance, of),
        args::Guest::Finalize(of) => act(session, RolloutAction::Finalize, of),
        args::Guest::Rollback { of, restore } => rollout::act(
            session,
            RolloutAction::Rollback,
            of.service.as_deref(),
            rollout::ActionOptions {
                restore: *restore,
                force: false,
            },
        ),
    }
}
