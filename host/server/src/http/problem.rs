//! Error responses: `application/problem+json` (RFC 9457) with a hint.

use axum::Json;
use axum::body::to_bytes;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use vnode_api::problem as api;

/// Longest sentence of the framework.
const SAID_BYTES_MAX: usize = 4096;

/// Why a request has no answer.
#[derive(Debug)]
pub(super) struct Problem {
    status: StatusCode,
    detail: String,
    hint: String,
    code: Option<String>,
}

impl Problem {
    /// A problem with a sentence for people.
    pub(super) fn new(status: StatusCode, detail: impl Into<String>) -> Problem {
        Problem {
            status,
            detail: detail.into(),
            hint: "GET /v1/openapi.json says what each route takes, GET /v1/status how the node is"
                .into(),
            code: None,
        }
    }

    /// Adds what to do next.
    pub(super) fn hint(mut self, hint: impl Into<String>) -> Problem {
        self.hint = hint.into();
        self
    }

    /// Adds the first word of the error that a Redis client would see.
    pub(super) fn code(mut self, code: impl Into<String>) -> Problem {
        self.code = Some(code.into());
        self
    }
}

/// Puts what the framework refuses by itself into the shape of every other error.
pub(super) async fn reword(response: Response) -> Response {
    let kind = response.headers().get(header::CONTENT_TYPE);
    let plain = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/plain"));
    if response.status() != StatusCode::BAD_REQUEST || !plain {
        return response;
    }
    let said = to_bytes(response.into_body(), SAID_BYTES_MAX).await;
    let said = said.unwrap_or_default();
    Problem::new(StatusCode::BAD_REQUEST, String::from_utf8_lossy(&said)).into_response()
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let body = api::Problem {
            r#type: "about:blank".into(),
            title: self.status.canonical_reason().unwrap_or("error").into(),
            status: self.status.as_u16(),
            detail: self.detail,
            hint: Some(self.hint),
            code: self.code,
        };
        let kind = [(header::CONTENT_TYPE, api::MEDIA_TYPE)];
        (self.status, kind, Json(body)).into_response()
    }
}
