//! Guest logs, hot keys, the slow log and the log level.

use std::time::Duration;

use axum::Json;
use axum::extract::{Path, Query, State};
use vnode_api::observe::{
    ExplainedCommand, ExplainedLog, HotKeys, LimitQuery, LogLevel, Logs, LogsQuery, SetLogLevel,
    SlowCommand, StageTimes,
};
use vnode_runtime::observe::slow_log::explained;

use super::Node;
use super::body::JsonBody;
use super::problem::{OrHint, Problem};
use super::services::find;
use crate::observe::logs::Cursor;
use crate::observe::{self, text};
use crate::shared::Shared;

const LIMIT_DEFAULT: u32 = 100;
const LIMIT_MAX: u32 = 1000;
const FILTER_BYTES_MAX: usize = 1024;

pub(super) async fn read_logs(
    State(node): Node,
    Path(service): Path<String>,
    Query(query): Query<LogsQuery>,
) -> Result<Json<Logs>, Problem> {
    let service = find(&node, &service)?;
    let cursor = query.after.as_deref().map(parse_cursor).transpose()?;
    let limit = limit(query.limit);
    let logs = observe::logs::of_cluster(node.runtime(), service.name(), cursor, limit);
    Ok(Json(logs.await))
}

fn parse_cursor(text: &str) -> Result<Cursor, Problem> {
    Cursor::parse(text).ok_or_else(|| {
        Problem::bad_request("the `after` parameter is not a valid log position").hint(
            "set `after` to the `next` value of an earlier response, or omit it to get the \
                newest entries",
        )
    })
}

fn limit(requested: Option<u32>) -> u32 {
    requested.unwrap_or(LIMIT_DEFAULT).min(LIMIT_MAX)
}

pub(super) async fn hot_keys(State(node): Node, Query(query): Query<LimitQuery>) -> Json<HotKeys> {
    Json(observe::hot_keys::of_cluster(node.runtime(), limit(query.limit)).await)
}

pub(super) async fn slow_log(
    State(node): Node,
    Query(query): Query<LimitQuery>,
) -> Json<ExplainedLog> {
    let us = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    let entries = explained(node.runtime(), limit(query.limit) as usize).await;
    let entries = entries.into_iter().map(|(entry, spent)| ExplainedCommand {
        command: SlowCommand {
            id: entry.id,
            time: vnode_api::time::format(entry.time_ms),
            duration_us: us(entry.took),
            arguments: entry.words.iter().map(|word| text(word)).collect(),
            client: entry.address,
        },
        stages: StageTimes {
            procedure_us: us(spent.procedure),
            queue_us: us(spent.stages.queue),
            guest_us: us(spent.stages.guest),
            sync_us: us(spent.stages.sync),
            replication_us: us(spent.stages.replication),
        },
    });
    Json(ExplainedLog {
        entries: entries.collect(),
    })
}

pub(super) async fn log_level(State(node): Node) -> Json<LogLevel> {
    Json(describe(&node))
}

pub(super) async fn set_log_level(
    State(node): Node,
    body: Result<JsonBody<SetLogLevel, FILTER_BYTES_MAX>, Problem>,
) -> Result<Json<LogLevel>, Problem> {
    let JsonBody(wanted) = body.or_hint(r#"send {"level": "debug"}"#)?;
    let control = node.coordinator.observer.log_level.get().ok_or_else(|| {
        let detail = "this node cannot change the log level of its process";
        Problem::conflict(detail).hint(
            "retry if the node has just started; if the node is embedded in another program, \
             configure that program's logging",
        )
    })?;
    control.set(&wanted.level).map_err(|why| {
        Problem::invalid(format!("level: {why}"))
            .hint(format!("the log level is still {}", control.get()))
    })?;
    Ok(Json(describe(&node)))
}

fn describe(node: &Shared) -> LogLevel {
    let control = node.coordinator.observer.log_level.get();
    LogLevel {
        level: control.map_or_else(|| node.config.log.clone(), |control| control.get()),
        configured: node.config.log.clone(),
    }
}
