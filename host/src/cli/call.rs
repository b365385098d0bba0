//! `host call`: runs one guest command over HTTP, without a Redis client.

use std::io::IsTerminal;

use vnode_api::command::{Arguments, CommandReply, CommandRequest, TraceStep};
use vnode_api::routes;
use vnode_api::service::Service;

use super::args::Call;
use super::output::Session;
use super::reply;
use super::report::{Exit, Failure};
use super::table::{Table, optional};

/// Runs a guest command on the service that defines it, and prints the reply.
pub(super) fn call(session: &mut Session<'_>, args: &Call) -> anyhow::Result<Exit> {
    let mut words = args.words.iter();
    let name = words
        .next()
        .map(|word| word.to_string_lossy().into_owned())
        .unwrap_or_default();
    let client = session.client()?;
    let body = client.fetch(routes::list_services())?;
    let (service, command) = find(&body.services, &name)?;
    let request = CommandRequest {
        args: Arguments(
            words
                .map(|word| reply::encode(word.as_encoded_bytes()))
                .collect(),
        ),
        trace: args.trace,
        ..CommandRequest::default()
    };
    let (CommandReply { value, replicas }, body) =
        client.call(routes::run_command(service, command, &request))?;
    if session.wants_json() {
        session.print_json(&body)?;
    } else if std::io::stdout().is_terminal() {
        session.print(&reply::pretty(&value))?;
    } else {
        session.out.write_all(&reply::raw(&value))?;
    }
    if args.trace && !session.wants_json() {
        session.print(&trace(replicas.as_deref().unwrap_or_default()))?;
    }
    Ok(Exit::Failed.unless(!reply::is_error(&value)))
}

/// Formats a trace, with one line per vnode that took part in the command.
fn trace(steps: &[TraceStep]) -> String {
    Table::of(steps)
        .column("NODE", |one| &one.node)
        .column("PARTITION", |one| one.partition)
        .column("KIND", |one| &one.kind)
        .column("OUTCOME", |one| &one.outcome)
        .column("MICROSECONDS", |one| one.microseconds)
        .column("VERSION", |one| optional(one.version.as_ref()))
        .to_string()
}

/// Finds the service and command for `name`. `name` is either `SERVICE.COMMAND`, or a bare command
/// name, which selects the first service that has that command.
fn find<'a>(services: &'a [Service], name: &str) -> Result<(&'a str, &'a str), Failure> {
    let of = |service: &'a Service, name: &str| {
        let mut commands = service.commands.iter();
        let found = commands.find(|command| command.name.eq_ignore_ascii_case(name));
        found.map(|command| (service.name.as_str(), command.name.as_str()))
    };
    let qualified = name.split_once('.').and_then(|(prefix, command)| {
        let service = services
            .iter()
            .find(|service| service.name.eq_ignore_ascii_case(prefix));
        service.and_then(|service| of(service, command))
    });
    let short = || services.iter().find_map(|service| of(service, name));
    qualified.or_else(short).ok_or_else(|| {
        let names = services
            .iter()
            .flat_map(|service| &service.commands)
            .map(|command| command.name.as_str());
        let known: Vec<&str> = names.take(24).collect();
        let next = if known.is_empty() {
            "this node serves no guest".to_owned()
        } else {
            format!(
                "available commands include {}; `host guest show` describes them",
                known.join(" ")
            )
        };
        Failure::new(format!("unknown command {name:?}")).next(next)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use vnode_api::service::Services;

    use super::*;

    #[test]
    fn guest_command_lookup_ignores_case_and_accepts_an_optional_service_prefix() {
        let body: Services = serde_json::from_value(json!({"services": [
            {"name": "kv", "commands": [{"name": "GET"}, {"name": "A.B"}]},
            {"name": "ping", "commands": [{"name": "PING"}, {"name": "GET"}]},
        ]}))
        .unwrap();
        let find = |name| find(&body.services, name).ok();
        assert_eq!(find("get"), Some(("kv", "GET")));
        assert_eq!(find("PING.get"), Some(("ping", "GET")));
        assert_eq!(find("ping"), Some(("ping", "PING")));
        assert_eq!(find("kv.a.b"), Some(("kv", "A.B")));
        assert_eq!(find("a.b"), Some(("kv", "A.B")));
        assert_eq!(find("kv.ping"), None);
        assert_eq!(find(""), None);
    }
}
