//! The handlers of the routes.

pub(crate) mod articles;
pub(crate) mod comments;
mod listing;
pub(crate) mod profiles;
pub(crate) mod users;

use std::collections::BTreeMap;

use guest_sdk::app::prelude::*;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::entities::Author;
use crate::entities::author::Slug;

/// Decodes a body like `{"article": …}`.
fn unwrap<T: DeserializeOwned>(request: &Request, name: &str) -> Result<T> {
    let value = request.json::<BTreeMap<String, Value>>()?.remove(name).unwrap_or_default();
    T::deserialize(value).map_err(|why| Error::invalid(format!("{name} is invalid: {why}")))
}

/// Answers with a body like `{"article": …}`.
fn wrap(name: &str, value: impl Serialize) -> Result<Response> {
    Response::json(&BTreeMap::from([(name, value)]))
}

/// The article that a request's path names, and its author.
fn article_of(request: &Request) -> Result<(Author, Slug)> {
    let slug: Slug = request.param("slug")?;
    Ok((Author(slug.author), slug))
}
