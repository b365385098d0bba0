//! Runs guest commands over HTTP.

mod arguments;

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use vnode::args::CommandArgs;
use vnode::service::Ended;
use vnode::trace::Step;
use vnode_access::Caller;
use vnode_api::command::{CommandError, CommandReply, CommandRequest, StreamLine, TraceStep};
use vnode_protocol::descriptor::CommandSpec;
use vnode_protocol::fault::{Cause, Code, Fault};
use vnode_protocol::resp::catalog::{GuestCommand, Target};
use vnode_protocol::resp::codec::REQUEST_BYTES_MAX;
use vnode_protocol::resp::value::Value;
use vnode_protocol::resp::wire::ReplyLimits;
use vnode_runtime::client::permissions;
use vnode_runtime::observe::slow_log::SlowTimer;
use vnode_runtime::observe::spans;
use vnode_runtime::router::once::Token;
use vnode_runtime::router::options::{RequestOptions, WithOptions};
use vnode_runtime::router::reply::{Items, Reply};
use vnode_runtime::router::{call, coverage};

use super::access::Identity;
use super::placement::{Executors, Placement};
use super::problem::{OrHint, Problem};
use super::{Node, body, services};
use crate::shared::Shared;

/// The largest request body or reply that is converted from or to JSON on an executor thread.
/// Larger ones are converted on the control runtime.
pub(super) const SMALL_BYTES_MAX: usize = 64 * 1024;
/// Number of chunks of a streamed response that are buffered for a slow client.
const STREAM_PARTS: usize = 4;

pub(super) async fn run_command(
    State(node): Node,
    Path((service, command)): Path<(String, String)>,
    request: Request,
) -> Result<Response, Problem> {
    run(&node, (&service, &command), request, None).await
}

/// The state that tracks which thread serves an HTTP connection, and the executors to which the
/// connection may move.
type Threads<'a> = (&'a Placement, &'a Executors);

