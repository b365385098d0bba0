//! The arguments of `host guest`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};

use super::history::Replay;
use super::values::{OptionalService, ServiceFilter, default_service, duration, service_name};
use super::web::StaticFiles;

/// Subcommands of `host guest`.
#[derive(Debug, Subcommand)]
pub enum Guest {
    /// Show each guest's version, digest, replication, commands and rollout state
    Show(ServiceFilter),
    /// Run a new version on copies of live commands, discard its writes and report the differences
    Shadow(Shadow),
    /// Roll out a new version to all nodes without downtime; rolls back automatically if the new
    /// version performs worse than the old one
    Upgrade(Upgrade),
    /// Pause the rollout
    Pause(OfService),
    /// Resume a paused rollout
    Resume(OfService),
    /// Skip the rest of the current stage's soak time; a paused rollout only resumes
    Advance(OfService),
    /// Make a completed rollout final: stop the old version, and store values in the new schema
    Finalize(OfService),
    /// Return all partitions to the old version, and list the keys that the new one wrote
    Rollback {
        /// Selects the service to roll back.
        #[command(flatten)]
        of: OfService,
        /// How to roll back.
        #[command(flatten)]
        options: RollbackOptions,
        /// Return to this earlier version, with its settings and pages; give its name or the start
        /// of its digest, as `host guest show` lists them
        #[arg(long, value_name = "VERSION")]
        to: Option<String>,
    },
    /// The older form of `host guest upgrade --dry-run`
    #[command(hide = true)]
    Plan(NewVersion),
    /// The older form of `host history replay`
    #[command(hide = true)]
    Replay(Replay),
}

/// The switches of `host guest rollback`.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct RollbackOptions {
    /// Also restore the previous values of the keys that the new version wrote, unless they were
    /// written again since; can also be used after a rollback
    #[arg(long)]
    pub(crate) restore: bool,
    /// Roll back even if the old version cannot continue running workflows, or with --to cannot
    /// read the stored values
    #[arg(long)]
    pub(crate) force: bool,
}

/// Arguments of `host guest upgrade`.
#[derive(Args, Debug)]
pub struct Upgrade {
    #[command(flatten)]
    pub(crate) version: NewVersion,
    /// Show the stages until the rollout ends; exit 1 if it is rolled back, 4 on --timeout
    #[arg(long)]
    pub wait: bool,
    /// Only show what the new version would change, and the stages of its rollout
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// A new version of a service, and how to roll it out.
#[derive(Args, Debug)]
#[command(allow_missing_positional = true)]
pub struct NewVersion {
    #[command(flatten)]
    pub(crate) service: OptionalService,
    /// The new version: a .wasm component, or the name of a built-in guest
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) terms: Terms,
    #[command(flatten)]
    pub(crate) files: StaticFiles,
}

/// Arguments of `host guest shadow`.
#[derive(Args, Debug)]
#[command(allow_missing_positional = true)]
#[command(group = ArgGroup::new("existing").conflicts_with_all(["partitions", "share", "within"]))]
pub struct Shadow {
    #[command(flatten)]
    service: OptionalService,
    /// The new version: a .wasm component, or the name of a built-in guest
    file: Option<PathBuf>,
    /// Partitions whose commands the new version also runs [default: a few, spread over the ring]
    #[arg(long, value_name = "P,…", value_delimiter = ',', requires = "file")]
    pub partitions: Option<Vec<u16>>,
    /// Percentage of the node's partitions whose commands the new version also runs
    #[arg(long, value_name = "P%", value_parser = percent, conflicts_with = "partitions", requires = "file")]
    pub share: Option<u8>,
    /// Duration of the shadow run [default: 30s]
    #[arg(long = "for", value_name = "DUR", value_parser = duration, requires = "file")]
    pub within: Option<Duration>,
    /// Show the current or last shadow run; takes no FILE
    #[arg(long, group = "existing")]
    report: bool,
    /// Stop the current shadow run; takes no FILE
    #[arg(long, group = "existing")]
    pub stop: bool,
}

impl Shadow {
    /// The service and the component. A single argument is the component, unless a flag selects an
    /// existing run.
    pub(crate) fn target(&self) -> Result<(Option<String>, Option<&Path>), &'static str> {
        match (self.service.name(), self.file.as_deref()) {
            (service, Some(word)) if self.report || self.stop => {
                match (service, service_name(&word.to_string_lossy())) {
                    (None, Ok(service)) => Ok((Some(service), None)),
                    _ => Err("--report and --stop take the name of a service, and no component"),
                }
            }
            (service, file) => Ok((service.map(str::to_owned), file)),
        }
    }
}

/// The options of a rollout.
#[derive(Args, Clone, Debug)]
pub(crate) struct Terms {
    /// Percentage of the ring that gets the new version first; at most one partition per node
    #[arg(long, value_name = "P%", value_parser = percent)]
    pub canary: Option<u8>,
    /// Switch all partitions at once, without stages
    #[arg(long, conflicts_with = "canary")]
    pub all_at_once: bool,
    /// How long each stage is monitored before the next begins
    #[arg(long, value_name = "DUR", value_parser = duration)]
    pub soak: Option<Duration>,
    /// Proceed even if --dry-run reports removed commands or unreadable values
    #[arg(long)]
    pub force: bool,
    /// Commands whose replies may differ between the old and the new version; without a value, all
    /// commands may differ
    #[arg(long, value_name = "COMMAND,…", num_args = 0..=1, require_equals = true, default_missing_value = "*")]
    pub expect_divergence: Option<String>,
    /// Use the new version's results without first checking them against the old version; only a
    /// sample of commands on the canary partitions is compared
    #[arg(long)]
    pub unguarded: bool,
}

impl Terms {
    /// The fastest rollout, for the local nodes of a developer.
    pub(crate) const AT_ONCE: Terms = Terms {
        canary: None,
        expect_divergence: None,
        all_at_once: true,
        soak: Some(Duration::ZERO),
        force: false,
        unguarded: true,
    };
}

/// Selects the service whose rollout a command acts on.
#[derive(Args, Debug)]
#[command(mut_args(default_service("the one with a rollout in progress")))]
pub struct OfService {
    #[command(flatten)]
    pub(crate) service: OptionalService,
}

/// Parses a percentage, written as `5%` or `5`.
fn percent(text: &str) -> Result<u8, String> {
    let number = text.strip_suffix('%').unwrap_or(text).parse();
    match number {
        Ok(percent @ 1..=100) => Ok(percent),
        _ => Err("expected a percentage from 1% to 100%".into()),
    }
}
