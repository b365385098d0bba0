//! The released [`Cli`] and [`Command`], which cannot gain a field or a variant. The program does
//! not use them. They parse with the tree of `args`, and convert the result.

use std::path::PathBuf;

use clap::error::{Error, ErrorKind};
use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand};

use super::args::{self, CommandLine, Global, RunArgs};

/// A command line with one of the subcommands in [`Command`]. `parse` accepts all command lines.
#[derive(Args, Debug)]
pub struct Cli {
    /// Options of every command.
    #[command(flatten)]
    pub global: Global,
    /// The settings of the node that starts when no subcommand is given.
    #[command(flatten)]
    pub run: RunArgs,
    /// The subcommand, if any.
    #[command(subcommand)]
    pub command: Option<Command>,
}

impl Parser for Cli {}

impl CommandFactory for Cli {
    fn command() -> clap::Command {
        CommandLine::command()
    }

    fn command_for_update() -> clap::Command {
        CommandLine::command_for_update()
    }
}

/// Defines [`Command`] as a subset of the variants of `args::Command`.
macro_rules! released {
    ($($name:literal $variant:ident
        $(($value:ident: $type:ty))? $({ $($field:ident: $field_type:ty),+ })?,)+) => {
        /// The subcommands of release 0.1.1.
        #[derive(Debug)]
        pub enum Command {$(
            #[doc = concat!("`host ", $name, "`")]
            $variant $(($type))? $({$(
                #[doc = concat!("See `host ", $name, " --help`.")]
                $field: $field_type
            ),+})?,
        )+}

        const NAMES: &[&str] = &[$($name),+];

        fn to_released(command: args::Command) -> Result<Command, Error> {
            match command {
                $(args::Command::$variant $(($value))? $({ $($field),+ })? => {
                    Ok(Command::$variant $(($value))? $({ $($field),+ })?)
                })+
                _ => Err(Error::new(ErrorKind::InvalidSubcommand)),
            }
        }

        fn from_released(command: Command) -> args::Command {
            match command {
                $(Command::$variant $(($value))? $({ $($field),+ })? => {
                    args::Command::$variant $(($value))? $({ $($field),+ })?
                })+
            }
        }
    };
}

released! {
    "run" Run(value: RunArgs),
    "call" Call(value: args::Call),
    "status" Status,
    "cluster" Cluster(value: args::Cluster),
    "ring" Ring { command: Option<args::Ring> },
    "transfers" Transfers { watch: bool, command: Option<args::Transfers> },
    "vnode" Vnode(value: args::Vnode),
    "service" Service(value: args::Service),
    "guest" Guest(value: args::Guest),
    "node" Node(value: args::Node),
    "inspect" Inspect { file: PathBuf },
    "check" Check { file: PathBuf },
    "new" New(value: args::New),
    "build" Build { dir: PathBuf },
    "dev" Dev(value: args::Dev),
    "config" Config(value: args::Settings),
    "tls" Tls(value: args::Tls),
    "recover" Recover(value: args::Recover),
    "bench" Bench(value: args::Bench),
    "completions" Completions { shell: clap_complete::Shell },
    "man" Man { dir: PathBuf },
    "import" Import(value: args::Import),
    "logs" Logs(value: args::LogsArgs),
    "hot-keys" HotKeys(value: args::HotKeysArgs),
    "user" User(value: args::User),
    "export" Export { service: String },
    "backup" Backup(value: args::Backup),
}

impl FromArgMatches for Command {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        to_released(args::Command::from_arg_matches(matches)?)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        let mut command = from_released(std::mem::replace(self, Command::Status));
        let updated = command.update_from_arg_matches(matches);
        *self = to_released(command)?;
        updated
    }
}

impl Subcommand for Command {
    fn augment_subcommands(parent: clap::Command) -> clap::Command {
        add_released(parent, args::Command::augment_subcommands)
    }

    fn augment_subcommands_for_update(parent: clap::Command) -> clap::Command {
        add_released(parent, args::Command::augment_subcommands_for_update)
    }

    fn has_subcommand(name: &str) -> bool {
        NAMES.contains(&name)
    }
}

/// Leaves out the newer subcommands, whose names the parent may use itself.
fn add_released(
    parent: clap::Command,
    add_all: fn(clap::Command) -> clap::Command,
) -> clap::Command {
    let tree = add_all(clap::Command::default());
    parent.subcommands(NAMES.iter().filter_map(|name| tree.find_subcommand(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_parser_parses_and_updates_a_command_line() {
        let mut cli = Cli::try_parse_from(["host", "--ca-cert", "ca", "export", "a"]).unwrap();
        cli.try_update_from(["host", "export", "kv", "-e", ":1"])
            .unwrap();
        assert!(matches!(cli.command, Some(Command::Export { service }) if service == "kv"));
        assert_eq!(cli.global.endpoint, ":1");
    }

    #[test]
    fn another_program_gets_exactly_the_released_subcommands() {
        let tree = Command::augment_subcommands(clap::Command::new("other"));
        assert_eq!(
            Vec::from_iter(tree.get_subcommands().map(clap::Command::get_name)),
            NAMES
        );
    }
}
