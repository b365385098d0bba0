//! The clap definitions of all commands. `cli/mod.rs` dispatches them to the modules that run them.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};

use super::backup::Backup;
use super::bench_args::Bench;
use super::import::Import;
use super::language::Language;
use super::observe::{Limit, LogsArgs};
use super::run_args::RunArgs;
use super::service_args::Service;
use super::templates::Template;
use super::users::User;

const EXAMPLES: &str = "\
Examples:
  host --vnode kv                     start a node with the built-in key-value guest
  host --vnode kv.wasm --port 7389    start a node with your own guest, on other ports
  redis-cli -p 7379 set hello world   send a command with any Redis client
  host call get hello                 send a command without a Redis client
  host status                         check the node's health
  host new counter --template counter create a guest project
  host run --help                     list all settings of a node

Exit codes: 0 ok, 1 failed, 2 usage, 3 unhealthy, 4 --wait ran out, 5 refused";

/// Runs WebAssembly components (guests) as vnodes on a replicated ring. Starts a node if no command
/// is given.
#[derive(Debug, Parser)]
#[command(name = "host", version, after_help = EXAMPLES, max_term_width = 120)]
#[command(arg = super::trust::arg(), subcommands = super::added::AddedCommand::all())]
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

impl Cli {
    /// Parses the options of a command line whose subcommand is not a [`Command`].
    pub(super) fn without_command(matches: &clap::ArgMatches) -> Result<Cli, clap::Error> {
        Ok(Cli {
            global: clap::FromArgMatches::from_arg_matches(matches)?,
            run: clap::FromArgMatches::from_arg_matches(matches)?,
            command: None,
        })
    }
}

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
        default_value = "http://127.0.0.1:7380",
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

/// Parses the value of an option that takes a duration.
pub(super) fn duration(text: &str) -> Result<Duration, humantime::DurationError> {
    if let Some(warning) = vnode_config::duration::months_warning(text) {
        super::output::warn(&warning);
    }
    vnode_config::duration::parse(text)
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

/// The CLI's subcommands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a node (the default command)
    Run(RunArgs),
    /// Run one guest command and print its reply as redis-cli does
    Call(Call),
    /// Show the node's health and any problems; exit 3 if it is unhealthy
    Status,
    /// Show and change cluster membership
    #[command(subcommand)]
    Cluster(Cluster),
    /// Show which node owns each partition
    Ring {
        /// Which view of the ring to show; by default, all partitions are shown.
        #[command(subcommand)]
        command: Option<Ring>,
    },
    /// List and control partition transfers between nodes
    Transfers {
        /// Refresh the list until no transfer is left
        #[arg(long)]
        watch: bool,
        /// A subcommand that controls transfers. Without it, the transfers are listed.
        #[command(subcommand)]
        command: Option<Transfers>,
    },
    /// Show the node's vnodes
    #[command(subcommand)]
    Vnode(Vnode),
    /// Deploy, change and remove the services of the cluster
    #[command(subcommand, subcommands = super::added::Nested::named("restore"))]
    Service(Service),
    /// Show the running guests and roll out new versions
    #[command(subcommand, subcommands = super::added::Nested::named("replay"))]
    Guest(Guest),
    /// Control the node's process
    #[command(subcommand)]
    Node(Node),
    /// Show a component's name, version, interface, imports and commands
    Inspect {
        /// A .wasm component, or the name of a built-in guest
        file: PathBuf,
    },
    /// Run conformance checks on a component: commands, restart, merge, limits, bad arguments
    Check {
        /// A .wasm component, or the name of a built-in guest
        file: PathBuf,
    },
    /// Create a guest project
    New(New),
    /// Build a guest project and inspect the result
    Build {
        /// Directory of the project.
        #[arg(default_value = ".")]
        dir: PathBuf,
    },
    /// Build a guest, serve it on temporary nodes, and hot-swap it on every save
    Dev(Dev),
    /// Print default or effective settings, or check a settings file
    #[command(subcommand)]
    Config(Settings),
    /// Create test certificates for TLS
    #[command(subcommand)]
    Tls(Tls),
    /// Make a stopped node usable again after the permanent loss of most Raft voters, or of the
    /// cluster that the node was joining
    Recover(Recover),
    /// Measure throughput and latency under load, and verify the replies
    #[command(subcommand)]
    Bench(Bench),
    /// Print a shell completion script
    Completions {
        /// The shell to print the script for
        shell: clap_complete::Shell,
    },
    /// Write the man pages into a directory
    Man {
        /// Where the pages go, such as ~/.local/share/man/man1
        dir: PathBuf,
    },
    /// Copy the keys of an export, or of a running Redis or Valkey, into a service
    Import(Import),
    /// Print the log lines and traps of a service's guest, from all nodes
    Logs(LogsArgs),
    /// List the keys that clients use most, across the cluster
    HotKeys(Limit),
    /// Manage users and tokens; the CLI logs in with VNODE_TOKEN, or VNODE_USER and VNODE_PASSWORD
    #[command(subcommand)]
    User(User),
    /// Print the keys of a service as JSON Lines
    Export {
        /// The service
        service: String,
    },
    /// Back up a running cluster to a directory or S3, and restore it
    #[command(subcommand)]
    Backup(Backup),
}

