//! `host user`: manages users and their tokens.

use std::io::{BufRead, IsTerminal, Read};

use anyhow::{Context, bail};
use serde_json::Value;
use vnode_access::secret::PASSWORD_BYTES_MAX;
use vnode_api::routes;
use vnode_api::users::{self as api, Secret, UserChanged, UserRequest};

use super::args::{User, UserArgs};
use super::client::Client;
use super::output::Session;
use super::report::{Exit, Failure};
use super::table::Table;
use crate::text::warn;

pub(super) fn run(session: &mut Session<'_>, command: &User) -> anyhow::Result<Exit> {
    let client = session.client()?;
    let (answer, done) = match command {
        User::List => return list(session, &client),
        User::Add(args) => {
            let name = Some(args.name.clone());
            let user = UserRequest {
                name,
                ..args.request()?
            };
            (client.call(routes::add_user(&user)), "added")
        }
        User::Set(args) => (
            client.call(routes::change_user(&args.name, &args.request()?)),
            "changed",
        ),
        User::Remove {
            name,
            disable_access_control,
        } => {
            let query = api::RemoveUserQuery {
                disable_access_control: *disable_access_control,
            };
            (client.call(routes::remove_user(name, &query)), "removed")
        }
        User::Token { name } => (client.call(routes::issue_token(name)), "issued a token for"),
        User::Revoke { name, keep } => {
            let request = routes::revoke_tokens(name, &api::RevokeQuery { keep: *keep });
            (client.call(request), "revoked tokens of")
        }
    };
    let (changed, answer) = answer?;
    report(session, changed, &answer, done)
}

impl UserArgs {
    fn request(&self) -> anyhow::Result<UserRequest> {
        Ok(UserRequest {
            name: None,
            role: self.role.clone(),
            services: self.service.clone(),
            prefixes: self.prefix.clone(),
            channels: self.channel.clone(),
            password: self.password_stdin.then(read_password).transpose()?,
        })
    }
}

fn read_password() -> anyhow::Result<Secret> {
    let input = std::io::stdin().lock();
    if input.is_terminal() {
        let failure = Failure::usage(
            "cannot read the password from a terminal, which would show it as it is typed",
        );
        bail!(failure.next(
            r#"pass the password through a pipe: read -rs PASSWORD; echo "$PASSWORD" | host user …"#
        ));
    }
    // Read a few bytes past the limit. This leaves room for a line ending, and makes the node
    // reject an overlong password instead of storing a truncated one.
    let (mut input, mut line) = (input.take(PASSWORD_BYTES_MAX as u64 + 3), String::new());
    input
        .read_line(&mut line)
        .context("cannot read the password from standard input")?;
    let password = line
        .trim_start_matches('\u{feff}')
        .trim_end_matches(['\r', '\n']);
    Ok(Secret(password.to_owned()))
}

/// Prints the outcome of a user change. A new token is printed without other text, so that a script
/// can capture it.
fn report(
    session: &mut Session<'_>,
    changed: UserChanged,
    answer: &Value,
    done: &str,
) -> anyhow::Result<Exit> {
    changed.warnings.iter().for_each(|warning| warn(warning));
    if !changed.unconfirmed.is_empty() {
        let members = changed.unconfirmed.join(", ");
        warn(&format!(
            "the change is not yet confirmed by {members}; each member applies the change once it \
             is reachable again"
        ));
    }
    let state = if changed.access_control { "on" } else { "off" };
    match changed.token {
        _ if session.wants_json() => session.print_json(answer),
        Some(Secret(token)) => session.print(&format!("{token}\n")),
        None => session.print(&format!(
            "{done} user {}; access control is {state}\n",
            changed.name
        )),
    }?;
    Ok(Exit::Ok)
}

fn list(session: &mut Session<'_>, client: &Client) -> anyhow::Result<Exit> {
    let shown = |entries: &[String], suffix: &str, otherwise: &str| {
        let entry = |one: &String| format!("{}{suffix}", one.escape_debug());
        match entries {
            [] => otherwise.to_owned(),
            _ => Vec::from_iter(entries.iter().map(entry)).join(" "),
        }
    };
    let (all, body) = client.call(routes::list_users())?;
    let table = Table::of(&all.users)
        .column("NAME", |one| &one.name)
        .column("ROLE", |one| &one.role)
        .column("SERVICES", |one| shown(&one.services, "", "*"))
        .column("KEYS", |one| shown(&one.prefixes, "*", "*"))
        .column("CHANNELS", |one| {
            let unlimited = if one.services.is_empty() { "*" } else { "none" };
            shown(&one.channels, "*", &shown(&one.prefixes, "*", unlimited))
        })
        .column(">TOKENS", |one| one.tokens);
    session.print_either(&body, &table.or("no users; access control is off"))
}
