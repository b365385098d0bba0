//! A request, and how a redirect changes it. This module does no I/O.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use http::header::{ACCEPT, CONTENT_LENGTH, USER_AGENT};
use http::{HeaderName, HeaderValue};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use url::{Position, Url};
use vnode_protocol::app::request_options::SECRET_HEADER;

use crate::{Body, Error, Headers, Policy, authorize};

/// The headers that would change where or how a request is sent.
const DROPPED_HEADERS: [&str; 7] = [
    "connection",
    "expect",
    "host",
    "keep-alive",
    "proxy-connection",
    "transfer-encoding",
    "upgrade",
];
const CREDENTIALS: [&str; 3] = ["authorization", "cookie", "proxy-authorization"];
const AGENT: &str = concat!("vnode-host/", env!("CARGO_PKG_VERSION"));

pub(crate) type HttpBody = UnsyncBoxBody<Bytes, Error>;

/// A request whose secrets are not filled in yet.
pub struct Request {
    /// The HTTP method.
    pub method: String,
    /// The URL.
    pub url: String,
    /// The headers.
    pub headers: Headers,
    /// The body.
    pub payload: Payload,
}

/// The body of a request.
pub enum Payload {
    /// Bytes that a redirect can send again.
    Whole(Bytes),
    /// A stream; `None` once it has been sent.
    Streamed(Option<Body>),
}

impl Request {
    /// A `GET` request without headers.
    pub fn get(url: &str) -> Request {
        Request {
            method: "GET".into(),
            url: url.into(),
            headers: Vec::new(),
            payload: Payload::Whole(Bytes::new()),
        }
    }

    /// Adds a header, unless the request has one of this name.
    pub fn set_default(&mut self, name: &str, value: String) {
        if !self
            .headers
            .iter()
            .any(|(one, _)| one.eq_ignore_ascii_case(name))
        {
            self.headers.push((name.into(), value));
        }
    }

    /// The message for the present hop, if `policy` allows it.
    pub(crate) fn message(
        &mut self,
        policy: &dyn Policy,
    ) -> Result<http::Request<HttpBody>, Error> {
        let authorized = authorize(policy, &self.url, &self.headers)?;
        let body = match &mut self.payload {
            Payload::Whole(bytes) => Full::new(bytes.clone())
                .map_err(|never| match never {})
                .boxed_unsync(),
            Payload::Streamed(body) => {
                let body = body
                    .take()
                    .ok_or(Error::Redirect("a streamed body cannot be sent again"))?;
                let body = within_declared_length(body, &authorized)?;
                StreamBody::new(body.map_ok(Frame::data)).boxed_unsync()
            }
        };
        let message = http::Request::builder()
            .method(&*self.method)
            .uri(&self.url)
            .body(body);
        let mut message =
            message.map_err(|why| Error::Invalid(format!("the request is malformed: {why}")))?;
        let headers = message.headers_mut();
        headers
            .try_reserve(authorized.len() + 3)
            .map_err(|_| Error::TooBig("the request has too many headers".into()))?;
        for (name, value) in authorized {
            // As bytes, because the conversion from text refuses what is not ASCII.
            let parsed = HeaderName::try_from(&name)
                .ok()
                .zip(HeaderValue::try_from(value.into_bytes()).ok());
            let (name, value) = parsed
                .ok_or_else(|| Error::Invalid(format!("the header {name:.64} is malformed")))?;
            if !DROPPED_HEADERS.contains(&name.as_str()) {
                headers.append(name, value);
            }
        }
        if let Payload::Whole(bytes) = &self.payload {
            headers.remove(CONTENT_LENGTH);
            // hyper omits a length of 0, without which some servers refuse these methods.
            if matches!(&*self.method, "POST" | "PUT" | "PATCH") {
                headers.insert(CONTENT_LENGTH, bytes.len().into());
            }
        }
        for (name, value) in [(USER_AGENT, AGENT), (ACCEPT, "*/*")] {
            headers
                .entry(name)
                .or_insert(HeaderValue::from_static(value));
        }
        Ok(message)
    }

