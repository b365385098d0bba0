//! The arguments of `host cluster`, `ring`, `vnode` and `transfers`.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};

use super::values::{OptionalService, ServiceFilter, default_service, duration};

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
    /// Only show the current plan
    #[arg(long, conflicts_with = "plan")]
    pub(crate) dry_run: bool,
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
#[command(allow_missing_positional = true)]
#[command(mut_args(default_service("the node's first service")))]
pub struct Preflist {
    #[command(flatten)]
    pub(crate) service: OptionalService,
    /// The key to look up
    pub key: OsString,
    /// Number of replicas [default: the service's n]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub n: Option<u32>,
}

/// Subcommands of `host vnode`.
#[derive(Debug, Subcommand)]
pub enum Vnode {
    /// List the node's vnodes
    List(ServiceFilter),
    /// Show one vnode, or all vnodes of a partition
    Show {
        /// SERVICE/PARTITION, or a partition number
        id: String,
    },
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
