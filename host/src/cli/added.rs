//! The subcommands that are not variants of [`super::Command`], because adding a variant to that
//! public enum would break the released API.

use clap::{ArgMatches, FromArgMatches, Subcommand};

use super::output::Session;
use super::report::Exit;
use super::{effects, generate, quota, secret, workflow};

#[derive(Debug, Subcommand)]
pub(super) enum AddedCommand {
    /// Count, pause and resume timers, messages and HTTP requests
    #[command(subcommand)]
    Effects(effects::Command),
    /// Limit the CPU time, storage and command rate of services
    #[command(subcommand)]
    Quota(quota::Command),
    /// Set, list and remove the secrets of a service
    #[command(subcommand)]
    Secret(secret::Command),
    /// List, show, signal, cancel and retry workflows
    #[command(subcommand)]
    Workflow(workflow::Command),
    /// Generate typed clients for a service's public calls
    #[command(subcommand)]
    Client(generate::Command),
}

impl AddedCommand {
    /// The definitions of all added subcommands.
    pub(super) fn all() -> Vec<clap::Command> {
        let parent = AddedCommand::augment_subcommands(clap::Command::default());
        parent.get_subcommands().cloned().collect()
    }

    /// The added subcommand of a command line, if it has one.
    pub(super) fn of(matches: &ArgMatches) -> Result<Option<AddedCommand>, clap::Error> {
        let is_added = (matches.subcommand_name()).is_some_and(AddedCommand::has_subcommand);
        let command = is_added.then(|| AddedCommand::from_arg_matches(matches));
        command.transpose()
    }

    pub(super) fn run(&self, session: &mut Session<'_>) -> anyhow::Result<Exit> {
        match self {
            AddedCommand::Effects(command) => effects::run(session, command),
            AddedCommand::Quota(command) => quota::run(session, command),
            AddedCommand::Secret(command) => secret::run(session, command),
            AddedCommand::Workflow(command) => workflow::run(session, command),
            AddedCommand::Client(command) => generate::run(session, command),
        }
    }
}