/// Arguments of `host call`.
#[derive(Args, Debug)]
pub struct Call {
    /// Also show what each vnode did; put this flag before the command
    #[arg(long)]
    pub trace: bool,
    /// COMMAND or SERVICE.COMMAND (case-insensitive), followed by its arguments
    #[arg(
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "CMD [ARG]…"
    )]
    pub words: Vec<OsString>,
}

/// Subcommands of `host cluster`.
#[derive(Debug, Subcommand)]
pub enum Cluster {
    /// Show the members, their state and share of the ring, and the staged changes
    Status,
    /// Stage this node's join to another cluster
    Join {
        /// Peer or HTTP address of any member of that cluster
        #[arg(value_name = "ADDR")]
        address: String,
    },
    /// Stage a node's leave: the node hands off its partitions and stops. If the node's join is not
    /// yet committed, the join is cancelled at once
    Leave {
        /// The node that leaves [default: the node at --endpoint]
        node: Option<String>,
    },
    /// Stage the replacement of a member by a joining node, which receives its data
    Replace(Pair),
    /// Stage the replacement of a failed member by a joining node, without handoff of its data
    ForceReplace(Pair),
    /// Stage the removal of a failed member; the replicas stored on it are discarded
    ForceRemove {
        /// Name of the failed node
        node: String,
    },
    /// Mark a node as down immediately, without a plan; it keeps its partitions but stops being a
    /// Raft voter
    Down {
        /// Name of the node, which must be unreachable
        node: String,
    },
    /// Stage a change of a node's location (rack or zone)
    Location {
        /// Name of the node
        node: String,
        /// Name of the rack or zone; `none` clears the location
        place: String,
    },
    /// Stage a change of a node's weight, which sets its share of the ring
    Weight {
        /// Name of the node
        node: String,
        /// Relative weight; nodes start with 100
        weight: u16,
    },
    /// Stage doubling or halving the number of partitions; to cancel a running resize, give the
    /// current number
    Resize {
        /// New number of partitions, a power of two
        partitions: u16,
    },
    /// Show what committing the staged changes would do
    Plan,
    /// Apply a plan; exit 5 if the plan is out of date
    Commit(Commit),
    /// Discard the staged changes; nodes that were waiting to join stop, and can be restarted
    Clear,
    /// Wait until the cluster is settled or the node is ready; exit 4 on --timeout
    Wait {
        /// Condition to wait for
        #[arg(
            long = "for",
            value_enum,
            ignore_case = true,
            default_value = "settled",
            value_name = "GOAL"
        )]
        goal: Goal,
    },
}

/// A member and the node that replaces it.
#[derive(Args, Debug)]
pub struct Pair {
    /// The member to replace
    pub old: String,
    /// The joining node that takes its place
    pub new: String,
}

/// Arguments of `host cluster commit`.
#[derive(Args, Debug)]
pub struct Commit {
    /// ID of the plan [default: the last plan that this node showed]
    #[arg(value_parser = plan_name)]
    pub plan: Option<String>,
    /// After the commit, wait up to TIME (10m if omitted) until the cluster is settled; exit 4 on
    /// timeout
    #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "10m", value_parser = duration)]
    pub wait: Option<Duration>,
}

/// The condition that `host cluster wait` waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Goal {
    /// The node accepts commands.
    Ready,
    /// No transfer is running, no member is leaving and the set of Raft voters is complete, so a
    /// node can be stopped safely.
    Settled,
}

/// Accepts only alphanumeric plan ids, because the id becomes part of a URL path.
fn plan_name(text: &str) -> Result<String, String> {
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        Ok(text.into())
    } else {
        Err(
            "expected a plan id of eight hexadecimal digits, as shown by `host cluster plan`"
                .into(),
        )
    }
}

/// Subcommands of `host ring`.
#[derive(Debug, Subcommand)]
pub enum Ring {
    /// Show the owner of each partition as one letter
    Show,
    /// Show the preference list of a key: its replicas, in order
    Preflist(Preflist),
    /// Show a partition's owner, hash range and vnodes
    Partition {
        /// Partition number, from 0 to ring size - 1
        id: u32,
    },
}

