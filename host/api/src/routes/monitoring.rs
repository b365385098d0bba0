//! The routes for the dashboard, health checks, metrics and logs.

use super::NO_SERVICE;
use super::media::{Events, Html, Object, Text};
use crate::node::{ReadinessQuery, Stats, StatsQuery, Status};
use crate::observe::{ExplainedLog, HotKeys, LimitQuery, LogLevel, Logs, LogsQuery, SetLogLevel};
use crate::scrub::Scrubs;

#[derive(utoipa::ToSchema)]
#[schema(value_type = Option<u64>)]
struct EventId(());

routes! {

tag "monitoring";
{file} as String: "The name of the file";
{service} as String: "Name of the service";

/// Open the dashboard
GET "/" needs Nothing;
fn dashboard() -> Html {
    200: "The page",
}

/// Get a file of the dashboard
GET "/ui/{file}" needs Nothing;
fn dashboard_file(file) -> Text {
    200: "A script, style sheet or image",
    404: "The file does not exist",
}

/// Check liveness
GET "/healthz" needs Nothing;
fn liveness() -> Text {
    200: "The process answers",
}

/// Check readiness
GET "/readyz" needs Nothing;
fn readiness() query(ReadinessQuery) -> Text {
    200: "The node accepts commands",
    503 as Text: "The node is not ready; lists the failing checks",
}

/// Scrape metrics
///
/// Names begin with `vnode_` or `process_`. The format is OpenMetrics if the `Accept` header asks
/// for it.
GET "/metrics" needs Cluster(Read);
fn metrics() -> Text {
    200: "Metrics in the Prometheus text format",
}

/// Get the health verdict and current problems
GET "/v1/status" needs Cluster(Read);
fn status() -> Status {
    200: "This node's overall health and its current problems",
}

/// Get the node's per-second statistics for the last 15 minutes
GET "/v1/stats" needs Cluster(Read);
fn stats() query(StatsQuery) -> Stats {
    200: "The samples",
}

/// Read the log lines and traps of a service's guest on all nodes
GET "/v1/services/{service}/logs" needs Service(Read);
fn read_logs(service) query(LogsQuery) -> Logs {
    200: "A page of the log",
    404: NO_SERVICE,
}

/// List the most used keys of the cluster
GET "/v1/hot-keys" needs AllServices(Read);
fn hot_keys() query(LimitQuery) -> HotKeys {
    200: "The most frequently accessed keys, with their access rates",
}

/// List the node's latest slow commands
GET "/v1/slowlog" needs Cluster(Admin);
fn slow_log() query(LimitQuery) -> ExplainedLog {
    200: "The slow commands",
}

/// Get the node's log level
GET "/v1/log-level" needs Cluster(Read);
fn log_level() -> LogLevel {
    200: "The filter in effect",
}

/// Change the node's log level until it restarts
PUT "/v1/log-level" needs Cluster(Admin);
fn set_log_level() body(SetLogLevel) -> LogLevel {
    200: "The filter in effect",
    409: "The node cannot set its log filter, because it is still starting or is embedded in \
        another program",
    422: "The filter is invalid; nothing has changed",
}

/// Show the latest scrub of each member
GET "/v1/scrub" needs Cluster(Read);
fn show_scrub() -> Scrubs {
    200: "The progress or result on each member",
}

/// Make every member verify its files, and repair what is damaged
POST "/v1/scrub" needs Cluster(Admin);
fn start_scrub() -> Scrubs {
    200: "The members that answer have begun",
}

// Events can contain the trap messages of any guest, so they need access to all services.
/// Follow events
///
/// The stream begins with the recent events that the node still has in memory. The `data` field of
/// each event is an `Event` in JSON.
GET "/v1/events" needs AllServices(Read);
fn events() -> Events {
    header "Last-Event-ID" as EventId: "Resume after this event",
    200: "Server-sent events",
}

/// Get this OpenAPI document
GET "/v1/openapi.json" needs Cluster(Read);
fn openapi() -> Object {
    200: "An OpenAPI 3.1 document",
}

}
