//! The arguments of `host job` and `host entity list`.

use clap::{Args, Subcommand};

use super::values::service_name;

#[derive(Debug, Subcommand)]
pub(crate) enum Job {
    /// Run a command once on each entity with a prefix, in the background
    Start {
        /// Name of the service
        #[arg(value_parser = service_name)]
        service: String,
        /// The prefix of the entities' keys, such as cart:
        #[arg(long, value_name = "PREFIX")]
        each: String,
        /// Wait for the end; exits with 1 unless the command has succeeded on every entity
        #[arg(long)]
        wait: bool,
        /// A write command whose first argument is its key
        command: String,
        /// The arguments after the key
        #[arg(allow_negative_numbers = true)]
        args: Vec<String>,
    },
    /// List the running jobs of a service, and the latest others
    List {
        /// Name of the service
        #[arg(value_parser = service_name)]
        service: String,
    },
    /// Show a job's progress and its first failures
    Show(JobName),
    /// Stop a job; nothing is undone
    Cancel(JobName),
}

#[derive(Args, Debug)]
pub(crate) struct JobName {
    /// Name of the service
    #[arg(value_parser = service_name)]
    pub(crate) service: String,
    /// Id of the job
    pub(crate) id: String,
}

#[derive(Args, Debug)]
pub(crate) struct ListEntities {
    /// Name of the service
    #[arg(value_parser = service_name)]
    pub(crate) service: String,
    /// Only the keys with this prefix, such as cart:
    #[arg(long = "type", value_name = "PREFIX")]
    pub(crate) prefix: Option<String>,
    /// Stop after this many entities [default: all]
    #[arg(long)]
    pub(crate) limit: Option<usize>,
    /// Continue at the `next` of an earlier run with --limit and --format json
    #[arg(long, allow_hyphen_values = true)]
    pub(crate) cursor: Option<String>,
}
