//! Streams guests' published messages to clients, using server-sent events.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use tokio::sync::mpsc;
use vnode_access::{Resource, Role};
use vnode_api::tasks::SubscribeQuery;
use vnode_protocol::resp::value::Value;
use vnode_runtime::Runtime;
use vnode_runtime::pubsub::{Received, Subscription, Topic};

use super::Node;
use super::access::Identity;
use super::events::{COMMENT, KEEP_ALIVE, event_stream};
use super::problem::Problem;
use super::query::ListQuery;

pub(super) async fn subscribe(
    State(node): Node,
    Extension(identity): Extension<Identity>,
    ListQuery(query): ListQuery<SubscribeQuery>,
) -> Result<Response, Problem> {
    let bad = |why: String| Problem::bad_request(why).hint("add ?channel=NAME or ?pattern=GLOB");
    let SubscribeQuery { channel, pattern } = query.map_err(|error| bad(error.to_string()))?;
    let channels = channel
        .iter()
        .map(|name| Topic::Channel(name.as_bytes().into()));
    let patterns = pattern
        .iter()
        .map(|name| Topic::Pattern(name.as_bytes().into()));
    let subscription = Subscription::new(node.runtime());
    for topic in channels.chain(patterns) {
        let resource = match &topic {
            Topic::Channel(channel) => Resource::Channel(channel),
            Topic::Pattern(pattern) => Resource::Pattern(pattern),
        };
        identity.authorize(Role::Read, resource)?;
        subscription.add(&topic).map_err(bad)?;
    }
    if subscription.count() == 0 {
        return Err(bad(
            "the request names no channel or pattern to subscribe to".into(),
        ));
    }
    let (events, stream) = mpsc::channel(1);
    tokio::spawn(forward(Arc::clone(node.runtime()), subscription, events));
    Ok(event_stream(stream))
}

/// Sends events until the client leaves or falls behind, or the node drains.
async fn forward(runtime: Arc<Runtime>, subscription: Subscription, events: mpsc::Sender<String>) {
    let (mut views, mut next) = (runtime.router.views(), ": subscribed\n\n".to_owned());
    while !runtime.router.is_draining() {
        tokio::select! {
            batch = subscription.receive(next.is_empty()) => match batch {
                Some(batch) => next = batch.iter().map(event).collect(),
                None => return,
            },
            room = events.reserve(), if !next.is_empty() => match room {
                Ok(room) => room.send(std::mem::take(&mut next)),
                Err(_) => return,
            },
            () = tokio::time::sleep(KEEP_ALIVE), if next.is_empty() => next = COMMENT.into(),
            () = events.closed() => return,
            _ = views.changed() => {}
        }
    }
}

fn event(received: &Received) -> String {
    let text = |bytes: &[u8]| Value::Bulk(bytes.to_vec()).to_json();
    let (channel, message) = (text(&received.channel), text(&received.message));
    let data = serde_json::json!({ "channel": channel, "message": message });
    format!("data: {data}\n\n")
}