/// Arguments of `host ring preflist`.
#[derive(Args, Debug)]
pub struct Preflist {
    /// The key to look up
    pub key: OsString,
    /// Service that the key belongs to [default: the node's first service]
    #[arg(long)]
    pub service: Option<String>,
    /// Number of replicas [default: the service's n]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub n: Option<u32>,
}

/// Subcommands of `host vnode`.
#[derive(Debug, Subcommand)]
pub enum Vnode {
    /// List the node's vnodes
    List,
    /// Show one vnode, or all vnodes of a partition
    Show {
        /// SERVICE/PARTITION, or a partition number
        id: String,
    },
}

/// Subcommands of `host guest`.
#[derive(Debug, Subcommand)]
pub enum Guest {
    /// Show each guest's version, digest, replication, commands and rollout state
    Show,
    /// Show what a new version would change and its rollout stages, without starting it
    #[command(args = super::web::static_args())]
    Plan {
        /// The new version: a .wasm component, or the name of a built-in guest
        file: PathBuf,
        /// Options of the rollout.
        #[command(flatten)]
        terms: Terms,
    },
    /// Run a new version on copies of live commands, discard its writes and report the differences
    Shadow(Shadow),
    /// Roll out a new version to all nodes without downtime; rolls back automatically if the new
    /// version performs worse than the old one
    #[command(args = super::web::static_args())]
    Upgrade(Upgrade),
    /// Pause the rollout
    Pause(OfService),
    /// Resume a paused rollout, or skip the rest of the current stage's soak time
    Advance(OfService),
    /// Discard the old version after a completed rollout; rollback is then impossible
    Finalize(OfService),
    /// Return all partitions to the old version, and list the keys that the new one wrote
    #[command(arg = super::added::ForcedRollback::flag())]
    Rollback {
        /// Selects the service to roll back.
        #[command(flatten)]
        of: OfService,
        /// Also restore the previous values of the keys that the new version wrote, unless they
        /// were written again since; can also be used after a rollback
        #[arg(long)]
        restore: bool,
    },
}

/// Arguments of `host guest upgrade`.
#[derive(Args, Debug)]
pub struct Upgrade {
    /// The new version: a .wasm component, or the name of a built-in guest
    pub file: PathBuf,
    /// Options of the rollout.
    #[command(flatten)]
    pub terms: Terms,
    /// Show the stages until the rollout ends; exit 1 if it is rolled back, 4 on --timeout
    #[arg(long)]
    pub wait: bool,
}

/// Arguments of `host guest shadow`.
#[derive(Args, Debug)]
pub struct Shadow {
    /// A .wasm component or a built-in guest; if omitted, show the current or last shadow run
    pub file: Option<PathBuf>,
    /// Target service [default: the node's only service, or else the service name that the
    /// component declares]
    #[arg(long)]
    pub service: Option<String>,
    /// Partitions whose commands the new version also runs [default: a few, spread over the ring]
    #[arg(long, value_name = "P,…", value_delimiter = ',', requires = "file")]
    pub partitions: Option<Vec<u16>>,
    /// Percentage of the node's partitions whose commands the new version also runs
    #[arg(long, value_name = "P%", value_parser = percent, conflicts_with = "partitions", requires = "file")]
    pub share: Option<u8>,
    /// Duration of the shadow run [default: 30s]
    #[arg(long = "for", value_name = "DUR", value_parser = duration, requires = "file")]
    pub within: Option<Duration>,
    /// Stop the current shadow run
    #[arg(long, conflicts_with = "file")]
    pub stop: bool,
}

