//! API types for listing a service's entities and their tables, and for the jobs that visit them.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

/// Selects a page of entities.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct KeysQuery {
    /// The prefix of their keys, such as `cart:`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The `next` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// The size of the page, from 1 to 1000; 100 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

/// A page of entities, in the order of their hashes. It may be short although more follow.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Keys {
    /// Their keys.
    pub keys: Vec<Value>,
    /// The cursor of the next page; null on the last one.
    pub next: Option<String>,
}

/// The types of a service's entities.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct EntityTypes {
    /// The prefixes of the stored keys, at most 50.
    pub types: Vec<String>,
    /// Whether the search has reached the end. Each request gets further than the last.
    pub complete: bool,
}

/// Selects a page of an entity's table.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct TableQuery {
    /// The key of the entity.
    pub key: String,
    /// The name of the table; the first by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// The `next` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// The size of the page, from 1 to 1000; 100 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

/// The tables of an entity, and a page of one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TablePage {
    /// All its tables.
    pub tables: Vec<TableSize>,
    /// The table that the records are from; null if there is none.
    pub table: Option<String>,
    /// The records, in the order of their primary keys.
    pub records: Vec<TableRecord>,
    /// The cursor of the next page; null on the last one.
    pub next: Option<String>,
}

/// One table of an entity.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TableSize {
    /// Its name.
    pub name: String,
    /// The number of its records.
    pub count: u64,
}

/// One record of a table.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TableRecord {
    /// Its primary key, as text.
    pub key: String,
    /// The record as it is stored.
    pub json: String,
}

/// A job to start.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct JobStart {
    /// The prefix of the entities' keys.
    pub each: String,
    /// A write command whose first argument is its key.
    pub command: String,
    /// The arguments after the key.
    #[serde(default)]
    pub args: Vec<String>,
}

/// The running jobs of a service, and the latest others.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct JobReports {
    /// The jobs, newest first.
    pub jobs: Vec<JobReport>,
}

/// A job, which runs one command on each entity with a prefix.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct JobReport {
    /// Its id.
    pub id: String,
    /// The prefix of the entities' keys.
    pub each: String,
    /// A write command whose first argument is its key.
    pub command: String,
    /// The arguments after the key.
    pub args: Vec<String>,
    /// The user whose rights it has.
    pub user: Option<String>,
    /// When it was started.
    pub started: String,
    /// `running`, `completed`, `cancelled` or `failed`.
    pub state: String,
    /// Why it has failed as a whole.
    pub error: Option<String>,
    /// The share of the ring that it has passed.
    pub percent: u64,
    /// The number of entities whose command has succeeded.
    pub done: u64,
    /// The number of entities whose command has failed.
    pub failed: u64,
    /// The first ten of those.
    pub failures: Vec<JobFailure>,
}

/// An entity on which a job's command has failed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct JobFailure {
    /// Its key.
    pub key: String,
    /// The command's error.
    pub error: String,
}

/// How the serving version reads the stored records of each table, by the table's name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TableFields {
    /// The tables that have a renamed field or a default.
    pub tables: std::collections::BTreeMap<String, Vec<TableField>>,
}

/// A field of a record that is not always stored as the code reads it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TableField {
    /// Its name in the code.
    pub name: String,
    /// Its name in the stored records.
    pub stored_as: String,
    /// The JSON of its value in a record that lacks it, if that is a constant.
    pub default_json: Option<String>,
}

/// The options of a check of records.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default, deny_unknown_fields)]
pub struct RecordCheckQuery {
    /// Read all records even if some do not fit.
    pub force: bool,
    /// Let the records keep the fields that the version lacks, as for a return to an earlier one.
    pub keep_fields: bool,
}

/// How far a new version has come with reading the stored records.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RecordCheck {
    /// Whether this is the last report.
    pub finished: bool,
    /// The share of the entities that are behind it.
    pub percent: u64,
    /// The number of records that it has read.
    pub records: u64,
    /// The number of those that it cannot read, find by their keys, or index.
    pub unfit: u64,
    /// The first of those, each with its entity.
    pub examples: Vec<JobFailure>,
    /// The indexes whose values change, as `table.index`. The host fills them again.
    pub changed_indexes: Vec<String>,
    /// The fields whose defaults are computed, as `table.field`. The host stores those once.
    pub computed_fields: Vec<String>,
    /// The tables whose primary keys change. The host moves their records.
    pub moved_tables: Vec<String>,
    /// Whether the serving version could not move those records back, because of its older SDK.
    pub cannot_move_back: bool,
    /// The section that the deploy must append to the component, if any.
    pub notes: Option<String>,
    /// Why the check has broken off, if it has.
    pub error: Option<String>,
}

/// How far the host has come with the indexes and records after the last change of code.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TableRepair {
    /// Whether it has visited all entities.
    pub finished: bool,
    /// Whether the service's effects are paused, which holds up its shared indexes.
    pub paused: bool,
    /// The share of the entities that are behind it.
    pub percent: u64,
    /// The number of entities that are in order.
    pub done: u64,
    /// The number of entities with a record or an index that it could not repair.
    pub failed: u64,
    /// The first of those.
    pub failures: Vec<JobFailure>,
}
