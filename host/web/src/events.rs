//! Streams one live query as server-sent events, for clients without a WebSocket.

use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use http::HeaderValue;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName};
use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::refusal::{Refusal, Shown};
use crate::watch::{Client, Watch};
use crate::{Response, exchange};

/// A comment is sent after this much silence, because proxies close streams that are idle.
const KEEP_ALIVE: Duration = Duration::from_secs(45);

/// Decodes the query string `args=[…]`.
pub(crate) fn arguments(query: &str) -> Result<Vec<Vec<u8>>, Refusal> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Query {
        args: Option<String>,
    }
    let invalid = || Refusal::invalid(r#"the query must be like args=["text",1], percent-encoded"#);
    let Query { args } = serde_html_form::from_str(query).map_err(|_| invalid())?;
    let args = serde_json::from_str::<Vec<_>>(args.as_deref().unwrap_or("[]"));
    exchange::decode_arguments(&args.map_err(|_| invalid())?)
}

/// The status and headers of an event stream.
pub(crate) fn response() -> Response {
    let mut response = Response::default();
    response.headers_mut().extend([
        (CONTENT_TYPE, HeaderValue::from_static("text/event-stream")),
        (CACHE_CONTROL, HeaderValue::from_static("no-store")),
        (
            HeaderName::from_static("x-accel-buffering"),
            HeaderValue::from_static("no"),
        ),
    ]);
    response
}

/// The body of a stream. It is polled only when the client has read the last event.
pub(crate) fn stream(
    client: Client,
    watch: Watch<()>,
    stop: watch::Receiver<bool>,
) -> impl Stream<Item = Bytes> {
    futures_util::stream::unfold(Some((client, watch, stop)), async |state| {
        let (client, mut watch, mut stop) = state?;
        let event = loop {
            match watch.poll(&client).await {
                Ok(None) => {}
                Ok(Some(answer)) => break event(&answer.result),
                Err(refusal) => {
                    let error = refusal.show(&client.web, Some(watch.service())).to_json();
                    let last = format!("data: {{\"error\":{error},\"end\":true}}\n\n");
                    return Some((last.into(), None));
                }
            }
            let left_ms = watch
                .expires_ms()
                .saturating_sub(client.web.runtime.clock.now_ms());
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => return None,
                () = client.wake.notified() => {}
                () = sleep(KEEP_ALIVE.min(Duration::from_millis(left_ms))) => break ":\n\n".into(),
            }
        };
        Some((event.into(), Some((client, watch, stop))))
    })
}

fn event(result: &Result<String, Shown>) -> String {
    match result {
        Ok(value) => format!("data: {{\"value\":{value}}}\n\n"),
        Err(error) => format!("data: {{\"error\":{}}}\n\n", error.to_json()),
    }
}
