//! The `CLUSTER` replies that tell Redis Cluster clients where to send each key.

use std::fmt::Write;
use std::ops::RangeInclusive;

use super::value::Value;

/// The error message for a `CLUSTER` command when the ring does not use hash slots.
pub const NO_SLOTS: &str = "this node does not emulate Redis Cluster; any node serves any key \
                            (see VNODE.RING). Redis Cluster clients need a cluster that was \
                            created with --hash slots";

/// The assignment of all hash slots to members. Each member is presented as a master without
/// replicas.
#[derive(Clone, Debug)]
pub struct SlotMap {
    /// The cluster's epoch, which increases with each change.
    pub epoch: u64,
    /// The members.
    pub nodes: Vec<SlotNode>,
}

/// One cluster member, as reported to Redis Cluster clients.
#[derive(Clone, Debug)]
pub struct SlotNode {
    /// The node id: 40 hexadecimal digits.
    pub id: String,
    /// The host that clients connect to, without IPv6 brackets.
    pub host: String,
    /// The member's RESP port.
    pub port: u16,
    /// Whether this member is the node that sends the reply.
    pub is_me: bool,
    /// Whether the node that sends the reply sees this member as up.
    pub is_up: bool,
    /// The hash slot ranges that this member serves, in order.
    pub slots: Vec<RangeInclusive<u16>>,
}

impl SlotMap {
    /// The reply to `CLUSTER SLOTS`.
    pub fn slots(&self) -> Value {
        let runs = self
            .nodes
            .iter()
            .flat_map(|node| node.slots.iter().map(move |run| (run, node)));
        let mut runs = Vec::from_iter(runs);
        runs.sort_by_key(|(run, _)| run.start());
        Value::array(runs.into_iter().map(|(run, node)| {
            let master = vec![
                Value::bulk(node.host.as_str()),
                int(node.port),
                Value::bulk(node.id.as_str()),
                Value::map([]),
            ];
            Value::Array(vec![
                int(*run.start()),
                int(*run.end()),
                Value::Array(master),
            ])
        }))
    }

    /// The reply to `CLUSTER SHARDS`.
    pub fn shards(&self) -> Value {
        Value::array(self.nodes.iter().map(|node| {
            let bounds = node.slots.iter().flat_map(|run| [*run.start(), *run.end()]);
            let master = Value::map([
                ("id", Value::bulk(node.id.as_str())),
                ("port", int(node.port)),
                ("ip", Value::bulk(node.host.as_str())),
                ("endpoint", Value::bulk(node.host.as_str())),
                ("role", Value::bulk("master")),
                ("replication-offset", int(0)),
                (
                    "health",
                    Value::bulk(if node.is_up { "online" } else { "fail" }),
                ),
            ]);
            Value::map([
                ("slots", Value::array(bounds.map(int))),
                ("nodes", Value::Array(vec![master])),
            ])
        }))
    }

    /// The reply to `CLUSTER NODES`.
    pub fn nodes(&self) -> Value {
        let mut lines = String::new();
        for node in &self.nodes {
            let SlotNode { id, host, port, .. } = node;
            let (flags, link) = match (node.is_me, node.is_up) {
                (true, _) => ("myself,master", "connected"),
                (false, true) => ("master", "connected"),
                (false, false) => ("master,fail", "disconnected"),
            };
            // Writing to a string cannot fail.
            let _ = write!(
                lines,
                "{id} {host}:{port}@0 {flags} - 0 0 {} {link}",
                self.epoch
            );
            for run in &node.slots {
                let _ = write!(lines, " {}-{}", run.start(), run.end());
            }
            lines.push('\n');
        }
        text(lines)
    }

    /// The reply to `CLUSTER INFO`. `map` is `None` if the ring does not use hash slots.
    pub fn info(map: Option<&SlotMap>) -> Value {
        let Some(SlotMap { epoch, nodes }) = map else {
            return text("cluster_enabled:0\r\n".into());
        };
        let masters = nodes.iter().filter(|node| !node.slots.is_empty()).count();
        text(format!(
            "cluster_enabled:1\r\ncluster_state:ok\r\ncluster_slots_assigned:16384\r\n\
             cluster_slots_ok:16384\r\ncluster_slots_pfail:0\r\ncluster_slots_fail:0\r\n\
             cluster_known_nodes:{}\r\ncluster_size:{masters}\r\n\
             cluster_current_epoch:{epoch}\r\ncluster_my_epoch:{epoch}\r\n",
            nodes.len()
        ))
    }
}

fn int(number: u16) -> Value {
    Value::Int(number.into())
}

fn text(text: String) -> Value {
    let format = *b"txt";
    Value::Verbatim { format, text }
}
