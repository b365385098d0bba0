//! The `log` setting.
//!
//! `EnvFilter` treats any word that is not a level as a module name and then logs only that module,
//! so a misspelt level would silence the node.

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

use super::codec::{Codec, Kind};

/// Log target prefixes that are accepted in a filter on their own, without `=LEVEL`.
const TARGETS: [&str; 4] = ["vnode", "guest", "openraft", "host"];

/// Codec for a log filter, such as `warn,vnode_handoff=debug`.
pub(super) struct LogFilter;

impl Codec for LogFilter {
    type Value = String;
    const KIND: Kind = Kind::Text;

    fn parse(text: &str) -> Result<String, String> {
        let directives: Vec<String> = text.split(',').map(normalize).collect();
        let filter = directives.join(",");
        let is_meaningful = directives
            .iter()
            .any(|directive| selects_something(directive));
        match is_meaningful && EnvFilter::try_new(&filter).is_ok() {
            true => Ok(filter),
            false => Err(format!(
                "{text:?} is not a valid log filter; use off, error, warn, info, debug or trace, \
                 or a list such as warn,vnode_handoff=debug"
            )),
        }
    }

    fn show(value: &String) -> String {
        value.clone()
    }
}

/// Checks and normalizes a filter as the `log` setting does.
pub fn parse_log_filter(text: &str) -> Result<String, String> {
    LogFilter::parse(text)
}

fn normalize(directive: &str) -> String {
    match directive.rsplit_once('=') {
        Some((target, name)) => format!("{}={}", target.trim(), level(name.trim())),
        None => level(directive.trim()).to_owned(),
    }
}

/// Translates a log level name from syslog, Redis or a common logging library to its `tracing`
/// equivalent.
fn level(name: &str) -> &str {
    match name.to_ascii_lowercase().as_str() {
        "none" | "nothing" => "off",
        "err" | "crit" | "critical" | "fatal" => "error",
        "warning" => "warn",
        "notice" | "information" => "info",
        "verbose" => "debug",
        _ => name,
    }
}

fn selects_something(directive: &str) -> bool {
    let is_level = !directive.is_empty() && directive.parse::<LevelFilter>().is_ok();
    is_level
        || directive.contains(['=', ':', '['])
        || TARGETS.iter().any(|target| directive.starts_with(target))
}
