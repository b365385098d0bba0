//! The event feed, as server-sent events.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use vnode_api::node::Event;

use super::Node;

/// Events that are buffered for a slow client.
const EVENTS_WAITING: usize = 64;

/// Follow events
///
/// The stream begins with the events that the node still remembers. The `data` of each is an
/// `Event` in JSON.
#[utoipa::path(
    get,
    path = "/v1/events",
    tag = "monitoring",
    params(("Last-Event-ID" = Option<u64>, Header, description = "Resume after this event")),
    responses(
        (
            status = 200,
            description = "Server-sent events",
            body = String,
            content_type = "text/event-stream",
        ),
    ),
)]
pub(super) async fn events(State(node): Node, headers: HeaderMap) -> Response {
    let (lines, received) = mpsc::channel(EVENTS_WAITING);
    let cluster = Arc::clone(&node.cluster);
    let mut last = cluster.feed().last();
    let since = headers
        .get("last-event-id")
        .and_then(|id| id.to_str().ok()?.parse().ok())
        // The numbers begin anew with each start of the node.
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
                () = lines.closed() => return,
            }
        }
    });
    let body = ReceiverStream::new(received).map(Ok::<_, std::convert::Infallible>);
    let kind = [(header::CONTENT_TYPE, "text/event-stream")];
    (kind, Body::from_stream(body)).into_response()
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