/// Rollout options, shared by `host guest plan` and `host guest upgrade`.
#[derive(Args, Debug)]
pub struct Terms {
    /// Target service [default: the node's only service, or else the service name that the
    /// component declares]
    #[arg(long)]
    pub service: Option<String>,
    /// Percentage of the ring that gets the new version first; at most one partition per node
    #[arg(long, value_name = "P%", value_parser = percent)]
    pub canary: Option<u8>,
    /// Switch all partitions at once, without stages
    #[arg(long, conflicts_with = "canary")]
    pub all_at_once: bool,
    /// How long each stage is monitored before the next begins
    #[arg(long, value_name = "DUR", value_parser = duration)]
    pub soak: Option<Duration>,
    /// Proceed even if `guest plan` reports removed commands or unreadable values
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

/// Selects the service whose rollout a command acts on.
#[derive(Args, Debug)]
pub struct OfService {
    /// Target service [default: the one with a rollout in progress]
    #[arg(long)]
    pub service: Option<String>,
}

/// Parses a percentage, written as `5%` or `5`.
fn percent(text: &str) -> Result<u8, String> {
    let number = text.strip_suffix('%').unwrap_or(text).parse();
    match number {
        Ok(percent @ 1..=100) => Ok(percent),
        _ => Err("expected a percentage from 1% to 100%".into()),
    }
}

/// Subcommands of `host node`.
#[derive(Debug, Subcommand)]
pub enum Node {
    /// Finish the commands in flight and stop the node; it keeps its partitions
    Drain,
    /// List the latest slow commands of the node's clients
    Slowlog(Limit),
    /// Show the node's log level, or change it until the node restarts
    LogLevel {
        /// A level such as debug, or a filter such as info,guest=debug
        filter: Option<String>,
    },
}

/// Subcommands of `host tls`.
#[derive(Debug, Subcommand)]
pub enum Tls {
    /// Create a test CA and certificates for --tls-dir and --client-tls-dir; an existing CA is
    /// reused
    Dev(TlsDev),
}

/// Arguments of `host tls dev`.
#[derive(Args, Debug)]
pub struct TlsDev {
    /// Directory to write the files to
    pub dir: PathBuf,
    /// Create a certificate for this node in DIR/NAME; repeatable [default: one certificate for all
    /// nodes, in DIR]
    #[arg(long = "node", value_name = "NAME")]
    pub nodes: Vec<String>,
    /// Add a DNS name or IP address by which clients reach the nodes; repeatable [always included:
    /// localhost, 127.0.0.1 and ::1]
    #[arg(long = "host", value_name = "NAME")]
    pub hosts: Vec<String>,
    /// How long the certificates are valid; a new CA is valid for ten years
    #[arg(long, value_name = "TIME", default_value = "365d", value_parser = duration)]
    pub valid_for: Duration,
}

/// Arguments of `host recover`.
#[derive(Debug, Args)]
pub struct Recover {
    /// Data directory of the stopped node
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
    /// Confirm the recovery; cluster changes that this node has not received are lost
    #[arg(long, visible_alias = "yes")]
    pub force: bool,
}

/// Arguments of `host new`.
#[derive(Args, Debug)]
pub struct New {
    /// Name of the project, its directory and its service
    pub name: String,
    /// Language of the guest
    #[arg(long, value_enum, ignore_case = true, default_value = "rust")]
    pub lang: Language,
    /// Template to start from, for Rust [default: kv]
    #[arg(long, value_enum, ignore_case = true)]
    pub template: Option<Template>,
    /// The guest-sdk to depend on, for Rust: a directory or a version
    #[arg(long, value_name = "PATH|VERSION")]
    pub sdk: Option<String>,
}

/// Arguments of `host dev`.
#[derive(Args, Debug)]
pub struct Dev {
    /// Directory of a guest project, or a component
    #[arg(default_value = ".", value_name = "FILE|DIR")]
    pub source: PathBuf,
    /// Number of nodes in the cluster; their data is deleted on exit
    #[arg(long, default_value = "1", value_name = "N", value_parser = clap::value_parser!(u16).range(1..=16))]
    pub nodes: u16,
    /// RESP port of the first node; each node also uses the next three for HTTP, peers and the web,
    /// and consecutive nodes are 10 ports apart; 0 picks free ports
    #[arg(long, default_value = "7379", value_name = "PORT")]
    pub port: u16,
}

/// Subcommands of `host config`.
#[derive(Debug, Subcommand)]
pub enum Settings {
    /// Print a settings file with every setting and its default
    Default,
    /// Validate a settings file
    Check {
        /// The TOML file to validate
        file: PathBuf,
    },
    /// Show the settings that a node would use with these flags, and the source of each
    Show(RunArgs),
}

/// Subcommands of `host transfers`.
#[derive(Debug, Subcommand)]
pub enum Transfers {
    /// Limit the number and bandwidth of concurrent transfers on every node
    #[command(group = clap::ArgGroup::new("what").required(true).multiple(true))]
    Limit {
        /// Maximum concurrent transfers of each kind per node, in each direction
        #[arg(group = "what", value_parser = clap::value_parser!(u16).range(1..))]
        n: Option<u16>,
        /// Maximum concurrent incoming transfers per node
        #[arg(long = "in", group = "what", value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
        inbound: Option<u16>,
        /// Maximum concurrent outgoing transfers per node
        #[arg(long, group = "what", value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
        out: Option<u16>,
        /// Maximum bytes per second that a node sends, such as 20MiB; 0 is unlimited
        #[arg(long, group = "what", value_name = "SIZE")]
        rate: Option<bytesize::ByteSize>,
        /// Apply only to the node at --endpoint, until it restarts
        #[arg(long)]
        here: bool,
    },
    /// Pause all transfers on every node
    Pause {
        /// Apply only to the node at --endpoint, until it restarts
        #[arg(long)]
        here: bool,
    },
    /// Resume paused transfers
    Resume {
        /// Apply only to the node at --endpoint
        #[arg(long)]
        here: bool,
    },
    /// Refill a partition from its other replicas
    Repair {
        /// Partition number
        partition: u16,
    },
}
