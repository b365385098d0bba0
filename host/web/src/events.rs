//! Streams one live query as server-sent events, for clients without a WebSocket.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use http::HeaderValue;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName};
use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::clients::SMALL_BYTES;
use crate::live::Answer;
use crate::refusal::Refusal;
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
    let events = futures_util::stream::unfold(Some((client, watch, stop)), async |state| {
        let (client, mut watch, mut stop) = state?;
        let keep_alive = Instant::now() + KEEP_ALIVE;
        let event = loop {
            match watch.poll(&client).await {
                Ok(None) => {}
                Ok(Some(answer)) => break event(answer),
                Err(refusal) => {
                    let error = refusal.show(&client.web, Some(watch.service())).to_json();
                    let last = format!("data: {{\"error\":{error},\"end\":true}}\n\n");
                    return Some((vec![last.into()], None));
                }
            }
            let left_ms = watch
                .expires_ms()
                .saturating_sub(client.web.runtime.clock.now_ms());
            let expires = Instant::now() + KEEP_ALIVE.min(Duration::from_millis(left_ms));
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => return None,
                () = client.wake.notified() => {}
                () = sleep_until(keep_alive.min(expires)) => break vec![":\n\n".into()],
            }
        };
        Some((event, Some((client, watch, stop))))
    });
    events.flat_map(futures_util::stream::iter)
}

/// The parts of an event. A long value is not copied, because many streams may share it.
fn event(answer: Arc<Answer>) -> Vec<Bytes> {
    struct Shared(Arc<Answer>);
    impl AsRef<[u8]> for Shared {
        fn as_ref(&self) -> &[u8] {
            self.0.result.as_deref().unwrap_or_default().as_bytes()
        }
    }
    let (before, after) = ("data: {\"value\":", "}\n\n");
    match &answer.result {
        Ok(value) if value.len() <= SMALL_BYTES => vec![[before, value, after].concat().into()],
        Ok(_) => vec![
            before.into(),
            Bytes::from_owner(Shared(answer)),
            after.into(),
        ],
        Err(error) => vec![format!("data: {{\"error\":{}{after}", error.to_json()).into()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_parameter_is_absent() {
        assert!(arguments("args=").unwrap().is_empty());
    }
}
