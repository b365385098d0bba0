//! `host guest show`: prints the services of a node. `host inspect` reuses this module's table of
//! commands.

use vnode_api::rollout::Rollout;
use vnode_api::service::{Command, Consistency, KeyRange, Service, Services, Versions};
use vnode_api::text::count;

use super::client::Client;
use super::output::Session;
use super::report::Exit;
use super::rollout::rollout_text;
use super::table::{Table, optional, size};

/// Prints all services of the node.
pub(super) fn show(session: &mut Session<'_>) -> anyhow::Result<Exit> {
    let client = session.client()?;
    let body = client.get("/v1/services")?;
    if session.wants_json() {
        session.print_json(&body)?;
        return Ok(Exit::Ok);
    }
    let body: Services = client.view(&body)?;
    for (at, service) in body.services.iter().enumerate() {
        let gap = if at > 0 { "\n" } else { "" };
        let text = full_text(session, &client, service)?;
        session.print(&format!("{gap}{text}"))?;
    }
    Ok(Exit::Ok)
}

/// Formats a service's guest, settings, in-sync sets, commands and versions.
pub(super) fn full_text(
    session: &Session<'_>,
    client: &Client,
    service: &Service,
) -> anyhow::Result<String> {
    let title = session.strong(&format!("{} {}", service.name, service.version));
    let mut text = format!(
        "{title}   sha256 {}\n{}",
        service.digest,
        settings_text(service)
    );
    for set in &service.in_sync {
        let members = match set.members.split_first() {
            Some((primary, [])) => format!("{primary} (primary)"),
            Some((primary, followers)) => format!("{primary} (primary), {}", followers.join(", ")),
            None => "no node".into(),
        };
        let ranges = count(set.ranges.len(), "range");
        text.push_str(&format!("in sync    {members}: {ranges}\n"));
    }
    text.push_str(&commands(&service.commands).to_string());
    if let Some(versions) = &service.versions {
        text.push_str(&versions_text(client, &service.name, versions)?);
    }
    Ok(text)
}

/// Formats the running and past versions of a service, and its last rollout.
fn versions_text(client: &Client, service: &str, versions: &Versions) -> anyhow::Result<String> {
    let running = versions.running.iter();
    let running: Vec<String> = running
        .map(|(version, partitions)| format!("{version} on {}", count(partitions, "partition")))
        .collect();
    let mut text = format!("runs       {}\n", running.join(", "));
    let past: Vec<&str> = versions
        .past
        .iter()
        .map(|one| one.version.as_str())
        .collect();
    if !past.is_empty() {
        text.push_str(&format!("before     {}\n", past.join(", ")));
    }
    if versions.rollout.is_some() {
        let path = format!("/v1/services/{service}/rollouts/current");
        let rollout: Rollout = client.fetch(&path)?;
        text.push_str(&rollout_text(&rollout));
    }
    Ok(text)
}

/// Formats a service's replication settings, and any of its other settings that are set.
pub(super) fn settings_text(service: &Service) -> String {
    let Service {
        name,
        n,
        r,
        w,
        merge,
        demands,
        limits,
        ..
    } = service;
    let replication = match &service.consistency {
        Consistency::Strong | Consistency::Converting => format!(
            "n={n} {}   placement {}",
            service.consistency, service.placement
        ),
        _ => format!("n={n} r={r} w={w}   merge {merge}"),
    };
    let mut text = format!(
        "{replication}   schema writes {}, reads from {}\n",
        service.schema_writes, service.schema_reads_from
    );
    let mut line = |label: &str, items: Vec<String>| {
        if !items.is_empty() {
            text.push_str(&format!("{label:<10} {}\n", items.join("  ")));
        }
    };
    let demands = [
        ("pr", demands.pr),
        ("pw", demands.pw),
        ("dw", demands.dw),
        ("node_confirms", demands.node_confirms),
    ];
    let demands = demands.into_iter().filter(|(_, count)| *count > 0);
    line(
        "demands",
        demands
            .map(|(what, count)| format!("{what}={count}"))
            .collect(),
    );
    let limits = [
        limits
            .request_timeout_ms
            .map(|ms| format!("request_timeout={ms}ms")),
        limits
            .command_budget_ms
            .map(|ms| format!("command_budget={ms}ms")),
        limits
            .memory_bytes
            .map(|bytes| format!("memory_per_vnode={}", size(bytes))),
        limits
            .tombstone_grace_ms
            .map(|ms| format!("tombstone_grace={ms}ms")),
        limits
            .delivery_attempts
            .map(|count| format!("delivery_attempts={count}")),
    ];
    line("limits", limits.into_iter().flatten().collect());
    line("may call", service.allow_http.clone());
    for (key, value) in &service.config {
        line("config", vec![format!("{key}={}", value.escape_debug())]);
    }
    let qualified = service.qualified_commands.iter();
    line(
        "call as",
        qualified
            .map(|command| format!("{}.{command}", name.to_uppercase()))
            .collect(),
    );
    text
}

/// Builds a table with one row per command. The N, R and W columns show `-` if the command does not
/// set that value.
pub(super) fn commands(commands: &[Command]) -> Table {
    let mut table = Table::new(&[
        "COMMAND", ">ARITY", "KIND", "KEY", ">N", ">R", ">W", "SUMMARY",
    ]);
    for command in commands {
        let syntax = if command.syntax.is_empty() {
            String::new()
        } else {
            format!(" [{}]", command.syntax)
        };
        table.row([
            command.name.clone(),
            command.arity.to_string(),
            command.kind.to_string(),
            command.keys.as_ref().map(keys_text).unwrap_or_default(),
            optional(command.n),
            optional(command.r),
            optional(command.w),
            format!("{}{syntax}", command.summary),
        ]);
    }
    table
}

/// Formats which arguments of a command are keys: `1` for the first, `1..-1` for all, or `1..-1/2`
/// when keys and values alternate.
fn keys_text(keys: &KeyRange) -> String {
    let single = i64::from(keys.first) == i64::from(keys.last);
    match (single, keys.step) {
        (true, _) => keys.first.to_string(),
        (false, 0 | 1) => format!("{}..{}", keys.first, keys.last),
        (false, step) => format!("{}..{}/{step}", keys.first, keys.last),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_of_guest_commands_has_aligned_columns() {
        let json = serde_json::json!([
            {"name": "GET", "arity": 2, "kind": "read", "keys": {"first": 1, "last": 1, "step": 1, "prefix": ""},
             "r": 2, "summary": "Value of key", "syntax": "key"},
            {"name": "MSET", "arity": -3, "kind": "write", "keys": {"first": 1, "last": -1, "step": 2}, "summary": "Set"},
            {"name": "KEYS", "arity": -1, "kind": "coverage", "keys": null, "n": null, "summary": "", "syntax": ""},
        ]);
        let views: Vec<Command> = serde_json::from_value(json).unwrap();
        assert_eq!(
            commands(&views).to_string(),
            "\
COMMAND  ARITY  KIND      KEY      N  R  W  SUMMARY
GET          2  read      1        -  2  -  Value of key [key]
MSET        -3  write     1..-1/2  -  -  -  Set
KEYS        -1  coverage  -        -  -  -  -
"
        );
    }
}
