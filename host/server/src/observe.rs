//! Gathers guest logs and hot keys from all members, and holds the node's log filter.

pub(crate) mod hot_keys;
pub(crate) mod log_level;
pub(crate) mod logs;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::de::DeserializeOwned;
use vnode_ring::NodeName;
use vnode_runtime::peer::rpc::observe::Observe;
use vnode_runtime::peer::rpc::{self, Rpc, to_bytes};
use vnode_runtime::{Runtime, join_all};

use self::log_level::LogLevel;
use crate::coordinator::Coordinator;

/// Time for a member's answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// The monitoring state that belongs to no other part of a node.
#[derive(Default)]
pub(crate) struct Observer {
    /// Unset in a node that is embedded in another program, which does its own logging.
    pub(crate) log_level: OnceLock<LogLevel>,
    ring_changes: AtomicU64,
}

impl Observer {
    /// How often this node has seen the owners of the ring change.
    pub(crate) fn ring_changes(&self) -> u64 {
        self.ring_changes.load(Ordering::Relaxed)
    }
}

/// Counts the changes of the ring for as long as the node runs.
pub(crate) async fn count_ring_changes(node: Arc<Coordinator>) {
    let mut views = node.runtime.router.views();
    let mut last = Arc::clone(&views.borrow_and_update());
    while views.changed().await.is_ok() {
        let view = Arc::clone(&views.borrow_and_update());
        if view.ring().owners() != last.ring().owners() {
            node.observer.ring_changes.fetch_add(1, Ordering::Relaxed);
        }
        last = view;
    }
}

/// Answers another node, in the form that [`rpc::call_optional`] expects.
pub(crate) fn answer(runtime: &Runtime, question: &Observe) -> Vec<u8> {
    match question {
        Observe::Clock => to_bytes(&Ok::<_, String>(runtime.clock.now_ms())),
        Observe::HotKeys => to_bytes(&Ok::<_, String>(hot_keys::local(runtime))),
        Observe::Logs {
            service,
            after,
            limit,
        } => to_bytes(&Ok::<_, String>(logs::local(
            runtime, service, *after, *limit,
        ))),
    }
}

/// Asks a node. `None` if it is down, slow or of a release that does not know the question.
pub(crate) async fn ask<T: DeserializeOwned>(
    runtime: &Runtime,
    node: &NodeName,
    question: Observe,
) -> Option<T> {
    let view = runtime.view();
    if node == view.me() {
        let answer = rpc::from_bytes::<Result<T, String>>(&answer(runtime, &question));
        return answer.ok()?.ok();
    }
    if !view.is_up(node) {
        return None;
    }
    let question = Rpc::Observe(question);
    let answer = rpc::call_optional_within(runtime, node, &question, ANSWER_WITHIN);
    answer.await.ok()?
}

/// The answers of all members, this node included, and the names of those that gave none.
async fn ask_all<T: DeserializeOwned>(
    runtime: &Runtime,
    question: impl Fn(&NodeName) -> Observe,
) -> (Vec<(String, T)>, Vec<String>) {
    let view = runtime.view();
    let mut nodes: Vec<&NodeName> = view.nodes().iter().collect();
    if !nodes.contains(&view.me()) {
        nodes.push(view.me());
    }
    let asked = nodes.iter().map(|node| ask(runtime, node, question(node)));
    let asked = join_all(asked.collect()).await;
    let (mut answers, mut silent) = (Vec::new(), Vec::new());
    for (node, answer) in nodes.into_iter().zip(asked) {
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
