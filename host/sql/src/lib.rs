//! A copy of a service's rows in SQLite. It runs in the CLI, which brings the rows. See
//! `docs/guides/sql.md`.
//! This crate is internal to the host. Its API may change in any release, except for the items that
//! releases up to 0.1.3 have documented.
//!
//! - [`Database`] is the file, and [`Update`] one transaction that changes its rows.
//! - `schema` names and creates the tables and columns, and `values` converts what goes into them.
//! - [`Reader`] runs queries.

mod database;
mod query;
mod schema;
#[cfg(test)]
mod tests;
mod update;
mod values;

pub use self::database::{Checkpoint, Database};
pub use self::query::{Reader, statement_end};
pub use self::update::{Layout, Update};
pub use self::values::bytes_of;

/// Why the copy cannot be changed or read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file has other contents.
    #[error(
        "the file was not written by `host sql`, and is left as it is\n  next: remove it, or give \
         --out another name"
    )]
    Foreign,
    /// Another process has locked or updated the file.
    #[error("another program is using the file\n  next: stop it, or give --out another name")]
    Overtaken,
    /// A statement would change something.
    #[error("`host sql` only reads\n  next: change data with the service's own commands")]
    ReadOnly,
    /// SQLite refused a query.
    #[error("{why}\n  next: give one SQLite query; `.schema` lists the tables and their columns")]
    Query {
        /// SQLite's message.
        why: String,
    },
    /// SQLite failed to store the copy.
    #[error("SQLite failed: {0}\n  next: check the free space for --out, or else in TMPDIR")]
    Sqlite(String),
    /// The file cannot be created.
    #[error("{0}\n  next: give --out a path that you can write to")]
    File(std::io::Error),
}

impl From<rusqlite::Error> for Error {
    fn from(error: rusqlite::Error) -> Error {
        match error.sqlite_error_code() {
            Some(rusqlite::ErrorCode::NotADatabase) => Error::Foreign,
            Some(rusqlite::ErrorCode::DatabaseBusy) => Error::Overtaken,
            _ => Error::Sqlite(error.to_string()),
        }
    }
}
