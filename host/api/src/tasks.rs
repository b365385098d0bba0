//! Dead letters and subscriptions.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// A page of the timers, messages and HTTP requests that have failed too often.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct DeadLetters {
    /// Those of one sender to one receiver are in the order in which they were sent.
    pub dead_letters: Vec<DeadLetter>,
    /// The `after` of the next page; null on the last.
    pub next: Option<String>,
}

/// One of them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct DeadLetter {
    /// Names it in a retry or a delete.
    pub id: String,
    /// `timer`, `message` or `http`.
    pub kind: String,
    /// What it was to do, cut if it is long.
    pub action: String,
    /// When it was made or last retried, in milliseconds since 1970.
    pub set_at_ms: u64,
    /// How often it was tried.
    pub attempts: u32,
    /// Why the last attempt failed.
    pub error: String,
}

/// The query of a listing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct DeadLettersQuery {
    /// Continue after the dead letter with this id.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[param(nullable = false)]
    pub after: Option<String>,
}

/// A dead letter that was retried or deleted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Settled {
    /// Its id.
    pub id: String,
}

/// The query of `GET /v1/subscribe`. Each parameter may be repeated.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct SubscribeQuery {
    /// A channel.
    pub channel: Vec<String>,
    /// A glob pattern of channels, as in `PSUBSCRIBE`.
    pub pattern: Vec<String>,
}
