//! `host secret`: sets, lists and removes the secrets of a service.

use std::io::{IsTerminal, Read};

use anyhow::Context;
use clap::Subcommand;
use vnode_api::web::Secrets;
use vnode_ring::map::web::{SECRET_BYTES_MAX, Secret};

use super::output::Session;
use super::report::{Exit, Failure};
use super::rollout::long_timeout_client;
use super::service_args::name;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Set a secret to the value on standard input, without its last line break
    Set {
        /// Name of the service
        #[arg(value_parser = name)]
        service: String,
        /// Name of the secret
        #[arg(value_parser = secret_name)]
        name: String,
    },
    /// List the names of a service's secrets
    List {
        /// Name of the service
        #[arg(value_parser = name)]
        service: String,
    },
    /// Remove a secret; removing VNODE_TOKEN_KEY signs all of the service's users out
    Remove {
        /// Name of the service
        #[arg(value_parser = name)]
        service: String,
        /// Name of the secret
        #[arg(value_parser = secret_name)]
        name: String,
    },
}

fn secret_name(text: &str) -> Result<String, String> {
    Secret::check_name(text).map(|()| text.to_owned())
}

pub(super) fn run(session: &mut Session<'_>, command: &Command) -> anyhow::Result<Exit> {
    let client = long_timeout_client(session)?;
    let path = |service, name| format!("/v1/services/{service}/secrets/{name}");
    let (body, text) = match command {
        Command::Set { service, name } => {
            let body = client.put_bytes(&path(service, name), &(), &read_value()?)?;
            (body, format!("the secret {name} of {service} is set\n"))
        }
        Command::Remove { service, name } => {
            let body = client.delete(&path(service, name))?;
            (body, format!("the secret {name} of {service} is removed\n"))
        }
        Command::List { service } => {
            let body = client.get(&format!("/v1/services/{service}/secrets"))?;
            let Secrets { names } = client.view(&body)?;
            (body, names.into_iter().map(|name| name + "\n").collect())
        }
    };
    session.print_either(&body, &text)?;
    Ok(Exit::Ok)
}

fn read_value() -> anyhow::Result<Vec<u8>> {
    let (input, mut value) = (std::io::stdin().lock(), Vec::new());
    if input.is_terminal() {
        let failure = Failure::usage("cannot read a secret from a terminal, which would show it");
        let next = r#"use a pipe or a file: read -rs VALUE; echo "$VALUE" | host secret set …"#;
        return Err(failure.next(next).into());
    }
    // Reading past the limit makes the node refuse a long value, instead of storing its beginning.
    let read = input
        .take(SECRET_BYTES_MAX as u64 + 3)
        .read_to_end(&mut value);
    read.context("cannot read the secret from standard input")?;
    let line = value
        .strip_suffix(b"\r\n")
        .or_else(|| value.strip_suffix(b"\n"));
    Ok(line.unwrap_or(&value).to_vec())
}
