//! Answers `PUBSUB` from the subscriptions on all nodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use vnode_protocol::resp::glob;
use vnode_protocol::resp::session::Census;
use vnode_protocol::resp::value::Value;

use super::{Topic, shard};
use crate::Runtime;
use crate::peer::rpc;

crate::rpc! {
    /// Requests the node's [subscriptions](here).
    pub CountSubscriptions { question: Question } -> Vec<(Vec<u8>, u64)>,
    tag [250, 4], within rpc::QUICK
}

/// Which subscriptions a node is asked for. The order of the variants is wire format.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    /// The channels that match a pattern; the shard channels if the flag is set.
    Matching(Vec<u8>, bool),
    /// These channels; the shard channels of these names if the flag is set.
    Named(Vec<Vec<u8>>, bool),
    /// All patterns.
    Patterns,
}

/// The names that a question selects on this node, each with its number of subscribers.
pub fn here(runtime: &Runtime, question: &Question) -> Vec<(Vec<u8>, u64)> {
    let subscribers = runtime.pubsub.subscribers.read();
    if let Question::Named(names, is_sharded) = question {
        let count = |name| {
            subscribers
                .get(&Topic::Channel(shard::channel(name, *is_sharded)))
                .map_or(0, BTreeMap::len)
        };
        return names
            .iter()
            .map(|name| (name.clone(), count(name) as u64))
            .collect();
    }
    let selected = subscribers.iter().filter_map(|(topic, queues)| {
        let name = match (question, topic) {
            (Question::Patterns, Topic::Pattern(pattern)) => pattern,
            (Question::Matching(pattern, is_sharded), Topic::Channel(channel)) => {
                let (name, is_shard) = shard::split(channel);
                (is_shard == *is_sharded && glob::matches_exactly(pattern, name)).then_some(name)?
            }
            _ => return None,
        };
        Some((name.to_vec(), queues.len() as u64))
    });
    selected.collect()
}

/// The reply to `PUBSUB`.
pub(crate) async fn answer(runtime: &Runtime, census: Census, is_sharded: bool) -> Value {
    let question = match &census {
        Census::Channels(pattern) => Question::Matching(pattern.clone(), is_sharded),
        Census::Subscribers(names) => {
            let mut names = names.clone();
            names.sort_unstable();
            names.dedup();
            Question::Named(names, is_sharded)
        }
        Census::Patterns => Question::Patterns,
    };
    let mut counts = BTreeMap::from_iter(here(runtime, &question));
    let theirs = rpc::call_all(runtime, &CountSubscriptions { question }).await;
    for (name, count) in theirs.concat() {
        *counts.entry(name).or_default() += count;
    }
    let int = |count: u64| Value::Int(count.cast_signed());
    match census {
        Census::Channels(_) => Value::Array(counts.into_keys().map(Value::Bulk).collect()),
        Census::Patterns => int(counts.len() as u64),
        Census::Subscribers(names) => {
            let pair = |name: Vec<u8>| {
                let count = counts.get(&name).copied().unwrap_or(0);
                [Value::Bulk(name), int(count)]
            };
            Value::Array(names.into_iter().flat_map(pair).collect())
        }
    }
}
