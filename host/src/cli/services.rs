//! `host guest show`: prints the services of a node.

use vnode_api::rollout::RolloutState;
use vnode_api::routes;
use vnode_api::service::{Consistency, Service, Services, Versions};
use vnode_api::text::count;

use super::client::Client;
use super::command_table::commands;
use super::output::Session;
use super::report::Exit;
use super::rollout::{differences_text, label, rollout_text};
use super::table::{listed, size};

/// Prints all services of the node.
pub(super) fn show(session: &mut Session<'_>) -> anyhow::Result<Exit> {
    let client = session.client()?;
    let body = client.send(routes::list_services())?;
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
        text.push_str(&versions_text(session, client, &service.name, versions)?);
    }
    Ok(text)
}

/// Formats the running and past versions of a service, and its last rollout.
fn versions_text(
    session: &Session<'_>,
    client: &Client,
    service: &str,
    versions: &Versions,
) -> anyhow::Result<String> {
    let running = versions.running.iter();
    let running = running.map(|(version, n)| {
        // The node adds the digest only if two versions of a rollout have the same name.
        let is_current = *version == versions.current.version;
        let version = match is_current {
            true => label(&versions.current),
            false => version.clone(),
        };
        format!("{version} on {}", count(n, "partition"))
    });
    let mut text = format!("runs       {}\n", listed(running));
    // A finished rollout's old version becomes a past one only when the rollout is finalized.
    let done = (versions.rollout.as_ref()).filter(|one| one.state == RolloutState::Done);
    let replaced = done.map(|one| &one.from);
    let older =
        (versions.past.iter()).filter(|one| Some(&one.digest) != replaced.map(|one| &one.digest));
    let past = Vec::from_iter(replaced.into_iter().chain(older).map(label));
    if !past.is_empty() {
        text.push_str(&format!("before     {}\n", listed(past)));
    }
    if versions.rollout.is_some() {
        let rollout = client.fetch(routes::current_rollout(service))?;
        text.push_str(&rollout_text(&rollout));
        // The examples need the role `deploy`, and nodes of earlier releases have none.
        if matches!(rollout.state, RolloutState::Done | RolloutState::RolledBack)
            && let Ok(details) = client.fetch(routes::rollout_details(service))
        {
            text.push_str(&differences_text(session, &details.differences));
        }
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
        // The output escapes all other control characters.
        line(
            "config",
            vec![format!("{key}={}", value.replace('\n', "\\n"))],
        );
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