/// Runs a command that has passed `access::check`. If `threads` is `None`, the connection is not
/// moved between the control runtime and an executor.
pub(super) async fn run(
    node: &Arc<Shared>,
    (service, command): (&str, &str),
    request: Request,
    threads: Option<Threads<'_>>,
) -> Result<Response, Problem> {
    let (mut parts, body) = request.into_parts();
    let identity = parts
        .extensions
        .remove::<Identity>()
        .ok_or_else(|| Problem::internal("the request was not authenticated"))?;
    let mut call: CommandRequest = body::json(&parts.headers, body, REQUEST_BYTES_MAX)
        .await
        .or_hint(r#"send {"args": ["key", "value"]}"#)?;
    let target = target(node, service, command)?;
    let limits = &node
        .runtime()
        .request_limits(&node.runtime().registry.command_table(), target);
    let words = arguments::into_command_args(command, std::mem::take(&mut call.args), limits)?;
    if let Some(caller) = identity.caller() {
        permissions::check_command(node.runtime(), caller, target, &words)?;
    }
    let words = words.sent_by(identity.caller().map(Caller::name));
    let token = parts
        .headers
        .get("idempotency-key")
        .map(|token| Token::new(unquoted(token.as_bytes())));
    let token = token.transpose().map_err(|failure| {
        Problem::bad_request(failure).hint("send a UUID as the Idempotency-Key")
    })?;
    let executor = match threads {
        Some((placement, executors)) if suits_executor(node, target, &call) => {
            placement.on_executor(executors).await
        }
        Some((placement, _)) => {
            placement.on_control().await;
            None
        }
        None => None,
    };
    if call.stream {
        if call.trace || token.is_some() || options(&call) != RequestOptions::default() {
            let detail =
                "a streamed command cannot have a quorum, time limit, trace or Idempotency-Key";
            return Err(Problem::bad_request(detail).hint("with \"stream\" send \"args\" alone"));
        }
        return stream(Arc::clone(node), target, words);
    }
    let mut timer = SlowTimer::start(node.runtime(), target, &words);
    let answering = pin!(answer(node, executor, target, words, (&call, token)));
    let timed = timer.run(node.runtime(), answering, |answered| match answered {
        Ok((reply, _)) => reply.error().unwrap_or_default(),
        Err(_) => b"-ERR",
    });
    let trace = parts
        .headers
        .get(spans::HEADER)
        .map(|value| value.as_bytes());
    let answered = tokio::select! {
        biased;
        // A blocking command may wait forever, so abort it when the login is revoked.
        () = identity.revoked() => Err(revoked()),
        answer = spans::continuing(trace, timed) => answer,
    };

    timer.stop(node.runtime(), "http", "");
    let explain = |problem| explain_lost_read(node, target, problem);
    let (reply, replicas) = answered.map_err(explain)?;
    if let Some((placement, _)) = threads.filter(|_| size_of_reply(&reply) > SMALL_BYTES_MAX) {
        placement.on_control().await;
    }
    respond(reply, replicas)
        .map_err(explain)
        .map_err(|problem| {
            match node
                .runtime()
                .registry
                .command_table()
                .guest_version(target.service)
            {
                Some(version) => problem.with_declared_status(&version.guest.manifest().statuses),
                None => problem,
            }
        })
}

/// Replaces the advice for an unknown outcome if the command cannot have changed anything.
fn explain_lost_read(node: &Shared, target: GuestCommand, problem: Problem) -> Problem {
    let table = node.runtime().registry.command_table();
    let is_read =
        !table.is_procedure(target) && table.spec(target).is_some_and(|one| !one.writes());
    match is_read && (Code::Timeout.row().hint).is_some_and(|hint| problem.has_hint(hint)) {
        true => problem.hint("a read changes nothing, so it is safe to repeat"),
        false => problem,
    }
}

/// Whether an HTTP command should be served on an executor. It should not be in these cases:
///
/// - It is a coverage command, whose results can have any size.
/// - It has a `timeout_ms`, which must expire on time even while a guest blocks the executor.
/// - The node is draining, so it refuses the command and its executors are about to stop.
fn suits_executor(node: &Shared, target: GuestCommand, call: &CommandRequest) -> bool {
    let runtime = node.runtime();
    call.timeout_ms.is_none()
        && !runtime.router.is_draining()
        && !runtime
            .registry
            .command_table()
            .spec(target)
            .is_some_and(CommandSpec::covers)
}

fn size_of_reply(reply: &Reply) -> usize {
    match reply {
        Reply::Whole(bytes) => bytes.len(),
        Reply::Array(pieces) => pieces.iter().map(|piece| piece.bytes.len()).sum(),
    }
}

/// Converts a command's reply to JSON, or to a problem if it is an error.
fn respond(reply: Reply, replicas: Option<Vec<TraceStep>>) -> Result<Response, Problem> {
    let reply = match reply {
        Reply::Whole(reply) => reply,
        Reply::Array(pieces) => return Ok(long_array(pieces, replicas)),
    };
    let value = Value::parse(&reply, &ReplyLimits::default())
        .map_err(|error| Problem::internal(format!("the reply cannot be read: {error}")))?;
    match value {
        Value::Error { code, message } => Err(refused(&Fault::decode(&code, &message))),
        value => {
            let value = value.to_json();
            Ok(Json(CommandReply { value, replicas }).into_response())
        }
    }
}

fn revoked() -> Problem {
    Problem::new(
        StatusCode::UNAUTHORIZED,
        "the login was revoked; the command may have run",
    )
    .code("NOAUTH")
    .hint("check whether the command took effect before sending it again with valid credentials")
}

fn options(request: &CommandRequest) -> RequestOptions {
    RequestOptions {
        n: request.n,
        r: request.r,
        w: request.w,
        pr: request.pr,
        pw: request.pw,
        dw: request.dw,
        node_confirms: request.node_confirms,
        timeout_ms: request.timeout_ms,
        partial: request.partial,
    }
}

/// Streams a [`CommandReply`] with a long array. Each piece is converted to JSON only when the
/// client is ready for it.
fn long_array(pieces: Vec<Items>, replicas: Option<Vec<TraceStep>>) -> Response {
    let members = pieces.into_iter().enumerate().map(|(nth, piece)| {
        let mut text = items(&piece.bytes, piece.count).to_string();
        // Strip the piece's own JSON brackets, so that all pieces form one array. The first piece
        // opens the reply object, and later pieces start with a comma.
        text.pop();
        text.replace_range(..1, if nth == 0 { r#"{"value":["# } else { "," });
        text
    });
    let end = match replicas {
        Some(replicas) => {
            let replicas = serde_json::to_string(&replicas).unwrap_or_default();
            format!(r#"],"replicas":{replicas}}}"#)
        }
        None => "]}".to_owned(),
    };
    let parts = tokio_stream::iter(members.chain([end]).map(Ok::<_, Infallible>));
    let kind = [(header::CONTENT_TYPE, "application/json")];
    (kind, Body::from_stream(parts)).into_response()
}

/// Runs the command and returns its reply. If the request sets `trace`, also returns what each
/// replica did. `executor` is the one that the calling task runs on.
async fn answer(
    node: &Shared,
    executor: Option<usize>,
    target: GuestCommand,
    words: CommandArgs,
    (call, token): (&CommandRequest, Option<Token>),
) -> Result<(Reply, Option<Vec<TraceStep>>), Problem> {
    let invocation = call::Invocation {
        command: WithOptions {
            target,
            words,
            wishes: options(call),
            traced: call.trace,
        },
        token,
        client: call::Client {
            executor,
            ..call::Client::default()
        },
    };
    let running = pin!(invocation.run(node.runtime()));
    let (reply, steps) = match call.timeout_ms {
        None => running.await,
        Some(ms) => tokio::time::timeout(Duration::from_millis(ms.into()), running)
            .await
            .map_err(|_| {
                node.runtime().registry.count_answer(target, Ended::Timeout);
                let why =
                    format!("no answer within {ms}ms (timeout_ms); the command may still run");
                refused(&Fault::new(Code::Timeout, why))
            })?,
    };
    let replica = |step: &Step| TraceStep {
        node: step.node.to_string(),
        partition: step.partition,
        kind: step.role.word().into(),
        outcome: step.outcome.clone(),
        microseconds: u64::try_from(step.took.as_micros()).unwrap_or(u64::MAX),
        version: step.version.as_deref().map(str::to_owned),
    };
    let replicas = call.trace.then(|| steps.iter().map(replica).collect());
    Ok((reply, replicas))
}

fn target(node: &Shared, service: &str, command: &str) -> Result<GuestCommand, Problem> {
    let index = services::find(node, service)?.index;
    let table = node.runtime().registry.command_table();
    let named = [service, command].join(".");
    let Some(Target::Guest(target)) = table.catalog().find(named.as_bytes()) else {
        if table.find(index.into(), command).is_some() {
            let detail = format!("the command {command:?} of service {service:?} is internal");
            let hint = "only guests can call it; to call it from here, declare it as trusted";
            return Err(Problem::not_found(detail).hint(hint));
        }
        let detail = format!("service {service:?} has no command {command:?}");
        return Err(Problem::not_found(detail).hint("GET /v1/services lists the commands"));
    };
    Ok(target)
}

/// Strips the quotes that some clients put around an `Idempotency-Key` value.
fn unquoted(key: &[u8]) -> &[u8] {
    match key {
        [b'"', text @ .., b'"'] => text,
        text => text,
    }
}

/// Converts an error reply to an HTTP error response. The error code determines the status and the
/// hint.
fn refused(fault: &Fault<'_>) -> Problem {
    let row = fault.code.row();
    let (status, hint) = match (fault.cause, row.hint) {
        // The message says what has taken effect.
        (Cause::CommandTimeLimit | Cause::ProcedureTimeLimit, _) => {
            (row.status, "do less work in one call, or raise that limit")
        }
        (_, Some(hint)) => (row.status, hint),
        (_, None) => (
            Code::Other.row().status,
            "the service refused the command; its documentation explains the error's code",
        ),
    };
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST);
    let problem = Problem::new(status, &fault.message);
    problem.code(fault.word()).hint(hint)
}

/// Streams a coverage command's results as JSON lines as they arrive, so memory use stays bounded.
fn stream(
    node: Arc<Shared>,
    target: GuestCommand,
    words: CommandArgs,
) -> Result<Response, Problem> {
    let command_table = node.runtime().registry.command_table();
    let spec = command_table.spec(target);
    if !spec.is_some_and(|spec| spec.covers() && spec.takes(words.len())) {
        return Err(Problem::bad_request(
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
            Ok(part) => StreamLine::Items {
                node: part.node.into(),
                partition: part.range.number(),
                items: items(&part.items, part.count),
                version: part.version,
            },
            Err(failure) => StreamLine::Failed {
                error: CommandError {
                    code: failure.code().to_owned(),
                    message: failure.to_string(),
                },
            },
        };
        serde_json::to_string(&line).map(|line| line + "\n")
    });
    let kind = [(header::CONTENT_TYPE, "application/jsonl")];
    Ok((kind, Body::from_stream(lines)).into_response())
}

/// Converts `count` encoded RESP3 values to a JSON array.
fn items(values: &[u8], count: usize) -> serde_json::Value {
    let mut array = Vec::new();
    vnode_protocol::resp::write::array(&mut array, count);
    array.extend_from_slice(values);
    Value::parse(&array, &ReplyLimits::default())
        .map_or(serde_json::Value::Null, |value| value.to_json())
}
