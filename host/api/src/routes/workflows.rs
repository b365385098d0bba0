//! The routes for workflows.

use super::RANGE_DOWN;
use crate::workflows::{ForceQuery, WorkflowDetails, WorkflowEvent, Workflows, WorkflowsQuery};

routes! {

tag "workflows";
{service} as String: "Name of the service";
{id} as String: "Id of the workflow";

/// List the workflows of a service
GET "/v1/services/{service}/workflows" needs Service(Read);
fn list_workflows(service) query(WorkflowsQuery) -> Workflows {
    200: "The newest workflows",
    404: "The service does not exist, or has no workflows",
    503: RANGE_DOWN,
}

// The steps have the replies of internal commands, so reading them needs `Deploy`.
/// Show a workflow and its steps
GET "/v1/services/{service}/workflows/{id}" needs Service(Deploy);
fn show_workflow(service, id) -> WorkflowDetails {
    200: "The workflow",
    404: "The service or the workflow does not exist",
    503: "The workflow's range is unavailable",
}

/// Send an event to a workflow
///
/// The workflow keeps the event until it asks for it.
POST "/v1/services/{service}/workflows/{id}/signal" needs Service(Deploy);
fn signal_workflow(service, id) body(WorkflowEvent) -> WorkflowDetails {
    200: "The workflow",
    404: "The service or the workflow does not exist",
    409: "The workflow has finished",
    503: "The workflow's range is unavailable",
}

/// Cancel a workflow
///
/// The steps that it waits for fail with `CANCELLED`, so that it can compensate.
POST "/v1/services/{service}/workflows/{id}/cancel" needs Service(Deploy);
fn cancel_workflow(service, id) -> WorkflowDetails {
    200: "The workflow",
    404: "The service or the workflow does not exist",
    409: "The workflow has finished",
    503: "The workflow's range is unavailable",
}

/// Retry a workflow
///
/// A workflow that is stuck or backs off continues now. One that has failed with its last step runs
/// that step again.
POST "/v1/services/{service}/workflows/{id}/retry" needs Service(Deploy);
fn retry_workflow(service, id) -> WorkflowDetails {
    200: "The workflow",
    404: "The service or the workflow does not exist",
    409: "The workflow has finished in another way",
    503: "The workflow's range is unavailable",
}

/// Terminate a workflow
///
/// It ends as cancelled without running its code, so nothing is compensated. A workflow that is
/// neither stuck nor cancelled needs `force`.
POST "/v1/services/{service}/workflows/{id}/terminate" needs Service(Deploy);
fn terminate_workflow(service, id) query(ForceQuery) -> WorkflowDetails {
    200: "The workflow",
    404: "The service or the workflow does not exist",
    409: "The workflow has finished, or needs `force`",
    503: "The workflow's range is unavailable",
}

}
