//! Makes the HTTP request of a task.

use std::time::{Duration, UNIX_EPOCH};

use ureq::Agent;
use ureq::http::header::{DATE, RETRY_AFTER};
use ureq::http::{HeaderMap, Request};
use ureq::tls::TlsConfig;
use vnode::service::Service;
use vnode_replica::tasks::HttpRequest;

use super::clearance::{self, Unanswered};
use crate::Runtime;
use crate::blocking::run_on_own_thread;
use crate::observe::spans;

/// Timeout for a request and its whole response.
const TIMEOUT: Duration = Duration::from_secs(10);
const BODY_BYTES_MAX: u64 = 1024 * 1024;
/// The longest `Retry-After` delay that is honoured.
const RETRY_AFTER_MAX_MS: u64 = 3_600_000;

pub(super) struct Response {
    pub(super) status: u16,
    pub(super) body: Vec<u8>,
    /// The delay that `Retry-After` requests; 0 if none.
    pub(super) retry_after_ms: u64,
}

impl Response {
    /// Describes the response as the failure of an attempt.
    pub(super) fn failure(&self) -> String {
        format!("the endpoint returned HTTP {}", self.status)
    }
}

/// Whether a request with this response status should be retried. The answer 409 to a repeat may
/// mean that an earlier attempt is still running.
pub(super) fn is_transient(status: u16, is_repeat: bool) -> bool {
    matches!(status, 408 | 429 | 500..) || status == 409 && is_repeat
}

/// Sends a request of `service`, if its operator allows that.
pub(super) async fn send(
    runtime: &Runtime,
    service: &Service,
    request: &HttpRequest,
    idempotency_key: String,
) -> Result<Response, Unanswered> {
    let mut request = clearance::clear(runtime, service, request)?;
    if !request
        .headers
        .iter()
        .any(|(name, _)| name.eq_ignore_ascii_case(spans::HEADER))
    {
        let trace = spans::current().map(|context| (spans::HEADER.into(), context.to_string()));
        request.headers.extend(trace);
    }
    let now_ms = runtime.clock.now_ms();
    let exchange = move || exchange(request, &idempotency_key, now_ms);
    let sent = run_on_own_thread(("http-request", None), exchange).await;
    let response = sent.map_err(|error| Unanswered::Failed(error.to_string()))?;
    response.map_err(|error| Unanswered::Failed(format!("the request failed: {error}")))
}

/// Sends the request and reads the response. Blocks the thread.
fn exchange(
    request: HttpRequest,
    idempotency_key: &str,
    now_ms: u64,
) -> Result<Response, ureq::Error> {
    // Disable redirects and proxies, which could send the request to an endpoint that is not on the
    // allowlist.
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
        retry_after_ms: retry_after_ms(response.headers(), now_ms).unwrap_or(0),
    })
}

/// Parses `Retry-After` into a delay. The header holds either seconds or a date (RFC 9110, 10.2.3).
/// A date is compared with the response's `Date` header, or else with `now_ms`.
fn retry_after_ms(headers: &HeaderMap, now_ms: u64) -> Option<u64> {
    let text = |name| Some(headers.get(name)?.to_str().ok()?.trim());
    let date_ms = |text| {
        let since = httpdate::parse_http_date(text)
            .ok()?
            .duration_since(UNIX_EPOCH);
        u64::try_from(since.ok()?.as_millis()).ok()
    };
    let wait = text(RETRY_AFTER).filter(|wait| !wait.is_empty())?;
    let wait_ms = match wait.bytes().all(|byte| byte.is_ascii_digit()) {
        true => wait.parse().unwrap_or(u64::MAX).saturating_mul(1000),
        false => date_ms(wait)?.saturating_sub(text(DATE).and_then(date_ms).unwrap_or(now_ms)),
    };
    Some(wait_ms.min(RETRY_AFTER_MAX_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_header_is_parsed_as_seconds_or_a_date_and_capped() {
        let date = "Thu, 01 Jan 1970 00:01:00 GMT";
        for (wait, sent, wait_ms) in [
            ("30", None, Some(30_000)),
            ("99999999999999999999999", None, Some(RETRY_AFTER_MAX_MS)),
            (date, None, Some(50_000)),
            (date, Some("Thu, 01 Jan 1970 00:00:58 GMT"), Some(2000)),
            (date, Some("Thu, 01 Jan 1970 00:02:00 GMT"), Some(0)),
            ("-1", None, None),
            ("", None, None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(RETRY_AFTER, wait.parse().unwrap());
            headers.extend(sent.map(|sent| (DATE, sent.parse().unwrap())));
            assert_eq!(retry_after_ms(&headers, 10_000), wait_ms, "{wait}");
        }
    }
}
