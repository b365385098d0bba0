//! The bodies that a route can declare besides the API's JSON types.

use std::marker::PhantomData;

use serde_json::{Value, json};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use crate::backup::Binary;
use crate::rollout::Component;

/// The named schemas of the OpenAPI document. A name may occur several times.
pub(super) type Schemas = Vec<(String, RefOr<Schema>)>;

/// A body that the OpenAPI document can describe.
pub(super) trait Media {
    /// Returns the body's schema for each media type, and adds the schemas that it refers to.
    fn content(schemas: &mut Schemas) -> Value;
}

/// Adds the schemas of `T` and of its fields, and returns a reference to the former.
pub(super) fn reference<T: ToSchema>(schemas: &mut Schemas) -> Value {
    schemas.push((T::name().into(), T::schema()));
    T::schemas(schemas);
    json!({ "$ref": format!("#/components/schemas/{}", T::name()) })
}

impl<T: ToSchema> Media for T {
    fn content(schemas: &mut Schemas) -> Value {
        json!({ "application/json": { "schema": reference::<T>(schemas) } })
    }
}

/// A `T`, or a stream with one `Line` on each line.
pub(super) struct OrLines<T, Line>(PhantomData<(T, Line)>);

impl<T: ToSchema, Line: ToSchema> Media for OrLines<T, Line> {
    fn content(schemas: &mut Schemas) -> Value {
        json!({
            "application/json": { "schema": reference::<T>(schemas) },
            "application/jsonl": { "schema": reference::<Line>(schemas) },
        })
    }
}

macro_rules! media {
    ($($name:ident: $media_type:literal, $schema:expr;)+) => {$(
        #[doc = concat!("A body of the type `", $media_type, "`.")]
        #[derive(Clone)]
        pub enum $name {}

        impl Media for $name {
            fn content(_: &mut Schemas) -> Value {
                json!({ $media_type: { "schema": $schema } })
            }
        }
    )+};
}

media! {
    Bytes: "application/octet-stream", Binary::schema();
    Events: "text/event-stream", String::schema();
    Html: "text/html", String::schema();
    Object: "application/json", json!({ "type": "object" });
    Text: "text/plain", String::schema();
    Wasm: "application/wasm", Component::schema();
}
