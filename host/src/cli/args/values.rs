//! The arguments and value parsers that several commands share.

use std::time::Duration;

use clap::Args;
use vnode_protocol::descriptor::check_service_name;

use crate::text::warn;

/// The first argument of a command that can also find its service by itself. A command with a
/// second argument sets `allow_missing_positional`.
#[derive(Args, Debug)]
pub(crate) struct OptionalService {
    /// Name of the service [default: the node's only service, or else the name that the component
    /// declares]
    #[arg(value_parser = service_name)]
    service: Option<String>,
    /// The older form of the argument.
    #[arg(long = "service", value_name = "SERVICE", hide = true)]
    #[arg(value_parser = service_name, conflicts_with = "service")]
    service_flag: Option<String>,
}

impl OptionalService {
    pub(crate) fn name(&self) -> Option<&str> {
        self.service.as_deref().or(self.service_flag.as_deref())
    }
}

/// The first argument of a command that reports on all services unless one is named.
#[derive(Args, Debug)]
pub struct ServiceFilter {
    /// Name of the service [default: all services]
    #[arg(value_parser = service_name)]
    pub(crate) service: Option<String>,
}

/// States another default in the help of an [`OptionalService`]. It is passed to `mut_args`,
/// because `mut_arg` would move the service behind the other arguments.
pub(super) fn default_service(default: &str) -> impl Fn(clap::Arg) -> clap::Arg {
    move |arg| match arg.get_id() == "service" {
        true => arg.help(format!("Name of the service [default: {default}]")),
        false => arg,
    }
}

/// Validates a service name on the client too, because the name becomes part of a URL.
pub(crate) fn service_name(text: &str) -> Result<String, String> {
    check_service_name(text).map_err(|error| error.to_string())?;
    Ok(text.to_owned())
}

/// Parses the value of an option that takes a duration.
pub(super) fn duration(text: &str) -> Result<Duration, humantime::DurationError> {
    if let Some(warning) = vnode_config::duration::months_warning(text) {
        warn(&warning);
    }
    vnode_config::duration::parse(text)
}

pub(crate) fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
