//! Cross-origin requests, which are refused unless the service names their origin.

use std::collections::BTreeSet;

use http::header::{self, HeaderMap, HeaderValue};
use http::request::Parts;
use http::{Method, StatusCode, Uri};

use crate::Response;
use crate::refusal::Refusal;

const ANY: &str = "*";
/// How long a browser may reuse the answer to a preflight request, in seconds.
const MAX_AGE: HeaderValue = HeaderValue::from_static("600");

/// Normalizes an origin to the form in which browsers send it.
///
/// # Errors
/// Says what a valid origin looks like.
pub fn parse_origin(text: &str) -> Result<String, String> {
    let origin = text.strip_suffix('/').unwrap_or(text).to_ascii_lowercase();
    let uri = origin.parse::<Uri>().ok().filter(|_| text.len() <= 300);
    let parts = uri
        .as_ref()
        .and_then(|uri| uri.scheme_str().zip(uri.authority()));
    match parts {
        _ if text == ANY => Ok(origin),
        Some((scheme, host))
            if origin == format!("{scheme}://{host}") && !origin.contains(['@', '*']) =>
        {
            let default_port = if scheme == "https" { ":443" } else { ":80" };
            Ok(origin
                .strip_suffix(default_port)
                .unwrap_or(&origin)
                .to_owned())
        }
        _ => Err(format!(
            "{text:.80?} is not an origin; write it like https://app.example or \
             http://localhost:5173, or * for all"
        )),
    }
}

/// The headers that let the origin of a request read the response.
#[derive(Default)]
pub(crate) struct Grant {
    /// Whether the response depends on the request's origin.
    varies: bool,
    origin: Option<HeaderValue>,
}

impl Grant {
    pub(crate) fn of(allowed: &BTreeSet<String>, headers: &HeaderMap) -> Grant {
        let origin = headers.get(header::ORIGIN).and_then(|origin| {
            match origin.to_str().is_ok_and(|origin| allowed.contains(origin)) {
                true => Some(origin.clone()),
                false => allowed
                    .contains(ANY)
                    .then_some(HeaderValue::from_static(ANY)),
            }
        });
        let varies = !allowed.is_empty();
        Grant { varies, origin }
    }

    /// Refuses a write from an origin that is not allowed. CORS alone would not stop it, because
    /// browsers submit forms, with cookies, without a preflight request.
    pub(crate) fn check(&self, request: &Parts) -> Result<(), Refusal> {
        match !request.method.is_safe() && self.origin.is_none() && is_foreign(request) {
            true => Err(forbidden()),
            false => Ok(()),
        }
    }

    /// Answers a preflight request for `method`.
    pub(crate) fn preflight(
        &self,
        method: &HeaderValue,
        request: &Parts,
    ) -> Result<Response, Refusal> {
        self.origin.as_ref().ok_or_else(forbidden)?;
        let mut response = Response::default();
        *response.status_mut() = StatusCode::NO_CONTENT;
        let headers = response.headers_mut();
        headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, method.clone());
        headers.insert(header::ACCESS_CONTROL_MAX_AGE, MAX_AGE);
        if let Some(names) = request.headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
            headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
        }
        Ok(response)
    }

    pub(crate) fn add_to(self, headers: &mut HeaderMap) {
        if self.varies {
            headers.append(header::VARY, HeaderValue::from_static("Origin"));
        }
        let Some(origin) = self.origin else {
            return;
        };
        // Only an origin that the operator has named may send cookies.
        if origin != ANY {
            let yes = HeaderValue::from_static("true");
            headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, yes);
        }
        let exposed = HeaderValue::from_static("*");
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    }
}

/// The origin of a cross-origin request.
pub(crate) fn foreign_origin(request: &Parts) -> Option<HeaderValue> {
    let origin = request.headers.get(header::ORIGIN).cloned();
    is_foreign(request).then(|| origin.unwrap_or(HeaderValue::from_static("null")))
}

/// Refuses a WebSocket from an origin that is not allowed. Browsers do not apply CORS to those.
pub(crate) fn check_origin(
    allowed: &BTreeSet<String>,
    origin: &HeaderValue,
) -> Result<(), Refusal> {
    let is_allowed =
        allowed.contains(ANY) || origin.to_str().is_ok_and(|one| allowed.contains(one));
    is_allowed.then_some(()).ok_or_else(forbidden)
}

/// Whether a page of another origin has sent the request. Browsers send `Sec-Fetch-Site` only over
/// HTTPS and to localhost.
fn is_foreign(request: &Parts) -> bool {
    if let Some(site) = request.headers.get("sec-fetch-site") {
        return site != "same-origin" && site != "none";
    }
    let text = |name| Some(request.headers.get(name)?.to_str().unwrap_or_default());
    let host = request.uri.authority().map(|host| host.as_str());
    let host = host.or_else(|| text(header::HOST)).unwrap_or_default();
    let is_own = |origin: &str| {
        origin
            .split_once("://")
            .is_some_and(|(_, own)| own.eq_ignore_ascii_case(host))
    };
    text(header::ORIGIN).is_some_and(|origin| !is_own(origin))
}

/// The method that a request asks about, if it is a preflight request.
pub(crate) fn preflight_method(request: &Parts) -> Option<&HeaderValue> {
    let method = request.headers.get(header::ACCESS_CONTROL_REQUEST_METHOD);
    method.filter(|_| request.method == Method::OPTIONS)
}

fn forbidden() -> Refusal {
    let message = "this origin may not call the service; the operator can allow it with --cors";
    Refusal::new(StatusCode::FORBIDDEN, "FORBIDDEN", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_normalized_or_refused() {
        assert_eq!(
            parse_origin("HTTPS://App.example:443/").unwrap(),
            "https://app.example"
        );
        assert_eq!(
            parse_origin("http://[::1]:5173").unwrap(),
            "http://[::1]:5173"
        );
        for text in [
            "app.example",
            "null",
            "https://a/b",
            "https://u@a",
            "https://*.a",
            "",
        ] {
            assert!(parse_origin(text).is_err(), "{text}");
        }
    }
}
