//! Commands of guests by HTTP.

mod arguments;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::{Value as Json_, json};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::service::Ended;
use vnode::trace::Step;
use vnode_protocol::descriptor::CommandKind;
use vnode_protocol::resp::catalog::{GuestCommand, Target};
use vnode_protocol::resp::codec::REQUEST_BYTES_MAX;
use vnode_protocol::resp::value::Value;
use vnode_protocol::resp::wire::ReplyLimits;
use vnode_runtime::router::options::{RequestOptions, WithOptions};
use vnode_runtime::router::reply::{Items, Reply};
use vnode_runtime::router::{call, coverage};

use self::arguments::Arguments;
use super::body::Sent;
use super::problem::Problem;
use super::{Node, views};
use crate::node::Shared;

/// What helps against a limit on sizes.
const SMALLER: &str = "send less at once; `host config show` has the limits";
/// Parts of a stream that wait for the client.
const STREAM_PARTS: usize = 4;

/// The body of a command.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Call {
    #[serde(default)]
    args: Arguments,
    #[serde(default)]
    stream: bool,
    /// Whether the reply tells which replicas answered.
    #[serde(default)]
    trace: bool,
    /// Longest wait, milliseconds, in place of the node's own.
    timeout_ms: Option<u32>,
    n: Option<u8>,
    r: Option<u8>,
    w: Option<u8>,
    pr: Option<u8>,
    pw: Option<u8>,
    dw: Option<u8>,
    node_confirms: Option<u8>,
    /// What is there of a coverage command's reply is enough.
    #[serde(default)]
    partial: bool,
}

impl Call {
    fn options(&self) -> RequestOptions {
        RequestOptions {
            n: self.n,
            r: self.r,
            w: self.w,
            pr: self.pr,
            pw: self.pw,
            dw: self.dw,
            node_confirms: self.node_confirms,
            timeout_ms: self.timeout_ms,
            partial: self.partial,
        }
    }
}

