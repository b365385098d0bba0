//! The commands that let a Redis client inspect the cluster: VNODE.REPLICAS, VNODE.PREFLIST,
//! VNODE.RING and VNODE.STATUS. This module also implements PUBLISH.

use std::sync::Arc;

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::service::Service;
use vnode_protocol::resp::Protocol;
use vnode_protocol::resp::builtin::NodeCommand;
use vnode_protocol::resp::value::Value;
use vnode_ring::ReplicaKind;

use crate::Runtime;
use crate::node_info::NodeInfo;
use crate::pubsub::shard;
use crate::replication::replicas;
use crate::router::slots;

/// Answers `VNODE.REPLICAS` with one entry per replica: `[[node, partition, kind, [value ...],
/// version] ...]`.
pub(crate) async fn inspect_replicas(
    runtime: &Runtime,
    words: &CommandArgs,
) -> Result<Vec<u8>, Failure> {
    let service = service_of(runtime, words)?;
    let replicas = replicas::inspect(runtime, service, words.get(1)).await?;
    let replicas = replicas.into_iter().map(|replica| {
        let values = match replica.values {
            Ok(values) => Value::Array(values.into_iter().map(Value::Bulk).collect()),
            Err(failure) => Value::error(failure.code(), failure.to_string()),
        };
        Value::Array(vec![
            Value::bulk(replica.node.as_str()),
            Value::Int(i64::from(replica.partition.number())),
            Value::simple(replica.role.word()),
            values,
            replica.version.map_or(Value::Nil, Value::bulk),
        ])
    });
    let mut out = Vec::new();
    Value::Array(replicas.collect()).encode(Protocol::Resp3, &mut out);
    Ok(out)
}

/// The service named in `key [SERVICE service]`, or the first service if none is named.
pub(super) fn service_of<'a>(
    runtime: &'a Runtime,
    words: &CommandArgs,
) -> Result<&'a Arc<Service>, Failure> {
    let service = match (words.len(), words.get(2).eq_ignore_ascii_case(b"service")) {
        (2, _) => runtime.services().next(),
        (4, true) => std::str::from_utf8(words.get(3))
            .ok()
            .and_then(|name| runtime.registry.service(name)),
        _ => {
            return Err(Failure::Usage(
                "syntax error; only `SERVICE name` may follow the key".into(),
            ));
        }
    };
    service.ok_or_else(|| {
        let name = String::from_utf8_lossy(words.get(3)).into_owned();
        Failure::Usage(format!("there is no service '{name}'"))
    })
}

/// The channel of `PUBLISH` or `SPUBLISH`.
pub(super) fn channel_of(words: &CommandArgs) -> Arc<[u8]> {
    shard::channel(words.get(1), words.get(0).eq_ignore_ascii_case(b"spublish"))
}

/// Runs a node command that can be answered immediately. Returns a RESP3 value, which may be an
/// error.
pub(crate) fn run(
    runtime: &Runtime,
    info: &dyn NodeInfo,
    command: NodeCommand,
    words: &CommandArgs,
) -> Vec<u8> {
    let mut out = Vec::new();
    let value = match command {
        NodeCommand::Preflist => replicas(runtime, words),
        // These commands are handled in `dispatch`.
        NodeCommand::Wished
        | NodeCommand::Replicas
        | NodeCommand::Subscription
        | NodeCommand::Watch => Err(Failure::Usage(
            "this built-in command is not allowed in this context".into(),
        )),
        NodeCommand::Publish => {
            let receivers = runtime.pubsub.publish_one(&channel_of(words), words.get(2));
            Ok(Value::Int(i64::try_from(receivers).unwrap_or(i64::MAX)))
        }
        NodeCommand::Ring => Ok(ring(runtime)),
        NodeCommand::Slots => slots::run(runtime, words),
        NodeCommand::SlowLog => runtime.observations.slow_log.run(words),
        NodeCommand::Status => Ok(info.status()),
    };
    match value {
        Ok(value) => value.encode(Protocol::Resp3, &mut out),
        Err(failure) => failure.write(&mut out),
    }
    out
}

/// `VNODE.PREFLIST`: `[[partition, node, kind] ...]`, in preference order.
fn replicas(runtime: &Runtime, words: &CommandArgs) -> Result<Value, Failure> {
    let service = service_of(runtime, words)?;
    let placement = &service.placement;
    let hash = placement
        .hash
        .hash(placement.service.as_bytes(), words.get(1));
    let view = runtime.view();
    let replicas = replicas::preflist(&view, service, &hash, service.n());
    let replicas = replicas.into_iter().map(|replica| {
        Value::Array(vec![
            Value::Int(i64::from(replica.partition.number())),
            Value::bulk(replica.node.as_str()),
            Value::simple(match replica.kind {
                ReplicaKind::Primary => "primary",
                ReplicaKind::Fallback { .. } => "fallback",
            }),
        ])
    });
    Ok(Value::Array(replicas.collect()))
}

fn ring(runtime: &Runtime) -> Value {
    let view = runtime.view();
    let ring = view.ring();
    let owners = ring.owners().iter().map(|node| Value::bulk(node.as_str()));
    Value::map([
        ("size", Value::Int(i64::from(ring.size().get()))),
        (
            "epoch",
            Value::Int(i64::try_from(ring.epoch()).unwrap_or(i64::MAX)),
        ),
        ("hash", Value::bulk(ring.hash().to_string())),
        ("owners", Value::Array(owners.collect())),
    ])
}
