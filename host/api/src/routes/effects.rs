//! The routes for timers, messages, HTTP requests and their dead letters.

use super::{NO_SERVICE, NOT_UPGRADED, RANGE_DOWN};
use crate::effects::{AllEffects, Effects, ScheduleReports};
use crate::tasks::{DeadLetters, DeadLettersQuery, Settled};

routes! {

tag "services";
{service} as String: "Name of the service";
{id} as String: "Id of the dead letter";

/// Count the pending timers, messages and HTTP requests
GET "/v1/effects" needs Cluster(Read);
fn list_effects() -> AllEffects {
    200: "The number of pending timers, messages and HTTP requests of each service",
}

/// Pause the effects of a service
///
/// Its timers, messages and HTTP requests wait, and its commands can still add more. Attempts in
/// progress run to completion.
POST "/v1/services/{service}/effects/pause" needs Service(Deploy);
fn pause_effects(service) -> Effects {
    200: "The effects are paused; no live node starts a new delivery attempt",
    404: NO_SERVICE,
    409: NOT_UPGRADED,
}

/// Resume the effects of a service
POST "/v1/services/{service}/effects/resume" needs Service(Deploy);
fn resume_effects(service) -> Effects {
    200: "The service's effects were resumed; any that are due start running",
    404: NO_SERVICE,
    409: NOT_UPGRADED,
}

/// List the schedules of a service
GET "/v1/services/{service}/schedules" needs Service(Read);
fn list_schedules(service) -> ScheduleReports {
    200: "The schedules, with their next and last occurrences",
    404: NO_SERVICE,
    503: RANGE_DOWN,
}

// A failed HTTP request may contain a secret of the service, so reading it needs `Deploy`.
/// List the dead letters of a service
GET "/v1/services/{service}/dead-letters" needs Service(Deploy);
fn list_dead_letters(service) query(DeadLettersQuery) -> DeadLetters {
    200: "A page of dead letters",
    404: NO_SERVICE,
    503: RANGE_DOWN,
}

/// Retry a dead letter
///
/// Its attempt count is reset. A message is queued after its sender's pending messages.
POST "/v1/services/{service}/dead-letters/{id}/retry" needs Service(Deploy);
fn retry_dead_letter(service, id) -> Settled {
    200: "The task is pending again",
    404: "The service or the dead letter does not exist",
    503: "The range that stores the dead letter is unavailable",
}

/// Delete a dead letter
DELETE "/v1/services/{service}/dead-letters/{id}" needs Service(Deploy);
fn delete_dead_letter(service, id) -> Settled {
    200: "The dead letter was deleted",
    404: "The service or the dead letter does not exist",
    503: "The range that stores the dead letter is unavailable",
}

}
