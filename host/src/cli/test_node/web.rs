//! Sends a test's requests to the node's web listener, so that an SDK needs no HTTP client.

use std::time::Duration;

use anyhow::{Context, ensure};
use ureq::{Agent, http};

use super::protocol::{Base64, Request, Response, header_pairs};

/// A response is read whole, so a stream that never ends must fail the test.
const ANSWER_WITHIN: Duration = Duration::from_secs(60);
const BODY_BYTES_MAX: u64 = 64 << 20;

pub(super) struct Web {
    agent: Agent,
    url: String,
}

impl Web {
    pub(super) fn new(url: String) -> Web {
        let config = Agent::config_builder()
            .proxy(None)
            .max_redirects(0)
            .http_status_as_error(false)
            .allow_non_standard_methods(true)
            // The listener closes idle connections, and a request must not be sent twice.
            .max_idle_connections(0)
            .timeout_global(Some(ANSWER_WITHIN));
        let agent = config.build().into();
        Web { agent, url }
    }

    /// Sends a request. It gets the `token` unless it has its own credentials.
    pub(super) fn send(&self, request: Request, token: Option<String>) -> anyhow::Result<Response> {
        let Request { method, url, .. } = &request;
        let what = || format!("cannot send {method} {url} to the web listener");
        // Also accept absolute URLs of this node, such as those of stored files.
        let target = url.strip_prefix(&self.url).unwrap_or(url);
        ensure!(
            target.starts_with('/'),
            "{}: the path must begin with /",
            what()
        );
        let mut builder = http::Request::builder()
            .method(method.as_str())
            .uri(format!("{}{target}", self.url));
        for (name, value) in &request.headers {
            builder = builder.header(name, value.as_bytes());
        }
        let headers = builder.headers_ref();
        let has_own = headers.is_some_and(|all| all.contains_key(http::header::AUTHORIZATION));
        if let Some(token) = token.filter(|_| !has_own) {
            builder = builder.header(http::header::AUTHORIZATION, format!("Bearer {token}"));
        }
        let message = builder.body(&request.body.0).with_context(what)?;
        let (head, mut body) = self.agent.run(message).with_context(what)?.into_parts();
        let body = body.with_config().limit(BODY_BYTES_MAX).read_to_vec();
        let next =
            "next: read an endless or huge stream with a client of your own, at the node's url";
        Ok(Response {
            status: head.status.as_u16(),
            headers: header_pairs(&head.headers),
            body: Base64(
                body.with_context(|| format!("cannot read the response to {url}\n  {next}"))?,
            ),
        })
    }
}
