//! Protects the HTTP API from cross-site requests and DNS rebinding.
//!
//! A cross-site request is recognized by an `Origin` header that differs from its `Host` header.
//!
//! In a DNS rebinding attack, `Host` contains the attacker's domain name. A node therefore accepts
//! as `Host` only IP addresses, `localhost`, its own names and the names in `http_allow`. Health
//! checks and metrics accept any `Host`, because probes and scrapers use names that the node cannot
//! know.

use std::net::IpAddr;

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{StatusCode, header};
use vnode_config::AllowList;

use super::problem::Problem;
use super::transport::OverTls;
use crate::shared::Shared;

const UNDER_ANY_HOST: [&str; 3] = ["/healthz", "/readyz", "/metrics"];

/// Refuses requests that a page from another site may have sent.
pub(super) fn same_site<B>(node: &Shared, request: &Request<B>) -> Result<(), Problem> {
    let is_own = |name: &str| {
        let own = [
            node.name.as_str().rsplit('@').next(),
            node.config.advertise.as_deref(),
            node.config.http_name(),
        ];
        let mut own = own.into_iter().flatten().map(host_of);
        own.any(|own| own.eq_ignore_ascii_case(name))
            || node
                .client_tls()
                .is_some_and(|tls| tls.certificate.is_for(name))
    };
    check(request, &node.config.http_allow, is_own).map_err(|detail| {
        Problem::new(StatusCode::FORBIDDEN, detail).hint(
            "use the node's address, localhost or its --advertise name, or list the host or \
             origin in --http-allow",
        )
    })
}

/// Returns the `HOST` part of `HOST:PORT`.
fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

/// Checks that the request's `Host` names this node, and that its `Origin` is not another site.
fn check<B>(
    request: &Request<B>,
    allowed: &AllowList,
    is_own: impl Fn(&str) -> bool,
) -> Result<(), &'static str> {
    let headers = request.headers();
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    // Allow a request without a Host header. Only HTTP/1.0 omits it, and no browser uses HTTP/1.0.
    let Some(host) = text(header::HOST) else {
        return Ok(());
    };
    if !UNDER_ANY_HOST.contains(&request.uri().path()) {
        let Ok(authority) = host.parse::<Authority>() else {
            return Err("the Host header is malformed");
        };
        let name = authority.host().trim_matches(['[', ']']);
        let is_known = name.parse::<IpAddr>().is_ok()
            || name.eq_ignore_ascii_case("localhost")
            || (!name.is_empty() && (allowed.has_host(name) || is_own(name)));
        if !is_known {
            return Err("the Host header does not name this node");
        }
    }
    let Some(origin) = text(header::ORIGIN) else {
        return Ok(());
    };
    // Accept an https origin on a plaintext listener, because a proxy may terminate TLS. Treat an
    // http origin on a TLS listener as another site.
    let is_plaintext = request.extensions().get::<OverTls>().is_none();
    let is_same = origin.strip_prefix("https://") == Some(host)
        || (is_plaintext && origin.strip_prefix("http://") == Some(host));
    if is_same || allowed.has_origin(origin) {
        Ok(())
    } else {
        Err("the request's Origin header names another site")
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    fn request(path: &str, host: Option<&str>, origin: Option<&str>) -> Request {
        let mut request = Request::builder().uri(path);
        for (name, value) in [(header::HOST, host), (header::ORIGIN, origin)] {
            if let Some(value) = value {
                request = request.header(name, value);
            }
        }
        request.body(Body::empty()).unwrap()
    }

    fn passes(request: &Request) -> bool {
        let allowed = AllowList::parse(&["*.svc,https://ops.example".to_owned()]).unwrap();
        check(request, &allowed, |name| name == "node1.example").is_ok()
    }

    #[test]
    fn request_is_refused_if_its_host_or_origin_header_is_not_allowed() {
        let cases = [
            (Some("127.0.0.1:7380"), None, true),
            (Some("localhost:7380"), Some("http://localhost:7380"), true),
            (Some("localhost:7380"), Some("https://localhost:7380"), true),
            (Some("[::1]:7380"), None, true),
            (None, None, true),
            (Some("node1.example:7380"), None, true),
            (Some("vnode.default.svc:7380"), None, true),
            (Some("ops.example"), Some("https://ops.example"), true),
            (Some("127.0.0.1:7380"), Some("https://ops.example"), true),
            (Some("127.0.0.1:7380"), Some("http://ops.example"), false),
            (Some("127.0.0.1:7380"), Some("http://other.svc"), false),
            (Some("evil.example:7380"), None, false),
            (Some(":7380"), None, false),
            (Some("127.0.0.1:7380"), Some("http://evil.example"), false),
            (Some("127.0.0.1:7380"), Some("null"), false),
            (Some("127.0.0.1:7380"), Some("http://127.0.0.1:9999"), false),
        ];
        for (host, origin, expected) in cases {
            let request = request("/v1/status", host, origin);
            assert_eq!(passes(&request), expected, "{host:?} {origin:?}");
        }
    }

    #[test]
    fn health_checks_and_metrics_are_served_with_any_host_header() {
        for path in ["/healthz", "/readyz?verbose", "/metrics"] {
            assert!(
                passes(&request(path, Some("other.example"), None)),
                "{path}"
            );
        }
        assert!(!passes(&request("/metrics/x", Some("other.example"), None)));
    }

    #[test]
    fn request_over_tls_is_refused_if_its_origin_header_has_the_http_scheme() {
        let mut request = request("/", Some("localhost"), Some("http://localhost"));
        request.extensions_mut().insert(OverTls);
        assert!(!passes(&request));
    }
}
