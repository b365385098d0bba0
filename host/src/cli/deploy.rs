//! `host service`: deploys, lists, changes and removes the services of a cluster.

use anyhow::bail;
use serde_json::{Value, json};
use vnode_api::routes;
use vnode_api::service::{Consistency, DeployQuery, RemoveQuery, Removed, Service, ServiceChange};
use vnode_api::text::count;
use vnode_api::workflows::WorkflowsQuery;

use super::args::{Deploy, RemoveService, SetService};
use super::client::Client;
use super::output::Session;
use super::progress::spin_while;
use super::report::{Exit, Failure};
use super::rollout::{UPLOADING, component};
use super::services;
use super::table::{Table, optional};
use super::{effects, filter, history, preview, web};
use crate::text::warn;

pub(super) fn deploy(session: &mut Session<'_>, args: &Deploy) -> anyhow::Result<Exit> {
    let client = session.long_timeout_client()?;
    let bytes = web::with_files(component(&args.file)?, &args.files)?;
    let query = DeployQuery {
        mount: args.settings.mount.clone(),
        ..args.settings.change().into()
    };
    let (service, body) = spin_while(session, UPLOADING, || match &args.name {
        Some(name) => client.call(routes::deploy_service_as(name, &query, &bytes)),
        None => client.call(routes::deploy_service(&query, &bytes)),
    })?;
    effects::check(&client);
    let Service { name, version, .. } = &service;
    let text = format!(
        "{name} {version} is serving\n{}{}",
        services::settings_text(&service),
        web::text_of(&client, name)
    );
    session.print_either(&body, &text)
}

pub(super) fn list(session: &mut Session<'_>) -> anyhow::Result<Exit> {
    session.show(routes::list_services(), |_, all| {
        let serving = all.services.iter().map(|one| (one, "serving"));
        let removed = all.removed.iter().map(|one| (one, "removed"));
        let quorum = |one: &Service, count: u32| {
            optional((one.consistency != Consistency::Strong).then_some(count))
        };
        Table::of(serving.chain(removed))
            .column("SERVICE", |(one, _)| &one.name)
            .column("STATE", |(_, state)| state)
            .column("VERSION", |(one, _)| &one.version)
            .column("SHA256", |(one, _)| format!("{:.12}", one.digest))
            .column("CONSISTENCY", |(one, _)| &one.consistency)
            .column(">N", |(one, _)| one.n)
            .column(">R", |(one, _)| quorum(one, one.r))
            .column(">W", |(one, _)| quorum(one, one.w))
            .column(">COMMANDS", |(one, _)| one.commands.len())
            .to_string()
    })
}

pub(super) fn show(session: &mut Session<'_>, name: &str) -> anyhow::Result<Exit> {
    let client = session.client()?;
    let (service, body) = client.call(routes::show_service(name))?;
    let text = services::full_text(session, &client, &service)?;
    let text = text + &history::text_of(&client, name) + &web::text_of(&client, name);
    session.print_either(&body, &text)
}

pub(super) fn set(session: &mut Session<'_>, args: &SetService) -> anyhow::Result<Exit> {
    let (name, change) = (&args.service, &args.settings.change());
    let web = web::change(&args.web, args.settings.mount.clone())?;
    let (has_settings, history) = (*change != ServiceChange::default(), args.history.change());
    if !has_settings && web.is_none() && history.is_none() {
        let failure = Failure::usage("no setting was specified, so there is nothing to change");
        bail!(failure.next(
            "specify a setting, such as --n 3 or --set KEY=VALUE; --help lists all settings"
        ));
    }
    if args.dry_run {
        return preview::settings(session, args);
    }
    let client = session.long_timeout_client()?;
    let (mut body, mut text) = (Value::Null, String::new());
    if let Some(change) = web {
        let (site, json) = client.call(routes::change_web(name, &change))?;
        (body, text) = (json, web::settings_text(&site));
    }
    if has_settings {
        let (service, json) = client.call(routes::change_service(name, change))?;
        (body, text) = (json, services::settings_text(&service) + &text);
    }
    // Last, because the settings may just have made the service strong.
    if let Some(change) = history {
        let (status, json) = client.call(routes::change_history(name, &change))?;
        text += &history::status_text(&status);
        if body.is_null() {
            body = json;
        }
    }
    session.print_either(&body, &text)
}

/// Counts the unfinished workflows of a service for a warning, if it has any.
fn unfinished_workflows(client: &Client, name: &str) -> Option<String> {
    let query = WorkflowsQuery {
        limit: Some(1),
        within_ms: Some(10_000),
        ..WorkflowsQuery::default()
    };
    let all = client.fetch(routes::list_workflows(name, &query)).ok()?;
    let found: u64 = ["running", "stuck"]
        .iter()
        .filter_map(|state| all.counts.get(*state))
        .sum();
    let least = if all.complete { "" } else { "at least " };
    (found > 0).then(|| format!("{least}{}", count(found, "unfinished workflow")))
}

/// Shows what removing a service would do.
fn preview_removal(session: &mut Session<'_>, name: &str, purge: bool) -> anyhow::Result<Exit> {
    let client = session.client()?;
    let name = &filter::known_name(&client, name)?;
    let mut data = vec!["its rows".to_owned()];
    data.extend(unfinished_workflows(&client, name));
    data.extend(effects::pending(&client, name));
    let fate = if purge { "delete" } else { "keep" };
    let text = format!(
        "removing {name} would {fate} {}\nnothing was changed\n",
        data.join(", ")
    );
    session.print_either(&json!({ "name": name, "dry_run": true, fate: data }), &text)
}

pub(super) fn remove(session: &mut Session<'_>, args: &RemoveService) -> anyhow::Result<Exit> {
    let (name, purge) = (&args.service, args.purge);
    if args.dry_run {
        return preview_removal(session, name, purge);
    }
    if purge && !args.yes {
        let pending = effects::pending(&session.client()?, name);
        let pending = pending.map(|pending| format!(", and its pending effects ({pending})"));
        let failure = Failure::usage(format!(
            "--purge permanently deletes every row of {name}{}",
            pending.unwrap_or_default()
        ));
        bail!(failure.next("add --yes to confirm, or omit --purge to keep the rows"));
    }
    let client = session.long_timeout_client()?;
    let pending = effects::pending(&client, name);
    let workflows = unfinished_workflows(&client, name);
    let (removed, body) = client.call(routes::remove_service(name, &RemoveQuery { purge }))?;
    match (workflows, purge) {
        (Some(some), true) => warn(&format!("deleted {some}, without compensation")),
        (Some(some), false) => warn(&format!(
            "{some} will continue when {name} is deployed again"
        )),
        (None, _) => {}
    }
    match (pending, purge) {
        (Some(pending), true) => warn(&format!(
            "the service's pending effects were deleted: {pending}"
        )),
        (Some(pending), false) => warn(&format!(
            "the service's effects ({pending}) stay pending until {name} is deployed again"
        )),
        (None, _) => {}
    }
    effects::check(&client);
    let text = match removed {
        Removed { name, purged: true } => format!("{name} is removed and its rows are deleted\n"),
        Removed { name, .. } => format!(
            "{name} is removed; its rows are kept, and are served again if it is \
             redeployed\nuntil then, a newly deployed or upgraded service may take over the \
             unqualified command names of the removed service\n"
        ),
    };
    session.print_either(&body, &text)
}
