//! Parses query strings in which a repeated parameter makes a list, which axum's `Query` refuses.

use std::convert::Infallible;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use serde::de::DeserializeOwned;

/// Extractor for a query with lists. The handler chooses the response to an invalid one.
pub(super) struct ListQuery<T>(pub(super) Result<T, serde_html_form::de::Error>);

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for ListQuery<T> {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let query = parts.uri.query().unwrap_or_default();
        Ok(ListQuery(serde_html_form::from_str(query)))
    }
}
