//! `host service dead-letters`.

use vnode_api::tasks::{DeadLetter, DeadLetters, DeadLettersQuery};

use super::client::Client;
use super::output::Session;
use super::report::Exit;
use super::service_args::DeadLetterArgs;
use super::table::Table;

/// The part of an action that a table shows. `--json` has more.
const ACTION_CHARS_MAX: usize = 72;

pub(super) fn run(session: &mut Session<'_>, args: &DeadLetterArgs) -> anyhow::Result<Exit> {
    let client = session.client()?;
    let path = format!("/v1/services/{}/dead-letters", args.name);
    if args.retry.is_empty() && args.delete.is_empty() {
        return show(session, list(&client, &path)?);
    }
    let mut retry = args.retry.clone();
    if retry.iter().any(|id| id == "all") {
        retry = list(&client, &path)?
            .into_iter()
            .map(|one| one.id)
            .collect();
    }
    for id in &retry {
        client.post(&format!("{path}/{id}/retry"), &serde_json::json!({}))?;
    }
    for id in &args.delete {
        client.delete(&format!("{path}/{id}"))?;
    }
    match session.wants_json() {
        true => {
            session.print_json(&serde_json::json!({ "retried": retry, "deleted": args.delete }))
        }
        false => session.print(&format!(
            "{} retried, {} deleted\n",
            retry.len(),
            args.delete.len()
        )),
    }?;
    Ok(Exit::Ok)
}

fn list(client: &Client, path: &str) -> anyhow::Result<Vec<DeadLetter>> {
    let (mut all, mut query) = (Vec::new(), DeadLettersQuery::default());
    loop {
        let page: DeadLetters = client.view(&client.get_with(path, &query)?)?;
        all.extend(page.dead_letters);
        query.after = page.next;
        if query.after.is_none() {
            return Ok(all);
        }
    }
}

fn show(session: &mut Session<'_>, dead_letters: Vec<DeadLetter>) -> anyhow::Result<Exit> {
    if session.wants_json() {
        session.print_json(&serde_json::json!({ "dead_letters": dead_letters }))?;
    } else if dead_letters.is_empty() {
        session.print("no dead letters\n")?;
    } else {
        let mut table = Table::new(&["ID", ">ATTEMPTS", "ACTION", "ERROR"]);
        for one in dead_letters {
            let action = one.action.chars().take(ACTION_CHARS_MAX).collect();
            let error = one.error.replace(char::is_control, " ");
            table.row([one.id, one.attempts.to_string(), action, error]);
        }
        session.print(&table.to_string())?;
    }
    Ok(Exit::Ok)
}