pub(super) async fn run(
    State(node): Node,
    Path((service, command)): Path<(String, String)>,
    body: Result<Sent<Call, REQUEST_BYTES_MAX>, Problem>,
) -> Result<Response, Problem> {
    let Sent(mut call) =
        body.map_err(|problem| problem.hint(r#"send {"args": ["key", "value"]}"#))?;
    let target = target(&node, &service, &command)?;
    let limits = &node.runtime().limits.requests;
    let words = std::mem::take(&mut call.args).into_words(&command, limits)?;
    if call.stream {
        if call.trace || call.options() != RequestOptions::default() {
            let detail = "a stream has no quorum, time limit or trace of its own";
            return Err(Problem::new(StatusCode::BAD_REQUEST, detail)
                .hint("with \"stream\" send \"args\" alone"));
        }
        return stream(node, target, words);
    }
    let (reply, replicas) = answer(&node, target, words, &call).await?;
    let reply = match reply {
        Reply::Whole(reply) => reply,
        Reply::Array(pieces) => return Ok(long_array(pieces, call.trace.then_some(replicas))),
    };
    let value = Value::parse(&reply, &ReplyLimits::default()).map_err(|error| {
        Problem::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("the reply cannot be read: {error}"),
        )
    })?;
    match value {
        Value::Error { code, message } => Err(refused(code, message)),
        value if call.trace => {
            Ok(Json(json!({ "value": value.to_json(), "replicas": replicas })).into_response())
        }
        value => Ok(Json(json!({ "value": value.to_json() })).into_response()),
    }
}

/// The response for a long array. A piece becomes JSON only when the client is ready for it.
fn long_array(pieces: Vec<Items>, replicas: Option<Vec<Json_>>) -> Response {
    let members = pieces.into_iter().enumerate().map(|(nth, piece)| {
        let mut text = items(&piece.bytes, piece.count).to_string();
        // The brackets of each piece give way to what joins it to the others.
        text.pop();
        text.replace_range(..1, if nth == 0 { r#"{"value":["# } else { "," });
        text
    });
    let end = match replicas {
        Some(replicas) => format!(r#"],"replicas":{}}}"#, Json_::Array(replicas)),
        None => "]}".to_owned(),
    };
    let parts = tokio_stream::iter(members.chain([end]).map(Ok::<_, Infallible>));
    let kind = [(header::CONTENT_TYPE, "application/json")];
    (kind, Body::from_stream(parts)).into_response()
}

/// Runs the command: its reply, and which replicas answered.
async fn answer(
    node: &Shared,
    target: GuestCommand,
    words: CommandArgs,
    call: &Call,
) -> Result<(Reply, Vec<Json_>), Problem> {
    let running = call::execute(
        node.runtime(),
        WithOptions {
            target,
            words,
            wishes: call.options(),
            traced: call.trace,
        },
    );
    let (reply, steps) = match call.timeout_ms {
        None => running.await,
        Some(ms) => tokio::time::timeout(Duration::from_millis(ms.into()), running)
            .await
            .map_err(|_| {
                node.runtime().registry.count_answer(target, Ended::Timeout);
                refused(
                    "TIMEOUT".into(),
                    format!("no answer within {ms}ms (timeout_ms); the command may still run"),
                )
            })?,
    };
    let replica = |step: &Step| {
        json!({
            "node": step.node,
            "partition": step.partition,
            "kind": step.role.word(),
            "outcome": step.outcome,
            "microseconds": u64::try_from(step.took.as_micros()).unwrap_or(u64::MAX),
            "version": step.version,
        })
    };
    let replicas = steps.iter().map(replica).collect();
    Ok((reply, replicas))
}

fn target(node: &Shared, service: &str, command: &str) -> Result<GuestCommand, Problem> {
    if node.runtime().registry.service(service).is_none() {
        return Err(views::no_service(node, Some(service)));
    }
    let named = format!("{service}.{command}");
    let Some(Target::Guest(target)) = node
        .runtime()
        .registry
        .command_table()
        .catalog()
        .find(named.as_bytes())
    else {
        let detail = format!("service {service:?} has no command {command:?}");
        return Err(
            Problem::new(StatusCode::NOT_FOUND, detail).hint("GET /v1/services lists the commands")
        );
    };
    Ok(target)
}

/// An error reply as a problem; the status tells whose turn it is.
fn refused(code: String, message: String) -> Problem {
    let (status, hint) = match code.as_str() {
        "BUSY" | "TRYAGAIN" | "LOADING" => (StatusCode::SERVICE_UNAVAILABLE, "retry with backoff"),
        "NOREPLICAS" | "CLUSTERDOWN" => (
            StatusCode::SERVICE_UNAVAILABLE,
            "too few replicas answer: GET /v1/status says why; nothing was written",
        ),
        "TIMEOUT" => (
            StatusCode::GATEWAY_TIMEOUT,
            "it may have run; ask what became of it before it is sent again",
        ),
        "TOOBIG" => (StatusCode::PAYLOAD_TOO_LARGE, SMALLER),
        "OOM" => (
            StatusCode::INSUFFICIENT_STORAGE,
            "delete keys, add nodes, or raise --memory-max",
        ),
        "GUESTTRAP" => (
            StatusCode::INTERNAL_SERVER_ERROR,
            "the guest's fault; its panic is in the node's log",
        ),
        _ => (
            StatusCode::BAD_REQUEST,
            "GET /v1/services has the arguments of each command",
        ),
    };
    Problem::new(status, message).code(code).hint(hint)
}

/// A coverage command as JSON lines, each when it is there: bounded memory whatever the size of the answer.
fn stream(
    node: Arc<Shared>,
    target: GuestCommand,
    words: CommandArgs,
) -> Result<Response, Problem> {
    let command_table = node.runtime().registry.command_table();
    let spec = command_table.spec(target);
    let covers = spec.is_some_and(|spec| {
        matches!(
            spec.kind,
            CommandKind::Coverage | CommandKind::CoverageWrite
        )
    });
    if !covers || !spec.is_some_and(|spec| spec.takes(words.len())) {
        return Err(Problem::new(
            StatusCode::BAD_REQUEST,
            "only a coverage command with the right number of arguments can be streamed",
        )
        .hint("leave \"stream\" out"));
    }
    let (parts, received) = mpsc::channel(STREAM_PARTS);
    tokio::spawn(async move {
        coverage::stream(node.runtime(), target, &words, parts).await;
    });
    let lines = ReceiverStream::new(received).map(move |part| {
        let line = match part {
            Ok(part) => json!({
                "node": part.node,
                "partition": part.range.number(),
                "items": items(&part.items, part.count),
                "version": part.version,
            }),
            Err(failure) => json!({ "error": error(&failure) }),
        };
        Ok::<_, Infallible>(format!("{line}\n"))
    });
    let kind = [(header::CONTENT_TYPE, "application/jsonl")];
    Ok((kind, Body::from_stream(lines)).into_response())
}

/// So many RESP3 values as a JSON array.
fn items(values: &[u8], count: usize) -> Json_ {
    let mut array = Vec::new();
    vnode_protocol::resp::write::array(&mut array, count);
    array.extend_from_slice(values);
    Value::parse(&array, &ReplyLimits::default()).map_or(Json_::Null, |value| value.to_json())
}

fn error(failure: &Failure) -> Json_ {
    json!({ "code": failure.code(), "message": failure.to_string() })
}
