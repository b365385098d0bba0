//! Parses request bodies as JSON regardless of `Content-Type`, because `curl -d` labels every body
//! as a form.

mod timeout;

use std::pin::Pin;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::{FromRequest, Request};
use axum::http::{HeaderMap, StatusCode, header};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio_stream::{Stream, StreamExt};
use vnode_protocol::resp::codec::REQUEST_BYTES_MAX;

pub(super) use self::timeout::with_timeout;
use super::problem::Problem;

/// Size limit for the bodies of admin requests. It is low because parsing can take many times a
/// body's size in memory.
const ADMIN_BYTES_MAX: usize = 64 * 1024;
/// Maximum length of a parser error, which may quote the body.
const ERROR_CHARS_MAX: usize = 500;
/// Windows tools put this byte order mark in front of UTF-8 text.
const BOM: &[u8] = "\u{feff}".as_bytes();

/// Extractor for a request body that [`json`] parses.
pub(super) struct JsonBody<T, const BYTES_MAX: usize = ADMIN_BYTES_MAX>(pub(super) T);

impl<S: Send + Sync, T: DeserializeOwned, const BYTES_MAX: usize> FromRequest<S>
    for JsonBody<T, BYTES_MAX>
{
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        let (parts, body) = request.into_parts();
        json(&parts.headers, body, BYTES_MAX).await.map(JsonBody)
    }
}

/// Extractor that reads a body which a handler has no use for. Closing a connection with unread
/// input resets it, which discards the rest of a long response.
pub(super) struct IgnoredBody;

impl<S: Send + Sync> FromRequest<S> for IgnoredBody {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        let (parts, body) = request.into_parts();
        read(&parts.headers, body, ADMIN_BYTES_MAX).await?;
        Ok(IgnoredBody)
    }
}

/// A body as a stream, and a future that discards what is left of it. Most clients read a refusal
/// only after they have sent everything.
pub(super) fn shared(
    body: Body,
) -> (
    impl Stream<Item = Result<Bytes, axum::Error>>,
    impl Future<Output = ()>,
) {
    let parts = Arc::new(Mutex::new(body.into_data_stream().fuse()));
    let [stream, mut rest] = [Arc::clone(&parts), parts].map(|parts| {
        futures_util::stream::poll_fn(move |context| {
            Pin::new(&mut *parts.lock()).poll_next(context)
        })
    });
    let discard = async move {
        let mut bytes = 0;
        while bytes < vnode_files::FILE_BYTES_MAX
            && let Some(Ok(part)) = rest.next().await
        {
            bytes += part.len() as u64;
        }
    };
    (stream, discard)
}

/// Reads and parses a JSON body. An empty body is treated as `{}`.
pub(super) async fn json<T: DeserializeOwned>(
    headers: &HeaderMap,
    body: Body,
    bytes_max: usize,
) -> Result<T, Problem> {
    let body = read(headers, body, bytes_max).await?;
    let json = match body.strip_prefix(BOM).unwrap_or(&body) {
        [] => b"{}",
        json => json,
    };
    serde_json::from_slice(json).map_err(|error| {
        let status = match error.is_data() {
            true => StatusCode::UNPROCESSABLE_ENTITY,
            false => StatusCode::BAD_REQUEST,
        };
        let error = error.to_string();
        let detail = format!("invalid request body: {error:.ERROR_CHARS_MAX$}");
        Problem::new(status, detail)
    })
}

/// Reads a body into one buffer. An oversized body is drained up to a limit and discarded, because
/// most clients read the response only after they have sent everything.
async fn read(headers: &HeaderMap, body: Body, bytes_max: usize) -> Result<Vec<u8>, Problem> {
    let announced = headers.get(header::CONTENT_LENGTH);
    let announced = announced.and_then(|length| length.to_str().ok()?.parse().ok());
    let announced: usize = announced.unwrap_or(0);
    let mut parts = body.into_data_stream();
    let mut body = (announced <= bytes_max).then(Vec::new);
    let mut received = 0;
    while received <= 2 * REQUEST_BYTES_MAX
        && let Some(part) = parts.next().await
    {
        let part = part.map_err(|error| {
            let detail = format!("cannot read the request body: {error}");
            Problem::bad_request(detail)
        })?;
        received += part.len();
        body = body.filter(|_| received <= bytes_max);
        if let Some(body) = &mut body {
            if received > ADMIN_BYTES_MAX {
                // The client has actually sent a large body, so trust `Content-Length` and allocate
                // the whole buffer once.
                body.reserve_exact(announced.saturating_sub(body.len()));
            }
            body.extend_from_slice(&part);
        }
    }
    body.ok_or_else(|| {
        let detail = format!("the body is longer than {bytes_max} bytes");
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail).code("TOOBIG")
    })
}
