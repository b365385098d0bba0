//! Makes the HTTP request of a task.

use std::time::Duration;

use ureq::Agent;
use ureq::http::Request;
use ureq::tls::TlsConfig;
use vnode_replica::tasks::HttpRequest;

use crate::blocking::run_blocking;

/// The time for a request and its whole response.
const TIMEOUT: Duration = Duration::from_secs(10);
const BODY_BYTES_MAX: u64 = 1024 * 1024;

pub(super) struct Response {
    pub(super) status: u16,
    pub(super) body: Vec<u8>,
}

/// Whether a status asks for another attempt.
pub(super) fn is_transient(status: u16) -> bool {
    matches!(status, 408 | 429 | 500..)
}

pub(super) async fn send(
    request: HttpRequest,
    idempotency_key: String,
) -> Result<Response, String> {
    let sent = run_blocking(move || exchange(request, &idempotency_key)).await;
    let response = sent.map_err(|error| error.to_string())?;
    response.map_err(|error| format!("the request failed: {error}"))
}

/// Blocks.
fn exchange(request: HttpRequest, idempotency_key: &str) -> Result<Response, ureq::Error> {
    // A redirect or a proxy would take the request to an endpoint that nobody has allowed.
    let ring = rustls::crypto::ring::default_provider().into();
    let tls = TlsConfig::builder().unversioned_rustls_crypto_provider(ring);
    let config = Agent::config_builder()
        .tls_config(tls.build())
        .max_redirects(0)
        .proxy(None)
        .http_status_as_error(false)
        .timeout_global(Some(TIMEOUT))
        .user_agent(concat!("vnode-host/", env!("CARGO_PKG_VERSION")));
    let agent = Agent::new_with_config(config.build());
    let mut head = Request::builder()
        .method(request.method.as_str())
        .uri(request.url)
        .header("Idempotency-Key", format!("\"{idempotency_key}\""));
    for (name, value) in request.headers {
        head = head.header(name, value);
    }
    let takes_body = matches!(request.method.as_str(), "POST" | "PUT" | "PATCH");
    let mut response = match takes_body {
        true => agent.run(head.body(request.body)?)?,
        false => agent.run(head.body(())?)?,
    };
    let body = response.body_mut().with_config().limit(BODY_BYTES_MAX);
    Ok(Response {
        body: body.read_to_vec()?,
        status: response.status().as_u16(),
    })
}
