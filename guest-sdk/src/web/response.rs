//! The answer of a route.

use std::borrow::Cow;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::app_bindings::exports::vnode::host::app::HttpResponse;
use crate::{Result, json};

/// An HTTP response. If one of its headers is invalid, the client gets status 500 instead.
#[derive(Clone, Debug)]
pub struct Response(pub(crate) HttpResponse);

impl Response {
    /// Status 204, without a body.
    pub fn empty() -> Response {
        Response(HttpResponse {
            status: 204,
            headers: Vec::new(),
            body: Vec::new(),
        })
    }

    /// Status 200, with a body of this media type.
    pub fn new(content_type: &str, body: impl Into<Vec<u8>>) -> Response {
        let mut response = Response::empty()
            .with_status(200)
            .with_header("content-type", content_type);
        response.0.body = body.into();
        response
    }

    /// Status 200, with a value in JSON.
    pub fn json(value: &impl Serialize) -> Result<Response> {
        Ok(Response::new(
            "application/json; charset=utf-8",
            json::encode(value)?,
        ))
    }

    /// Status 200, with plain text.
    pub fn plain(text: impl Into<String>) -> Response {
        Response::new("text/plain; charset=utf-8", text.into())
    }

    /// Status 303, which sends a browser to `location`.
    pub fn redirect(location: impl Into<String>) -> Response {
        Response::empty()
            .with_status(303)
            .with_header("location", location)
    }

    /// Sets the status, from 200 to 599.
    pub fn with_status(mut self, status: u16) -> Response {
        self.0.status = status;
        self
    }

    /// Adds a header.
    pub fn with_header(mut self, name: &str, value: impl Into<String>) -> Response {
        self.0.headers.push((name.into(), value.into()));
        self
    }

    /// Sets a cookie with any text as its value. Scripts cannot read it, and browsers send it only
    /// over HTTPS or to localhost. A lifetime of zero removes it.
    pub fn with_cookie(self, name: &str, value: &str, lifetime: Duration) -> Response {
        let (value, seconds) = (
            utf8_percent_encode(value, NON_ALPHANUMERIC),
            lifetime.as_secs(),
        );
        let cookie =
            format!("{name}={value}; Max-Age={seconds}; Path=/; HttpOnly; Secure; SameSite=Lax");
        self.with_header("set-cookie", cookie)
    }

    /// The status.
    pub fn status(&self) -> u16 {
        self.0.status
    }

    /// The value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        super::header(&self.0.headers, name)
    }

    /// The body as text.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.0.body)
    }

    /// The body, decoded from JSON.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T> {
        json::decode(&self.0.body)
    }

    pub(crate) fn into_wit(self) -> HttpResponse {
        self.0
    }
}
