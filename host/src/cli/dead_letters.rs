//! `host effects dead-letters`: lists, retries and deletes the timers, messages and HTTP requests
//! that failed too often.

use anyhow::Context;
use serde_json::json;
use vnode_api::routes;
use vnode_api::tasks::{DeadLetter, DeadLettersQuery};

use super::args::DeadLetterArgs;
use super::client::Client;
use super::output::Session;
use super::report::Exit;
use super::table::Table;

/// Maximum length of a dead letter's action text in the table. JSON output is not truncated.
const ACTION_CHARS_MAX: usize = 120;

pub(super) fn run(session: &mut Session<'_>, args: &DeadLetterArgs) -> anyhow::Result<Exit> {
    let client = session.client()?;
    let service = &args.service;
    if args.retry.is_empty() && args.delete.is_empty() {
        return show(session, list(&client, service)?);
    }
    // Validate every id before changing anything.
    let known: Vec<String> = list(&client, service)?
        .into_iter()
        .map(|one| one.id)
        .collect();
    let (retry, delete) = (select(&args.retry, &known)?, select(&args.delete, &known)?);
    if let Some(id) = retry.iter().find(|id| delete.contains(id)) {
        anyhow::bail!("both --retry and --delete select dead letter {id}; nothing was changed");
    }
    let (total, mut done) = (retry.len() + delete.len(), 0);
    for id in retry.iter().chain(&delete) {
        let settled = match done < retry.len() {
            true => client.send(routes::retry_dead_letter(service, id)),
            false => client.send(routes::delete_dead_letter(service, id)),
        };
        settled.with_context(|| format!("stopped after {done} of {total} dead letters"))?;
        done += 1;
    }
    session.print_either(
        &json!({ "retried": retry, "deleted": delete }),
        &format!("{} retried, {} deleted\n", retry.len(), delete.len()),
    )
}

/// Returns the ids of the dead letters that `--retry` or `--delete` selects, in their original send
/// order.
fn select<'a>(named: &[String], known: &'a [String]) -> anyhow::Result<Vec<&'a String>> {
    if let Some(id) = named.iter().find(|id| *id != "all" && !known.contains(id)) {
        anyhow::bail!("there is no dead letter {id}; nothing was changed");
    }
    let is_named = |id: &&String| named.iter().any(|name| name == "all" || name == *id);
    Ok(known.iter().filter(is_named).collect())
}

fn list(client: &Client, service: &str) -> anyhow::Result<Vec<DeadLetter>> {
    let (mut all, mut query) = (Vec::new(), DeadLettersQuery::default());
    loop {
        let page = client.fetch(routes::list_dead_letters(service, &query))?;
        all.extend(page.dead_letters);
        query.after = page.next;
        if query.after.is_none() {
            return Ok(all);
        }
    }
}

fn show(session: &mut Session<'_>, dead_letters: Vec<DeadLetter>) -> anyhow::Result<Exit> {
    let table = Table::of(&dead_letters)
        .column("ID", |one| &one.id)
        .column(">ATTEMPTS", |one| one.attempts)
        .column("ACTION", |one| format!("{:.ACTION_CHARS_MAX$}", one.action))
        .column("ERROR", |one| one.error.replace(char::is_control, " "));
    let body = json!({ "dead_letters": dead_letters });
    session.print_either(&body, &table.or("no dead letters"))
}
