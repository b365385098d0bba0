//! The routes for deploying and calling services.

use super::NO_SERVICE;
use super::media::{Events, OrLines, Wasm};
use crate::command::{CommandReply, CommandRequest, StreamLine};
use crate::service::{
    DeployQuery, RemoveQuery, Removed, Service, ServiceChange, Services, Vnodes, VnodesQuery,
};
use crate::tasks::SubscribeQuery;

routes! {

tag "services";
{service} as String: "The name of the service";
{command} as String: "The name of the command, in any case";

/// List services
GET "/v1/services" needs Cluster(Read);
fn list_services() -> Services {
    200: "The guests, their commands and call counts",
}

/// Deploy a service under the name that its component declares
POST "/v1/services" needs Cluster(Deploy);
fn deploy_service() query(DeployQuery) body(Wasm) -> Service {
    200: "Every live node serves the service",
    409: "The service name is already in use, or not all members have been upgraded",
    422: "The component or a setting is invalid",
}

/// Get a service
GET "/v1/services/{service}" needs Cluster(Read);
fn show_service(service) -> Service {
    200: "The service",
    404: "The service does not exist or was removed",
}

/// Deploy a service under a given name
///
/// Redeploying a removed service makes its kept rows available again. Repeating a deploy changes
/// nothing.
PUT "/v1/services/{service}" needs Service(Deploy);
fn deploy_service_as(service) query(DeployQuery) body(Wasm) -> Service {
    200: "Every live node serves the service",
    409: "The service name is already in use, or not all members have been upgraded",
    422: "The component or a setting is invalid",
}

/// Remove a service
///
/// Unless `purge` is set, its rows are kept and are still handed off when the ring changes.
DELETE "/v1/services/{service}" needs Service(Deploy);
fn remove_service(service) query(RemoveQuery) -> Removed {
    200: "The service was removed from every live node",
    404: NO_SERVICE,
    409: "A rollout, a restore or an import is under way",
}

/// Change the settings or the configuration of a service
PATCH "/v1/services/{service}" needs Service(Deploy);
fn change_service(service) body(ServiceChange) -> Service {
    200: "Every live node uses the new settings",
    404: NO_SERVICE,
    422: "A setting is invalid, or the guest does not start with it",
}

/// List the vnodes of a node
GET "/v1/vnodes" needs Cluster(Read);
fn list_vnodes() query(VnodesQuery) -> Vnodes {
    200: "The vnodes",
    404: "The node is not a member",
    503: "The requested node did not respond",
}

/// Run a command
POST "/v1/services/{service}/commands/{command}" needs Cluster(Read);
fn run_command(service, command) body(CommandRequest) -> CommandReply {
    header "Idempotency-Key" as String: "Makes retries safe in a strong service: requests with \
        the same key are applied once, and all get the first request's reply",
    200 as OrLines<CommandReply, StreamLine>: "The command's reply, or one JSON object per \
        line if `stream` is set",
    400: "The arguments are wrong, or the guest returned an error",
    404: "The service or the command does not exist",
    413: "The request or the reply exceeds a size limit",
    422: "The Idempotency-Key was used for another request",
    500: "The guest trapped",
    503: "The node is busy, or too few replicas are up",
    504: "The command timed out and may still have run",
    507: "The memory limit is reached",
}

/// Subscribe to channels
///
/// The stream begins with a comment, once the subscription is active. The `data` of each event is a
/// JSON object with `channel` and `message`. A client that stops reading is disconnected.
GET "/v1/subscribe" needs Cluster(Read);
fn subscribe() query(SubscribeQuery) -> Events {
    200: "Server-sent events",
    400: "The request names no channel or pattern, or too many of them",
}

}
