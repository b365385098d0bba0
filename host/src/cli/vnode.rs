//! `host vnode`: lists and inspects the vnodes of a node.

use anyhow::bail;
use serde::Deserialize;
use serde_json::{Value, json};
use vnode_api::routes;
use vnode_api::service::VnodesQuery;

use super::args::ServiceFilter;
use super::client::{Client, ClientError};
use super::filter::narrow;
use super::output::Session;
use super::report::{Exit, Failure};
use super::table::{Table, optional, size};

/// Like [`vnode_api::service::Vnodes`], but keeps each vnode as untyped JSON, so that
/// `host vnode show` can print every field that the node sent.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Body {
    pub(super) vnodes: Vec<Value>,
}

/// The node's own vnodes, with every field that it sends.
pub(super) fn fetch(client: &Client) -> Result<Value, ClientError> {
    client.send(routes::list_vnodes(&VnodesQuery::default()))
}

/// Lists the vnodes of the node.
pub(super) fn list(session: &mut Session<'_>, only: &ServiceFilter) -> anyhow::Result<Exit> {
    let client = session.client()?;
    let body = narrow(&client, fetch(&client)?, "vnodes", only)?;
    if session.wants_json() {
        session.print_json(&body)?;
        return Ok(Exit::Ok);
    }
    let body: Body = client.view(&body)?;
    session.print(&table(&body.vnodes).to_string())?;
    Ok(Exit::Ok)
}

/// Shows one vnode, given as `SERVICE/PARTITION`, or all vnodes of a partition.
pub(super) fn show(session: &mut Session<'_>, id: &str) -> anyhow::Result<Exit> {
    let (service, number) = match id.rsplit_once('/') {
        Some((service, number)) => (Some(service), number),
        None => (None, id),
    };
    let Ok(partition) = number.parse::<u32>() else {
        bail!(Failure::usage(format!("{id:?} is not a vnode")).next(
            "specify SERVICE/PARTITION, such as kv/14, or a partition number; `host vnode \
                 list` shows all vnodes",
        ));
    };
    let client = session.client()?;
    let body: Body = client.view(&fetch(&client)?)?;
    let wanted = |vnode: &Value| {
        let same = |service| {
            vnode["service"]
                .as_str()
                .is_some_and(|own| own.eq_ignore_ascii_case(service))
        };
        vnode["partition"] == json!(partition) && service.is_none_or(same)
    };
    let found: Vec<Value> = body.vnodes.into_iter().filter(wanted).collect();
    if found.is_empty() {
        bail!(Failure::new(format!("this node has no vnode {id}")).next(
            "`host vnode list` shows the node's vnodes; `host ring partition ID` shows a \
                 partition's owner",
        ));
    }
    if session.wants_json() {
        session.print_json(&json!({ "vnodes": found }))?;
        return Ok(Exit::Ok);
    }
    for (at, vnode) in found.iter().enumerate() {
        let mut rows = Table::new(&["", ""]);
        for (key, value) in vnode.as_object().into_iter().flatten() {
            rows.row([key.clone(), plain(value)]);
        }
        let gap = if at > 0 { "\n" } else { "" };
        session.print(&format!("{gap}{rows}"))?;
    }
    Ok(Exit::Ok)
}

/// Builds a table with one row for each vnode.
pub(super) fn table(vnodes: &[Value]) -> Table<&Value> {
    Table::of(vnodes)
        .column("SERVICE", |one| plain(&one["service"]))
        .column(">PARTITION", |one| plain(&one["partition"]))
        .column("NODE", |one| plain(&one["node"]))
        .column("STATE", |one| plain(&one["state"]))
        .column(">MAILBOX", |one| plain(&one["mailbox"]))
        .column(">OBJECTS", |one| plain(&one["objects"]))
        .column(">SIZE", |one| optional(one["bytes"].as_u64().map(size)))
        .column("VERSION", |one| plain(&one["version"]))
        .column(">TRAPS", |one| plain(&one["traps"]))
        .column(">RESTARTS", |one| plain(&one["restarts"]))
}

/// Formats a JSON value for a table cell.
fn plain(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
