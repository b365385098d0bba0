//! The event feed, as server-sent events.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, header};
use axum::response::{IntoResponse, Response};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use vnode_api::node::Event;

use super::Node;

/// Number of events that are buffered for a slow client.
const EVENTS_WAITING: usize = 64;
/// Idle time after which an SSE comment is sent, so that proxies keep the stream open.
pub(super) const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// The empty SSE comment used as a keep-alive.
pub(super) const COMMENT: &str = ":\n\n";

/// A response that streams server-sent events, which proxies must neither cache nor buffer.
pub(super) fn event_stream(frames: mpsc::Receiver<String>) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-cache"),
        (HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    let body = Body::from_stream(ReceiverStream::new(frames).map(Ok::<_, Infallible>));
    (headers, body).into_response()
}

pub(super) async fn events(State(node): Node, headers: HeaderMap) -> Response {
    let (lines, received) = mpsc::channel(EVENTS_WAITING);
    let cluster = Arc::clone(&node.cluster);
    let mut last = cluster.feed().last();
    let since = headers
        .get("last-event-id")
        .and_then(|id| id.to_str().ok()?.parse().ok())
        // Event ids start over when the node restarts, so ignore a `Last-Event-ID` that is higher
        // than the latest id.
        .filter(|id| *id <= *last.borrow())
        .unwrap_or(0);
    tokio::spawn(async move {
        let mut shown: u64 = since;
        loop {
            for event in cluster.feed().since(shown) {
                shown = event.id;
                if lines.send(frame(&event)).await.is_err() {
                    return;
                }
            }
            tokio::select! {
                changed = last.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(KEEP_ALIVE) => drop(lines.send(COMMENT.into()).await),
                () = lines.closed() => return,
            }
        }
    });
    event_stream(received)
}

fn frame(event: &vnode_cluster::events::Event) -> String {
    let data = serde_json::to_string(&Event {
        id: event.id,
        at: event.at.clone(),
        kind: event.kind.into(),
        text: event.text.clone(),
        node: event.node.clone(),
        epoch: event.epoch,
    });
    let data = data.unwrap_or_default();
    format!("id: {}\nevent: {}\ndata: {data}\n\n", event.id, event.kind)
}