    /// Moves on to the next hop, by the rules of the Fetch standard.
    pub(crate) fn redirect(&mut self, status: u16, location: &str) -> Result<(), Error> {
        let invalid = |_| Error::Redirect("its Location header is not a valid URL");
        let from = Url::parse(&self.url).map_err(invalid)?;
        let mut to = from.join(location).map_err(invalid)?;
        to.set_fragment(None);
        let becomes_get = match status {
            301 | 302 => self.method == "POST",
            303 => self.method != "HEAD",
            _ => false,
        };
        if becomes_get {
            (self.method, self.payload) = ("GET".into(), Payload::Whole(Bytes::new()));
        }
        // Compare the schemes too, because a `blob:` URL has the origin of the URL inside it.
        let is_foreign = to.origin() != from.origin() || to.scheme() != from.scheme();
        self.headers.retain(|(name, _)| {
            let name = name.to_ascii_lowercase();
            let is_credential = name.starts_with(SECRET_HEADER) || CREDENTIALS.contains(&&*name);
            !(is_foreign && is_credential || becomes_get && name.starts_with("content-"))
        });
        self.url = if is_foreign {
            to.into()
        } else {
            // Keep the origin as it was written. The allowlist compares text, and `Url` would drop
            // a default port and convert the host to lower case.
            let end = self.url.match_indices(['/', '?']).nth(2);
            let origin = end.and_then(|(at, _)| self.url.get(..at));
            [origin.unwrap_or(&self.url), &to[Position::BeforePath..]].concat()
        };
        Ok(())
    }
}

/// Checks a stream against its `Content-Length`. hyper would silently cut a chunk that exceeds it,
/// and send a malformed length together with `Transfer-Encoding`.
fn within_declared_length(body: Body, headers: &[(String, String)]) -> Result<Body, Error> {
    let mut lengths = headers
        .iter()
        .filter(|(name, _)| name.eq_ignore_ascii_case("content-length"))
        .map(|(_, text)| text.parse::<u64>().ok().filter(|_| !text.starts_with('+')));
    let mut room = match (lengths.next(), lengths.next()) {
        (None, _) => return Ok(body),
        (Some(Some(length)), None) => length,
        _ => {
            return Err(Error::Invalid(
                "Content-Length must be one whole number".into(),
            ));
        }
    };
    let count = move |chunk: Result<Bytes, Error>| -> Result<Bytes, Error> {
        let chunk = chunk?;
        let too_long = || Error::Invalid("the body is longer than its Content-Length".into());
        room = room.checked_sub(chunk.len() as u64).ok_or_else(too_long)?;
        Ok(chunk)
    };
    Ok(Box::pin(body.map(count)))
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, stream};

    use super::*;

    #[test]
    fn a_header_may_have_any_text_without_control_characters() {
        for (value, is_valid) in [("José", true), ("a\r\nb: c", false)] {
            let mut request = Request::get("http://a.example/");
            request.set_default("x-name", value.into());
            let message = request.message(&crate::policy::WithoutSecrets(|_| true));
            let sent = message.map(|one| one.headers()["x-name"].as_bytes().to_vec());
            assert_eq!(sent.ok(), is_valid.then(|| value.into()));
        }
    }

    #[test]
    fn a_stream_must_fit_its_declared_length() {
        for (length, fits) in [("3", true), ("2", false), ("+3", false), ("", false)] {
            let body: Body = Box::pin(stream::iter([Ok(Bytes::from_static(b"abc"))]));
            let first = within_declared_length(body, &[("Content-Length".into(), length.into())])
                .and_then(|mut body| body.try_next().now_or_never().unwrap());
            assert_eq!(first.is_ok(), fits, "{length}");
        }
    }

    #[test]
    fn a_redirect_keeps_the_spelling_of_its_origin() {
        for rest in ["", "?a/b", "/a"] {
            let mut request = Request::get(&format!("https://A.test:443{rest}"));
            request.redirect(302, "/c?d").unwrap();
            assert_eq!(request.url, "https://A.test:443/c?d");
        }
    }

    #[test]
    fn a_redirect_keeps_credentials_only_within_their_origin() {
        for (status, location, expected) in [
            (
                307,
                "../c#d",
                "POST https://a.test/c Cookie vnode-secret-key content-type",
            ),
            (302, "c", "GET https://a.test/v1/c Cookie vnode-secret-key"),
            (308, "http://a.test", "POST http://a.test/ content-type"),
            (303, "//a.test:444", "GET https://a.test:444/"),
        ] {
            let mut request = Request::get("https://a.test/v1/b");
            request.method = "POST".into();
            for name in ["Cookie", "vnode-secret-key", "content-type"] {
                request.set_default(name, String::new());
            }
            request.redirect(status, location).unwrap();
            let mut words = vec![request.method, request.url];
            words.extend(request.headers.into_iter().map(|(name, _)| name));
            assert_eq!(words.join(" "), expected);
        }
    }
}
