//! A request to a route, ready for an HTTP client to send.

use std::fmt::Display;
use std::marker::PhantomData;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde_json::{Value, json};

use super::Method;
use super::media::{Bytes, Wasm};

/// A request whose reply is an `R`.
#[derive(Clone)]
#[must_use]
pub struct Request<'a, R> {
    /// The route's method.
    pub method: Method,
    /// The percent-encoded path.
    pub path: String,
    /// The query's parameters, not yet encoded. A list has one for each of its items.
    pub query: Vec<(String, String)>,
    /// The body, if the method has one. It is `{}` for a route that declares none.
    pub body: Payload<'a>,
    reply: PhantomData<R>,
}

/// The body of a [`Request`].
#[derive(Clone)]
pub enum Payload<'a> {
    /// A JSON body.
    Json(Value),
    /// A binary body.
    Bytes(&'a [u8]),
}

impl<'a, R> Request<'a, R> {
    pub(super) fn new(method: Method, path: String) -> Self {
        Request {
            method,
            path,
            query: Vec::new(),
            body: Payload::Json(json!({})),
            reply: PhantomData,
        }
    }

    pub(super) fn with_query<Q: Serialize>(mut self, query: &Q) -> Self {
        self.query = query_pairs(&json!(query));
        self
    }

    pub(super) fn with_body<B: Body>(mut self, body: &'a B::Value) -> Self {
        self.body = B::payload(body);
        self
    }
}

/// A type that a route can declare as its request's body.
pub trait Body {
    /// What a client passes.
    type Value: ?Sized;

    /// Encodes the value.
    fn payload(value: &Self::Value) -> Payload<'_>;
}

impl<T: Serialize> Body for T {
    type Value = T;

    fn payload(value: &T) -> Payload<'_> {
        Payload::Json(json!(value))
    }
}

impl Body for Bytes {
    type Value = [u8];

    fn payload(value: &[u8]) -> Payload<'_> {
        Payload::Bytes(value)
    }
}

impl Body for Wasm {
    type Value = [u8];

    fn payload(value: &[u8]) -> Payload<'_> {
        Payload::Bytes(value)
    }
}

/// Encodes a name, so that it stays one segment of a path.
pub(super) fn escape(segment: &str) -> impl Display {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'_')
        .remove(b'.')
        .remove(b':')
        .remove(b'@');
    utf8_percent_encode(segment, RESERVED)
}

fn query_pairs(query: &Value) -> Vec<(String, String)> {
    let mut pairs = Vec::new();
    for (name, value) in query.as_object().into_iter().flatten() {
        let values = value
            .as_array()
            .map_or(std::slice::from_ref(value), Vec::as_slice);
        pairs.extend(values.iter().map(|value| match value {
            Value::String(text) => (name.clone(), text.clone()),
            other => (name.clone(), other.to_string()),
        }));
    }
    pairs
}

#[cfg(test)]
mod tests {
    use crate::routes;
    use crate::service::DeployQuery;

    #[test]
    fn a_name_stays_one_segment_of_the_path() {
        let path = routes::show_workflow("my-shop_2", "a/b?c é").path;
        assert_eq!(path, "/v1/services/my-shop_2/workflows/a%2Fb%3Fc%20%C3%A9");
    }

    #[test]
    fn a_query_repeats_lists_and_omits_what_is_unset() {
        let query = DeployQuery {
            n: Some(3),
            set: vec!["a=1".into(), "b=2".into()],
            mount: Some("/shop".into()),
            ..DeployQuery::default()
        };
        let pairs = [
            ("n", "3"),
            ("set", "a=1"),
            ("set", "b=2"),
            ("mount", "/shop"),
        ];
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(routes::deploy_service(&query, &[]).query, pairs);
    }
}
