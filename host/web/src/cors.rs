//! Cross-origin requests, which are refused unless the service names their origin.

use std::collections::BTreeSet;

use http::header::{self, HeaderMap, HeaderValue};
use http::request::Parts;
use http::{Method, StatusCode, Uri};

use crate::Response;
use crate::headers::{set, text};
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
            Ok(without_default_port(scheme, &origin).to_owned())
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

    /// Whether the service names the request's origin, or allows all.
    pub(crate) fn is_given(&self) -> bool {
        self.origin.is_some()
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
        // With cookies, `*` is no wildcard, so the headers must be named.
        let names = headers.keys().filter(|name| *name != header::SET_COOKIE);
        let exposed = names.fold(ANY.to_owned(), |all, name| all + ", " + name.as_str());
        set(headers, header::ACCESS_CONTROL_EXPOSE_HEADERS, &exposed);
        // Only an origin that the operator has named may send cookies.
        if origin != ANY {
            set(headers, header::ACCESS_CONTROL_ALLOW_CREDENTIALS, "true");
        }
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    }
}

/// The origin of a cross-origin request. `original_host` comes from a trusted proxy.
pub(crate) fn foreign_origin(request: &Parts, original_host: Option<&str>) -> Option<HeaderValue> {
    let origin = request.headers.get(header::ORIGIN).cloned();
    is_foreign(request, original_host).then(|| origin.unwrap_or(HeaderValue::from_static("null")))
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
fn is_foreign(request: &Parts, original_host: Option<&str>) -> bool {
    if let Some(site) = request.headers.get("sec-fetch-site") {
        return site != "same-origin" && site != "none";
    }
    let Some(origin) = request.headers.get(header::ORIGIN) else {
        return false;
    };
    let Some((scheme, page)) = origin.to_str().ok().and_then(|one| one.split_once("://")) else {
        return true;
    };
    let host = request.uri.authority().map(|host| host.as_str());
    let hosts = [
        host.or_else(|| text(&request.headers, header::HOST)),
        original_host,
    ];
    let page = without_default_port(scheme, page);
    let is_own = |host| without_default_port(scheme, host).eq_ignore_ascii_case(page);
    !hosts.into_iter().flatten().any(is_own)
}

fn without_default_port<'a>(scheme: &str, address: &'a str) -> &'a str {
    let port = if scheme == "https" { ":443" } else { ":80" };
    address.strip_suffix(port).unwrap_or(address)
}

/// The method that a request asks about, if it is a preflight request.
pub(crate) fn preflight_method(request: &Parts) -> Option<&HeaderValue> {
    let method = request.headers.get(header::ACCESS_CONTROL_REQUEST_METHOD);
    method.filter(|_| request.method == Method::OPTIONS)
}

pub(crate) fn forbidden() -> Refusal {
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
