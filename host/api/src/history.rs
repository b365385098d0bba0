//! API types for the history of a service and its change feed.
//!
//! Keys, values and arguments are strings, or `{"base64": …}` if they are not UTF-8.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

/// The cursor that starts a feed after the latest change.
pub const LATEST: &str = "latest";

/// What a service's history holds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct HistoryStatus {
    /// The name of the service.
    pub service: String,
    /// How long a change is kept; null if the service keeps no history.
    pub retention_ms: Option<u64>,
    /// The size budget. Beyond it, the oldest changes are deleted early.
    pub bytes_max: Option<u64>,
    /// The size of the history, counting each change once however many copies it has.
    pub bytes: u64,
    /// The earliest time to which the whole service can be restored.
    pub since: Option<String>,
}

/// Turns a history on or off, or changes its limits. A missing field keeps its value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct HistoryChange {
    /// How long to keep a change. 0 turns the history off and deletes it.
    pub retention_ms: Option<u64>,
    /// The size budget; 1 GiB at first.
    pub bytes_max: Option<u64>,
}

/// The query of the change feed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct FeedQuery {
    /// The cursor of the previous page, or `latest`. Without it, the feed starts at the oldest
    /// change that is kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// The most changes to return, from 1 to 10 000; 1000 by default. A page exceeds it to
    /// complete a transaction.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
    /// How long to wait for a change if there is none, up to 60 000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
}

/// A page of the change feed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Feed {
    /// The changes. Those of one entity are in the order in which they were committed.
    pub changes: Vec<EntityChange>,
    /// Where the next page starts.
    pub cursor: String,
    /// Whether the next page can be read without waiting.
    pub more: bool,
}

/// What one command did to one entity.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct EntityChange {
    /// Identifies the change within the service's history.
    pub id: String,
    /// The entity's tag; null if neither the rows nor the arguments name it.
    pub tag: Value,
    /// Identifies the transaction, if the change is a part of one across entities.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transaction: Option<String>,
    /// When the change was committed.
    pub time: String,
    /// Who started it: `client`, `transaction`, `coverage`, `timer`, `message`, `response`,
    /// `workflow`, `expiry`, `import`, `restore`, `erase` or `host`.
    pub source: String,
    /// The command; `EXEC` for a transaction, and the source in parentheses if no guest ran.
    pub command: String,
    /// Its arguments. A transaction has a list of words for each of its commands.
    pub args: Vec<Value>,
    /// The guest's reply.
    pub reply: Value,
    /// Whether the arguments, the reply or effects are left out, for example as sensitive.
    pub withheld: bool,
    /// The user of the cluster, or the subject of the signed-in user.
    pub caller: Option<String>,
    /// The version of the guest.
    pub version: Option<String>,
    /// The command's timers, messages, HTTP requests and publications, as text.
    pub effects: Vec<String>,
    /// The rows that changed. An erasure has none: it deletes all rows of its tag.
    pub rows: Vec<ChangedRow>,
}

/// One changed row.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ChangedRow {
    /// Which row it is.
    #[serde(flatten)]
    pub row: RowName,
    /// The value before; null if the row did not exist.
    pub before: Value,
    /// The value after; null if the row was deleted.
    pub after: Value,
    /// When the value after expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// What `before` means, for a key of the redis guest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redis_before: Option<RedisValue>,
    /// What `after` means, for a key of the redis guest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redis_after: Option<RedisValue>,
}

/// The value of a key of the redis guest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RedisValue {
    /// `string`, `hash`, `list`, `set`, `zset` or `stream`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The number of its elements, or of a string's bytes.
    pub length: usize,
    /// A string; an object of fields or of scores; or an array of elements or of stream entries.
    pub value: Value,
    /// Whether `value` has only a part of a large value.
    pub partial: bool,
}

/// Names a row.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RowName {
    /// The stored key.
    pub key: Value,
    /// Missing for a key that clients can name. Otherwise `record` for a table's record, `index`
    /// for a table's other rows, `database` for a key outside database 0, `private` for another
    /// private row, or `timer`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The table of a `record` or an `index` row.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// A readable name, for a row that has a `kind`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
}
