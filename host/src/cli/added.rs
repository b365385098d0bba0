//! The subcommands that are not variants of [`super::Command`], because adding a variant to that
//! public enum would break the released API.

use clap::{ArgMatches, FromArgMatches, Subcommand};
use vnode_api::rollout::RolloutAction;

use super::history::{entity, feed, replay, restore};
use super::output::Session;
use super::report::Exit;
use super::{effects, generate, quota, scrub, secret, workflow};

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
    /// Inspect one entity and its history, restore it to an earlier time, or erase it
    #[command(subcommand)]
    Entity(entity::Command),
    /// Print the changes that a service has recorded
    Changes(feed::Changes),
    /// Verify the files of every member, and repair damage from the other copies
    Scrub(scrub::Options),
    #[command(skip)]
    Nested(Nested),
    #[command(skip)]
    ForcedRollback(ForcedRollback),
}

/// `host guest rollback --force`. The released variant of that command cannot gain a field.
#[derive(Debug)]
pub(super) struct ForcedRollback {
    service: Option<String>,
    restore: bool,
}

impl ForcedRollback {
    pub(super) fn flag() -> clap::Arg {
        clap::arg!(--force "Roll back even if the old version cannot continue running workflows")
    }

    fn of(matches: &ArgMatches) -> Option<ForcedRollback> {
        let matches = matches
            .subcommand_matches("guest")?
            .subcommand_matches("rollback")?;
        matches.get_flag("force").then(|| ForcedRollback {
            service: matches.get_one("service").cloned(),
            restore: matches.get_flag("restore"),
        })
    }
}

/// The subcommands that are added to `host service` and `host guest`.
#[derive(Debug, Subcommand)]
pub(super) enum Nested {
    /// Create a copy of a service as it was at an earlier time
    Restore(restore::Restore),
    /// Run a service's recorded commands on a new build; exits with 1 if any result differs
    Replay(replay::Options),
}

impl Nested {
    /// The definition of the subcommand with this name.
    pub(super) fn named(name: &str) -> Option<clap::Command> {
        let parent = Nested::augment_subcommands(clap::Command::default());
        parent
            .find_subcommand(name)
            .map(|one| one.clone().display_order(99))
    }
}

impl AddedCommand {
    /// The definitions of all added subcommands.
    pub(super) fn all() -> Vec<clap::Command> {
        let parent = AddedCommand::augment_subcommands(clap::Command::default());
        parent.get_subcommands().cloned().collect()
    }

    /// The added subcommand of a command line, if it has one.
    pub(super) fn of(matches: &ArgMatches) -> Result<Option<AddedCommand>, clap::Error> {
        if let Some(("service" | "guest", inner)) = matches.subcommand()
            && inner.subcommand_name().is_some_and(Nested::has_subcommand)
        {
            return Nested::from_arg_matches(inner).map(|one| Some(AddedCommand::Nested(one)));
        }
        if let Some(rollback) = ForcedRollback::of(matches) {
            return Ok(Some(AddedCommand::ForcedRollback(rollback)));
        }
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
            AddedCommand::Entity(command) => entity::run(session, command),
            AddedCommand::Changes(options) => feed::run(session, options),
            AddedCommand::ForcedRollback(ForcedRollback { service, restore }) => {
                let options = super::rollout::ActionOptions {
                    restore: *restore,
                    force: true,
                };
                super::rollout::act(
                    session,
                    RolloutAction::Rollback,
                    service.as_deref(),
                    options,
                )
            }
            AddedCommand::Scrub(options) => scrub::run(session, options),
            AddedCommand::Nested(Nested::Restore(options)) => restore::run(session, options),
            AddedCommand::Nested(Nested::Replay(options)) => replay::run(session, options),
        }
    }
}
