//! The built-in commands that only the node can execute: `CONFIG SET`, `CONFIG RESETSTAT`,
//! `CLIENT UNBLOCK` and `PUBSUB`.

use std::sync::Arc;

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode_protocol::resp::Protocol;
use vnode_protocol::resp::session::NodeRequest;
use vnode_protocol::resp::value::Value;

use crate::Runtime;
use crate::executor::query_executors;
use crate::keyspace::stats;
use crate::node_info::NodeInfo;
use crate::pubsub::census;
use crate::router::call::Invocation;
use crate::router::options::WithOptions;
use crate::router::reply::Reply;

pub(super) async fn serve(
    runtime: &Arc<Runtime>,
    info: &dyn NodeInfo,
    request: NodeRequest,
) -> Reply {
    let value = match request {
        NodeRequest::Configure(changes) => match configure(runtime, info, changes).await {
            Ok(()) => Value::simple("OK"),
            Err(why) => return Failure::Usage(format!("CONFIG SET failed: {why}")).into(),
        },
        NodeRequest::ResetStats => {
            let counters = info.counters(&runtime.registry.command_table());
            stats::reset(runtime, counters).await;
            runtime.observations.refusals.errors.reset();
            Value::simple("OK")
        }
        NodeRequest::Unblock(id, how) => {
            let found = query_executors(runtime, move |executor| {
                executor.connections().unblock(id, how)
            });
            Value::Int(found.await.contains(&true).into())
        }
        NodeRequest::Census(question, is_sharded) => {
            census::answer(runtime, question, is_sharded).await
        }
    };
    let mut reply = Vec::new();
    value.encode(Protocol::Resp3, &mut reply);
    Reply::Whole(reply)
}

/// Changes the configuration of the service whose settings `CONFIG` shows. Applications do so
/// at each start, so values that are already set do not restart its instances.
async fn configure(
    runtime: &Arc<Runtime>,
    info: &dyn NodeInfo,
    changes: Vec<(String, String)>,
) -> Result<(), String> {
    let service = runtime.registry.command_table().configured();
    let service = service.and_then(|index| runtime.service_at(index));
    let service = service.ok_or("no service has settings")?;
    let view = runtime.view();
    let entry = view.map().services().get(service.name());
    let is_set = |(name, value): &(String, String)| {
        entry.is_some_and(|entry| entry.settings.config.get(name) == Some(value))
    };
    if changes.iter().all(is_set) {
        return Ok(());
    }
    let limits_memory = changes
        .iter()
        .any(|(name, _)| name.starts_with("maxmemory"));
    info.configure(service.name(), changes).await?;
    let evict = runtime
        .registry
        .command_table()
        .find(service.index.into(), "EVICT");
    if let Some(evict) = evict.filter(|_| limits_memory) {
        // A guest cannot write while it reads its settings. If this fails, the next write evicts.
        let words = CommandArgs::copy(["EVICT", ""].map(str::as_bytes));
        Box::pin(Invocation::of(WithOptions::plain(evict, words)).run(runtime)).await;
    }
    Ok(())
}
