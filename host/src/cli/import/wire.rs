//! Helpers for RESP connections and replies, used for both the source Redis and the target service
//! of an import.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use redis::{Cmd, Connection, ConnectionInfo, RedisError, RedisResult, Value};

pub(super) fn connect(to: ConnectionInfo, timeout: Duration) -> RedisResult<Connection> {
    let tcp = to.tcp_settings().clone().set_nodelay(true);
    let client = redis::Client::open(to.set_tcp_settings(tcp))?;
    let connection = client.get_connection_with_timeout(timeout)?;
    connection.set_read_timeout(Some(timeout))?;
    connection.set_write_timeout(Some(timeout))?;
    Ok(connection)
}

/// Sends commands without waiting for their replies.
pub(super) fn send<'a>(
    connection: &mut Connection,
    commands: impl IntoIterator<Item = &'a Cmd>,
) -> RedisResult<()> {
    let mut bytes = Vec::new();
    for command in commands {
        command.write_packed_command(&mut bytes);
    }
    connection.send_packed_command(&bytes)
}

/// Reads `count` replies. Error replies are returned as values.
///
/// This function does not use the `redis` crate's pipeline. That pipeline keeps reading after a
/// timeout, so it would wait for a full timeout on every command.
pub(super) fn receive(connection: &mut Connection, count: usize) -> RedisResult<Vec<Value>> {
    (0..count).map(|_| connection.recv_response()).collect()
}

/// Whether a read failed with `EINTR`, which happens when the process is resumed after Ctrl-Z. The
/// connection is then unusable, because the `redis` crate discards the next reply.
pub(super) fn is_interrupted(error: &RedisError) -> bool {
    let source = error.source();
    source
        .and_then(|source| source.downcast_ref::<Arc<dyn Error + Send + Sync>>())
        .and_then(|source| source.downcast_ref::<io::Error>())
        .is_some_and(|source| source.kind() == io::ErrorKind::Interrupted)
}

/// The first word of an error reply.
pub(super) fn error_code(reply: &Value) -> Option<&str> {
    match reply {
        Value::ServerError(error) => Some(error.code()),
        _ => None,
    }
}

/// Describes a reply that was not the expected one, without control characters.
pub(super) fn describe(reply: &Value) -> String {
    match reply {
        Value::ServerError(error) => {
            let text = format!("{} {}", error.code(), error.details().unwrap_or_default());
            text.trim_end().replace(char::is_control, " ")
        }
        _ => "an unexpected reply".to_owned(),
    }
}

/// The items of an array of bulk strings.
pub(super) fn strings(reply: Value) -> Option<Vec<Vec<u8>>> {
    let Value::Array(items) = reply else {
        return None;
    };
    let bytes = |item| match item {
        Value::BulkString(bytes) => Some(bytes),
        _ => None,
    };
    items.into_iter().map(bytes).collect()
}

/// Parses a reply to SCAN, HSCAN, SSCAN or ZSCAN into its cursor and its items.
pub(super) fn scan_page(reply: Value) -> Option<(u64, Vec<Vec<u8>>)> {
    let Value::Array(parts) = reply else {
        return None;
    };
    let Ok([Value::BulkString(cursor), items]) = <[Value; 2]>::try_from(parts) else {
        return None;
    };
    Some((str::from_utf8(&cursor).ok()?.parse().ok()?, strings(items)?))
}

/// The fields of a reply to INFO.
#[derive(Clone, Debug, Default)]
pub(super) struct Info(BTreeMap<String, String>);

impl Info {
    pub(super) fn parse(text: &[u8]) -> Self {
        let text = String::from_utf8_lossy(text);
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        Self(
            fields
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
        )
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// The node's name, if the server is a vnode host.
    pub(super) fn node(&self) -> Option<&str> {
        self.get("vnode_host_version").and(self.get("node"))
    }

    /// Returns the value of the field `figure`, such as `keys`, for each database in the keyspace
    /// section of INFO. Omits databases for which the value is zero.
    pub(super) fn per_database(&self, figure: &str) -> BTreeMap<i64, usize> {
        let read = |(name, line): (&String, &String)| {
            let mut figures = line.split(',').filter_map(|part| part.split_once('='));
            let (_, count) = figures.find(|(name, _)| *name == figure)?;
            Some((name.strip_prefix("db")?.parse().ok()?, count.parse().ok()?))
        };
        let all = self.0.iter().filter_map(read);
        all.filter(|(_, count)| *count > 0).collect()
    }
}
