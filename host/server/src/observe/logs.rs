//! Merges the guest logs of all members.
//!
//! Clocks differ between nodes, so a client's position in the merged log is not a timestamp. It is
//! a cursor with the id of the last line received from each node. Any member can continue from that
//! cursor.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use vnode_api::observe::{LogEntry, Logs};
use vnode_ring::NodeName;
use vnode_runtime::Runtime;
use vnode_runtime::peer::rpc::observe::{LogLine, LogLines};

use super::query_all;

vnode_runtime::rpc! {
    /// Requests a service's log lines after the one with this id, or else the newest.
    pub(crate) GetLogs { service: String, after: Option<u64>, limit: u32 } -> LogLines,
    tag [22, 2], within super::ANSWER_WITHIN
}

/// A client's position in the merged log: for each node, the id of the last line received.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Cursor(BTreeMap<String, u64>);

impl Cursor {
    pub(crate) fn parse(text: &str) -> Option<Cursor> {
        let json = URL_SAFE_NO_PAD.decode(text).ok()?;
        serde_json::from_slice(&json).ok().map(Cursor)
    }

    fn encode(&self) -> String {
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(&self.0).unwrap_or_default())
    }
}

/// This node's log lines for a service; empty if the node does not have the service.
pub(crate) fn local(runtime: &Runtime, service: &str, after: Option<u64>, limit: u32) -> LogLines {
    let Some(service) = runtime.registry.service(service) else {
        return LogLines::default();
    };
    let page = service.log.page(after, limit as usize);
    let lines = page.entries.into_iter().map(|entry| LogLine {
        time_ms: entry.time_ms,
        partition: entry.partition,
        level: entry.level.as_str().to_ascii_lowercase(),
        is_trap: entry.is_trap,
        message: entry.message,
    });
    LogLines {
        after: page.after,
        missed: page.missed,
        lines: lines.collect(),
    }
}

/// Returns the first `limit` log lines after the cursor, merged from all nodes. Without a cursor,
/// returns the newest `limit` lines.
pub(crate) async fn of_cluster(
    runtime: &Runtime,
    service: &str,
    cursor: Option<Cursor>,
    limit: u32,
) -> Logs {
    let request = |node: &NodeName| GetLogs {
        service: service.to_owned(),
        after: (cursor.as_ref()).map(|cursor| cursor.0.get(node.as_str()).copied().unwrap_or(0)),
        limit,
    };
    let here = |GetLogs { after, .. }| local(runtime, service, after, limit);
    let (pages, silent) = query_all(runtime, request, here).await;
    merge(&pages, silent, cursor, limit as usize)
}

fn merge(
    pages: &[(String, LogLines)],
    silent: Vec<String>,
    cursor: Option<Cursor>,
    limit: usize,
) -> Logs {
    let mut lines = Vec::new();
    for (node, page) in pages {
        // Sort by each node's highest timestamp so far, so that its lines stay in order even if its
        // clock has stepped back.
        let mut latest_ms = 0;
        for line in &page.lines {
            latest_ms = line.time_ms.max(latest_ms);
            lines.push((latest_ms, node, line));
        }
    }
    lines.sort_by_key(|(latest_ms, ..)| *latest_ms);
    if cursor.is_some() {
        lines.truncate(limit);
    }
    let mut next = cursor.unwrap_or_default();
    next.0.retain(|node, _| silent.contains(node));
    for (node, page) in pages {
        let passed = lines.iter().filter(|(_, from, _)| *from == node).count();
        next.0.insert(node.clone(), page.after + passed as u64);
    }
    let shown = lines.iter().skip(lines.len().saturating_sub(limit));
    Logs {
        entries: shown.map(|(_, node, line)| entry(node, line)).collect(),
        next: next.encode(),
        missed: pages.iter().map(|(_, page)| page.missed).sum(),
        silent,
    }
}

fn entry(node: &str, line: &LogLine) -> LogEntry {
    LogEntry {
        time: vnode_api::time::format(line.time_ms),
        node: node.to_owned(),
        partition: line.partition,
        level: line.level.clone(),
        kind: if line.is_trap { "trap" } else { "log" }.into(),
        message: line.message.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(node: &str, after: u64, times: &[u64]) -> (String, LogLines) {
        let line = |time_ms: &u64| LogLine {
            time_ms: *time_ms,
            message: format!("{node}{time_ms}"),
            ..LogLine::default()
        };
        let lines = times.iter().map(line).collect();
        let missed = 0;
        (
            node.into(),
            LogLines {
                after,
                missed,
                lines,
            },
        )
    }

    fn cursor(ids: &[(&str, u64)]) -> Option<Cursor> {
        let ids = ids.iter().map(|(node, id)| (node.to_string(), *id));
        Some(Cursor(ids.collect()))
    }

    fn messages(logs: &Logs) -> Vec<&str> {
        logs.entries.iter().map(|one| &*one.message).collect()
    }

    #[test]
    fn log_request_without_a_cursor_returns_the_newest_lines_and_a_cursor_at_the_end() {
        let pages = [page("a", 10, &[1, 2]), page("b", 20, &[3, 4])];
        let logs = merge(&pages, Vec::new(), None, 2);
        assert_eq!(messages(&logs), ["b3", "b4"]);
        assert_eq!(Cursor::parse(&logs.next), cursor(&[("a", 12), ("b", 22)]));
    }

    #[test]
    fn log_paging_skips_no_lines_and_keeps_the_cursor_position_of_a_down_node() {
        let pages = [page("a", 10, &[5, 1, 9]), page("b", 20, &[3, 7])];
        let before = cursor(&[("a", 10), ("b", 20), ("down", 30), ("removed", 40)]);
        let logs = merge(&pages, vec!["down".into()], before, 3);
        assert_eq!(messages(&logs), ["b3", "a5", "a1"]);
        let next = cursor(&[("a", 12), ("b", 21), ("down", 30)]);
        assert_eq!(Cursor::parse(&logs.next), next);
    }
}
