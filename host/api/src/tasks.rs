//! API types for dead letters and subscriptions.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// A page of the timers, messages and HTTP requests that have failed too often.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct DeadLetters {
    /// The dead letters. Messages with the same sender and receiver are listed in the order in
    /// which they were sent.
    pub dead_letters: Vec<DeadLetter>,
    /// The value to pass as `after` for the next page; null on the last page.
    pub next: Option<String>,
}

/// A timer, message or HTTP request that has failed too often.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct DeadLetter {
    /// The id to use in a retry or a delete.
    pub id: String,
    /// `timer`, `message` or `http`.
    pub kind: String,
    /// A description of the task's action, truncated if long.
    pub action: String,
    /// When the task was created or last retried, in milliseconds since the Unix epoch.
    pub set_at_ms: u64,
    /// The number of attempts.
    pub attempts: u32,
    /// Why the last attempt failed.
    pub error: String,
}

/// The query of a request that lists dead letters.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct DeadLettersQuery {
    /// Continue after the dead letter with this id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

/// A dead letter that was retried or deleted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Settled {
    /// The id of the dead letter.
    pub id: String,
}

/// The query of `GET /v1/subscribe`. Each parameter may be repeated.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct SubscribeQuery {
    /// The channels to subscribe to.
    pub channel: Vec<String>,
    /// A glob pattern of channels, as in `PSUBSCRIBE`.
    pub pattern: Vec<String>,
}
