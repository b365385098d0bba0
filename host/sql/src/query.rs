//! Runs a user's queries, which can change neither the copy nor any other file.

use rusqlite::Connection;
use rusqlite::config::DbConfig;
use rusqlite::limits::Limit;
use serde_json::Value as Json;

use crate::schema::unused;
use crate::{Error, values};

const TABLES: &str = r#"SELECT name AS "table" FROM _vnode_tables ORDER BY name"#;
const SCHEMA: &str = r#"
    SELECT t.name AS "table", group_concat(c.name, ', ' ORDER BY c.cid) AS columns
    FROM _vnode_tables t, pragma_table_info(t.name) c GROUP BY t.name"#;

/// A read-only copy.
pub struct Reader(Connection);

impl Reader {
    pub(crate) fn new(connection: Connection) -> Result<Reader, Error> {
        connection.set_limit(Limit::SQLITE_LIMIT_ATTACHED, 0)?;
        // Otherwise a misspelled name in double quotes is taken for a string.
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
        connection.execute_batch("PRAGMA query_only = ON")?;
        Ok(Reader(connection))
    }

    /// Returns a function that stops the running query from another thread.
    pub fn interrupter(&self) -> impl Fn() + Clone + Send + use<> {
        let handle = std::sync::Arc::new(self.0.get_interrupt_handle());
        move || handle.interrupt()
    }

    /// Runs one statement, `.tables` or `.schema`, and passes each row to `take` with the names of
    /// the columns. Those are distinct, and are also returned.
    pub fn query<E: From<Error>>(
        &self,
        sql: &str,
        mut take: impl FnMut(&[String], Vec<Json>) -> Result<(), E>,
    ) -> Result<Vec<String>, E> {
        let sql = match sql.trim().trim_end_matches(';') {
            ".tables" => TABLES,
            ".schema" => SCHEMA,
            _ => sql,
        };
        let mut statement = match self.0.prepare(sql) {
            Err(rusqlite::Error::Empty) => return Ok(Vec::new()),
            prepared => prepared.map_err(refused)?,
        };
        if !statement.readonly() || statement.column_count() == 0 {
            return Err(Error::ReadOnly.into());
        }
        let mut columns = Vec::<String>::new();
        for name in statement.column_names() {
            columns.push(unused(name, columns.iter().map(String::as_str)));
        }
        let mut rows = statement.query(()).map_err(refused)?;
        while let Some(row) = rows.next().map_err(refused)? {
            let cells = (0..columns.len()).map(|at| row.get_ref(at).map(values::json));
            take(&columns, cells.collect::<Result<_, _>>().map_err(refused)?)?;
        }
        Ok(columns)
    }
}

fn refused(error: rusqlite::Error) -> Error {
    let why = match error {
        rusqlite::Error::SqlInputError { msg, .. } => msg,
        other => other.to_string(),
    };
    Error::Query { why }
}

/// The length of the first whole statement in a prompt's input. It ends with a semicolon outside
/// quotes and comments, or with its line if it starts with a dot.
pub fn statement_end(input: &str) -> Option<usize> {
    const ENCLOSED: [(&str, &str); 6] = [
        ("'", "'"),
        ("\"", "\""),
        ("`", "`"),
        ("[", "]"),
        ("--", "\n"),
        ("/*", "*/"),
    ];
    let mut rest = input.trim_start();
    let end = if rest.starts_with('.') { '\n' } else { ';' };
    while !rest.starts_with(end) {
        let opened =
            |(open, close): &(&str, &'static str)| Some((rest.strip_prefix(*open)?, *close));
        rest = match ENCLOSED.iter().find_map(opened) {
            Some((inside, close)) => inside.split_once(close)?.1,
            None => rest.strip_prefix(|_: char| true)?,
        };
    }
    Some(input.len() - rest.len() + 1)
}
