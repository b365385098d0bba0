//! The HTTP requests of procedures.

use serde::Deserialize;
use serde_json::json;

use super::Body;
use crate::effects::Http;
use crate::procedure::operation::Operation;
use crate::{Result, json};

/// The response to a [`fetch`]. Dropping its body aborts the request.
#[derive(Debug)]
#[non_exhaustive]
pub struct Fetched {
    /// The status, which may be that of an error.
    pub status: u16,
    /// The URL after any redirects.
    pub url: String,
    /// The headers, with names in lower case.
    pub headers: Vec<(String, String)>,
    /// The body, which may still be arriving.
    pub body: Body,
}

impl Fetched {
    /// The value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        super::header(&self.headers, name)
    }
}

/// Sends a request once, and waits for the head of its response. Dropping the future aborts it.
/// Needs host 0.1.3.
///
/// # Errors
/// `FETCHDENIED` unless the operator has allowed the URL; `FETCHTIMEOUT`; `FETCHFAILED`; `ABORTED`
/// once the procedure's client has left.
pub async fn fetch(request: Http) -> Result<Fetched> {
    send(request, None).await
}

/// Like [`fetch`], but sends `body` in place of the request's own.
pub async fn fetch_with(request: Http, body: Body) -> Result<Fetched> {
    send(request, Some(body.into_id()?)).await
}

async fn send(request: Http, body: Option<u32>) -> Result<Fetched> {
    #[derive(Deserialize)]
    struct Head {
        status: u16,
        url: String,
        headers: Vec<(String, String)>,
    }
    let options = json!({
        "method": request.method,
        "url": request.url,
        "headers": request.headers,
        "body": body,
    });
    let sending = Operation::begin("fetch", &options, &request.body)?;
    drop((request, options));
    let id = sending.id;
    let head: Head = json::decode(sending.await?.as_bytes().unwrap_or_default())?;
    Ok(Fetched {
        status: head.status,
        url: head.url,
        headers: head.headers,
        body: Body::with_id(id),
    })
}
