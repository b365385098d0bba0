//! The arguments of `host service`.

use std::path::PathBuf;
use std::time::Duration;

use bytesize::ByteSize;
use clap::{Args, Subcommand};
use vnode_api::service::ServiceChange;

use super::effects::DeadLetterArgs;
use super::history::{HistorySettings, RestoreService};
use super::values::{duration, milliseconds, service_name};
use super::web::{StaticFiles, WebSettings};

/// Subcommands of `host service`.
#[derive(Debug, Subcommand)]
pub enum Service {
    /// Add a service, or redeploy a removed service; returns when every node that is up serves it
    Deploy(Box<Deploy>),
    /// List the services, including removed ones that still have rows
    List,
    /// Show a service's guest, settings, configuration and commands
    Show {
        /// Name of the service
        #[arg(value_parser = service_name)]
        service: String,
    },
    /// Change a service's settings or configuration without stopping it
    Set(Box<SetService>),
    /// Sign an end user out everywhere, by revoking the tokens that they have now
    SignOut {
        /// Name of the service
        #[arg(value_parser = service_name)]
        service: String,
        /// The user's id as the guest sees it: a subject, or ISSUER|SUBJECT
        user: String,
    },
    /// Stop serving a service; its rows are kept for a later deploy
    Remove(RemoveService),
    /// The older form of `host effects dead-letters`
    #[command(hide = true)]
    DeadLetters(DeadLetterArgs),
    /// The older form of `host history restore-service`
    #[command(hide = true)]
    Restore(RestoreService),
}

/// Arguments of `host service deploy`.
#[derive(Args, Debug)]
pub struct Deploy {
    /// A .wasm component, or the name of a built-in guest
    pub(crate) file: PathBuf,
    /// Name of the service [default: the name that the component declares]
    #[arg(long = "as", value_name = "NAME", value_parser = service_name)]
    pub(crate) name: Option<String>,
    #[command(flatten)]
    pub(crate) settings: ServiceSettings,
    #[command(flatten)]
    pub(crate) files: StaticFiles,
}

/// Arguments of `host service set`.
#[derive(Args, Debug)]
pub struct SetService {
    /// Name of the service
    #[arg(value_parser = service_name)]
    pub(crate) service: String,
    /// Only show what would change
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) settings: ServiceSettings,
    #[command(flatten)]
    pub(crate) web: WebSettings,
    #[command(flatten)]
    pub(crate) history: HistorySettings,
}

/// Arguments of `host service remove`.
#[derive(Args, Debug)]
pub struct RemoveService {
    /// Name of the service
    #[arg(value_parser = service_name)]
    pub(crate) service: String,
    /// Also delete its rows on every node; needs --yes
    #[arg(long)]
    pub(crate) purge: bool,
    /// Confirm that the rows are to be deleted for good
    #[arg(long, requires = "purge")]
    pub(crate) yes: bool,
    /// Only show what would change
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// The settings of a service.
#[derive(Args, Debug)]
pub(crate) struct ServiceSettings {
    /// How the service is replicated [default: as its guest declares]. Changing a causal service to
    /// strong converts its rows and cannot be undone; commands wait during the conversion
    #[arg(long, value_name = "MODE", value_parser = ["causal", "strong"])]
    consistency: Option<String>,
    /// How a new strong service spreads its keys [default: sharded, unless the guest prefers
    /// single]. With single, all keys are in one replicated range, so one command can change any
    /// keys atomically. The placement cannot be changed later
    #[arg(long, value_parser = ["sharded", "single"])]
    placement: Option<String>,
    /// Set a key of the guest's configuration; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Delete a key of the guest's configuration; repeatable
    #[arg(long, value_name = "KEY")]
    unset: Vec<String>,
    /// Number of replicas of each key; after a change, replicas are added or removed in the
    /// background
    #[arg(long)]
    n: Option<u32>,
    /// Number of replicas that a read waits for
    #[arg(long)]
    r: Option<u32>,
    /// Number of replicas that a write waits for
    #[arg(long)]
    w: Option<u32>,
    /// How many replicas of a read must be owners rather than fallbacks
    #[arg(long)]
    pr: Option<u32>,
    /// How many replicas of a write must be owners rather than fallbacks
    #[arg(long)]
    pw: Option<u32>,
    /// Number of replicas that must have a write on disk before it is acknowledged
    #[arg(long)]
    dw: Option<u32>,
    /// Minimum number of distinct nodes among the replicas that respond to a read or write
    #[arg(long, value_name = "N")]
    node_confirms: Option<u32>,
    /// Time limit for a command's reply; 0s resets it to the node's limit
    #[arg(long, value_name = "TIME", value_parser = duration)]
    request_timeout: Option<Duration>,
    /// Time limit for one command inside the guest; 0s resets it to the node's limit
    #[arg(long, value_name = "TIME", value_parser = duration)]
    command_budget: Option<Duration>,
    /// Memory limit of one guest instance, such as 64MiB; 0 resets it to the node's limit
    #[arg(long, value_name = "SIZE")]
    memory_per_vnode: Option<ByteSize>,
    /// How long the tombstones of deleted and expired keys are kept; 0s resets it to the node's
    /// setting
    #[arg(long, value_name = "TIME", value_parser = duration)]
    tombstone_grace: Option<Duration>,
    /// Number of failed attempts after which a timer, message or HTTP request becomes a dead
    /// letter; 0 resets it to the default of 12
    #[arg(long, value_name = "N")]
    delivery_attempts: Option<u64>,
    /// Let the guest call the URLs under this prefix, such as `https://example.com/v1`; repeatable
    #[arg(long, value_name = "URL")]
    allow_http: Vec<String>,
    /// Remove a URL prefix that was added with --allow-http; repeatable
    #[arg(long, value_name = "URL")]
    deny_http: Vec<String>,
    /// Serve the routes and files on this host name, under this prefix, or both [default: /]
    #[arg(long, value_name = "HOST/PREFIX", help_heading = "Web")]
    pub(crate) mount: Option<String>,
}

impl ServiceSettings {
    /// Builds the request that applies these settings, except the mount.
    pub(crate) fn change(&self) -> ServiceChange {
        // A value of 0 would reset the limit, so round a nonzero duration up to at least 1 ms.
        let limit = |time: Duration| milliseconds(time).max(u64::from(!time.is_zero()));
        ServiceChange {
            consistency: self.consistency.as_deref().map(Into::into),
            placement: self.placement.as_deref().map(Into::into),
            n: self.n,
            r: self.r,
            w: self.w,
            pr: self.pr,
            pw: self.pw,
            dw: self.dw,
            node_confirms: self.node_confirms,
            request_timeout_ms: self.request_timeout.map(limit),
            command_budget_ms: self.command_budget.map(limit),
            memory_bytes: self.memory_per_vnode.map(|size| size.as_u64()),
            tombstone_grace_ms: self.tombstone_grace.map(limit),
            delivery_attempts: self.delivery_attempts,
            allow_http: self.allow_http.clone(),
            deny_http: self.deny_http.clone(),
            set: self.set.clone(),
            unset: self.unset.clone(),
        }
    }
}
