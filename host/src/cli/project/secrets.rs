//! Supplies the secrets that a project names and its service lacks.

use std::io::IsTerminal;

use anyhow::bail;
use console::Term;
use vnode_api::routes;
use vnode_ring::map::web::Secret;

use super::file::Project;
use crate::cli::client::Client;
use crate::cli::report::Failure;

pub(crate) fn missing(client: &Client, project: &Project) -> anyhow::Result<Vec<String>> {
    let present = client.fetch(routes::list_secrets(&project.service))?.names;
    let names = project
        .secrets
        .iter()
        .filter(|name| !present.contains(*name));
    Ok(names.cloned().collect())
}

/// The value of the environment variable of that name.
pub(crate) fn from_environment(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Takes a value from the environment, or else asks for it without showing it.
pub(super) fn obtain(name: &str) -> anyhow::Result<String> {
    let terminal = Term::stderr();
    let value = match from_environment(name) {
        Some(value) => value,
        None if terminal.is_term() && std::io::stdin().is_terminal() => {
            terminal.write_str(&format!("secret {name}: "))?;
            terminal.read_secure_line()?
        }
        None => {
            let next = format!("nothing was changed; set the environment variable {name}");
            bail!(Failure::refused(format!("the secret {name} has no value")).next(next));
        }
    };
    Secret(value.clone().into())
        .check(name)
        .map_err(Failure::usage)?;
    Ok(value)
}
