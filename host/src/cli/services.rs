//! `host guest show`, and the table of commands that `host inspect` prints too.

use vnode_api::rollout::Rollout;
use vnode_api::service::{Command, KeyRange, Service, Services, Versions};

use super::client::Client;
use super::output::Session;
use super::report::Exit;
use super::rollout::rollout_text;
use super::table::{Table, optional};

/// All guests of the node.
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
        let text = text(session, service);
        session.print(&format!("{gap}{text}"))?;
        if let Some(versions) = &service.versions {
            let text = versions_text(&client, &service.name, versions)?;
            session.print(&text)?;
        }
    }
    Ok(Exit::Ok)
}

/// What runs where, and how far the last rollout is.
fn versions_text(client: &Client, service: &str, versions: &Versions) -> anyhow::Result<String> {
    let running = versions.running.iter();
    let running: Vec<String> = running
        .map(|(version, partitions)| format!("{version} on {partitions} partitions"))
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

fn text(session: &Session<'_>, service: &Service) -> String {
    let title = session.strong(&format!("{} {}", service.name, service.version));
    format!(
        "{title}   sha256 {}\nn={} r={} w={}   merge {}   schema writes {}, reads from {}\n{}",
        service.digest,
        service.n,
        service.r,
        service.w,
        service.merge,
        service.schema_writes,
        service.schema_reads_from,
        commands(&service.commands)
    )
}

/// One line for each command; a number that is not the command's own is `-`.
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

/// `1`, `1..-1`, or `1..-1/2` when keys and values take turns.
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
    fn commands_line_up() {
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
