//! Gathers guest logs and hot keys from all members, and holds the node's log filter.

pub(crate) mod hot_keys;
pub(crate) mod log_level;
pub(crate) mod logs;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use vnode_cluster::worker::{self, Next};
use vnode_ring::NodeName;
use vnode_runtime::peer::rpc::{self, Call};
use vnode_runtime::{Runtime, join_all};

use self::log_level::LogLevel;

/// Timeout for a member's RPC response.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// The node's monitoring state: the log filter handle and the count of ring changes.
#[derive(Default)]
pub(crate) struct Observer {
    /// The handle that changes the log filter. Unset if the node is embedded in another program,
    /// which does its own logging.
    pub(crate) log_level: OnceLock<LogLevel>,
    ring_changes: AtomicU64,
}

impl Observer {
    /// Number of times that this node has seen partition ownership change.
    pub(crate) fn ring_changes(&self) -> u64 {
        self.ring_changes.load(Ordering::Relaxed)
    }
}

/// Counts the changes of the ring for as long as the node runs.
pub(crate) async fn count_ring_changes(runtime: Arc<Runtime>, observer: Arc<Observer>) {
    let mut last = runtime.view();
    worker::run(runtime.router.views(), async move || {
        let before = std::mem::replace(&mut last, runtime.view());
        if before.ring().owners() != last.ring().owners() {
            observer.ring_changes.fetch_add(1, Ordering::Relaxed);
        }
        Ok(Next::OnChange)
    })
    .await;
}

/// Sends a monitoring RPC to all members, and answers it for this node with `local`. Returns the
/// replies, and the members that did not reply.
async fn query_all<C: Call>(
    runtime: &Runtime,
    request: impl Fn(&NodeName) -> C,
    local: impl Fn(C) -> C::Reply,
) -> (Vec<(String, C::Reply)>, Vec<String>) {
    let view = runtime.view();
    let mut nodes: Vec<&NodeName> = view.nodes().iter().collect();
    if !nodes.contains(&view.me()) {
        nodes.push(view.me());
    }
    let (view, request, local) = (&view, &request, &local);
    let calls = nodes.iter().map(|&node| async move {
        match node == view.me() {
            true => Some(local(request(node))),
            false if view.is_up(node) => rpc::call(runtime, node, &request(node)).await.ok(),
            false => None,
        }
    });
    let responses = join_all(calls.collect()).await;
    let (mut answers, mut silent) = (Vec::new(), Vec::new());
    for (node, answer) in nodes.into_iter().zip(responses) {
        match answer {
            Some(answer) => answers.push((node.to_string(), answer)),
            None => silent.push(node.to_string()),
        }
    }
    (answers, silent)
}

/// A key or argument as text, with `\xNN` for the bytes that are not UTF-8.
pub(crate) fn text(bytes: &[u8]) -> String {
    let chunks = bytes.utf8_chunks();
    let chunks = chunks.map(|chunk| format!("{}{}", chunk.valid(), chunk.invalid().escape_ascii()));
    chunks.collect()
}
