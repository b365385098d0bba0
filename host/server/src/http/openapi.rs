//! The OpenAPI document, generated from the handlers and the types of `vnode_api`.

use std::sync::LazyLock;

use axum::http::header;
use axum::response::IntoResponse;
use serde_json::{Map, Value, json};
use utoipa::OpenApi;
use vnode_api::node::Event;
use vnode_api::problem::{self, Problem};

#[derive(OpenApi)]
#[openapi(
    info(
        title = "vnode host",
        version = "1",
        description = "One port serves the API, metrics and health checks. Within /v1, routes, \
                       fields and enum values are only added. Field names include their units, \
                       and times are RFC 3339."
    ),
    components(schemas(Problem, Event))
)]
struct Root;

/// Get this OpenAPI document
#[utoipa::path(
    get,
    path = "/v1/openapi.json",
    tag = "monitoring",
    responses((status = 200, description = "An OpenAPI 3.1 document", body = Object)),
)]
pub(super) async fn openapi() -> impl IntoResponse {
    static TEXT: LazyLock<String> = LazyLock::new(|| format!("{:#}\n", document()));
    ([(header::CONTENT_TYPE, "application/json")], TEXT.as_str())
}

fn document() -> Value {
    // Pass 0 as the body size limit, because the limit does not appear in the document.
    let routes = super::routes(0).into_openapi();
    let mut document = json!(Root::openapi().merge_from(routes));
    for (route, path) in named_members(document.get_mut("paths")) {
        for (method, operation) in named_members(Some(path)) {
            add_problems(operation);
            add_security(operation, method, route);
        }
    }
    if let Some(Value::Object(components)) = document.get_mut("components") {
        let scheme = |name| json!({ "type": "http", "scheme": name });
        let schemes = json!({ "basic": scheme("basic"), "bearer": scheme("bearer") });
        components.insert("securitySchemes".into(), schemes);
    }
    members(document.pointer_mut("/components/schemas")).for_each(require_sent_fields);
    document
}

/// The values of a JSON object.
fn members(object: Option<&mut Value>) -> impl Iterator<Item = &mut Value> {
    let object = object.and_then(Value::as_object_mut);
    object.into_iter().flat_map(Map::values_mut)
}

/// The names and values of a JSON object.
fn named_members(object: Option<&mut Value>) -> impl Iterator<Item = (&String, &mut Value)> {
    object.and_then(Value::as_object_mut).into_iter().flatten()
}

/// Adds a `security` entry to an operation. It names the role that the route requires if the
/// cluster has users.
fn add_security(operation: &mut Value, method: &str, route: &str) {
    let method = method.to_ascii_uppercase().parse().unwrap_or_default();
    if let (Some(needs), Value::Object(operation)) =
        (super::access::needs(&method, route), operation)
    {
        let role = [needs.role().name()];
        operation.insert(
            "security".into(),
            json!([{ "basic": role }, { "bearer": role }, {}]),
        );
    }
}

/// Adds a default error response to an operation. Every response without a declared body gets the
/// `Problem` schema as its body.
fn add_problems(operation: &mut Value) {
    let Some(Value::Object(responses)) = operation.get_mut("responses") else {
        return;
    };
    let any_error = json!({ "description": "An error, with its cause and a suggested next step" });
    responses.insert("default".into(), any_error);
    let body = json!({
        (problem::MEDIA_TYPE): { "schema": { "$ref": "#/components/schemas/Problem" } }
    });
    for response in responses.values_mut().filter_map(Value::as_object_mut) {
        response.entry("content").or_insert_with(|| body.clone());
    }
}

/// Marks the fields that a node always sends as required.
///
/// Response types have `#[serde(default)]`, so that clients can read responses of other releases.
/// This makes utoipa mark every field as optional. In fact, a field is omitted only if its default
/// is `None` and it is not nullable.
fn require_sent_fields(schema: &mut Value) {
    if let Some(Value::Array(flattened)) = schema.get_mut("allOf") {
        flattened.iter_mut().for_each(require_sent_fields);
    }
    let Some(schema) = schema.as_object_mut() else {
        return;
    };
    // Also remove the `default` that utoipa adds to the schema of a flattened field.
    schema.shift_remove("default");
    let declared = schema.get("required").and_then(Value::as_array).cloned();
    let declared = declared.unwrap_or_default();
    let Some(Value::Object(fields)) = schema.get_mut("properties") else {
        return;
    };
    let mut required = Vec::new();
    for (name, field) in fields {
        let name = Value::from(name.as_str());
        let default = field
            .as_object_mut()
            .and_then(|field| field.shift_remove("default"));
        let is_sent = default.is_some_and(|default| !default.is_null() || is_nullable(field));
        if is_sent || declared.contains(&name) {
            required.push(name);
        }
    }
    if !required.is_empty() {
        schema.insert("required".into(), required.into());
    }
}

fn is_nullable(schema: &Value) -> bool {
    match (&schema["type"], &schema["oneOf"]) {
        (Value::Array(types), _) => types.iter().any(|name| name == "null"),
        (_, Value::Array(variants)) => variants.iter().any(is_nullable),
        (name, _) => name == "null",
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn references<'a>(value: &'a Value, found: &mut Vec<&'a str>) {
        found.extend(value["$ref"].as_str());
        let fields = value.as_object().into_iter().flat_map(Map::values);
        for child in fields.chain(value.as_array().into_iter().flatten()) {
            references(child, found);
        }
    }

    #[test]
    fn every_schema_reference_in_the_openapi_document_resolves() {
        let document = document();
        let mut found = Vec::new();
        references(&document, &mut found);
        assert!(found.contains(&"#/components/schemas/Status"));
        for reference in found {
            assert!(document.pointer(&reference[1..]).is_some(), "{reference}");
        }
    }

    #[test]
    fn every_openapi_operation_has_a_summary_a_unique_id_and_an_error_response() {
        let mut document = document();
        let mut ids = BTreeSet::new();
        for path in members(document.get_mut("paths")) {
            for operation in members(Some(path)) {
                assert!(operation["summary"].is_string(), "{operation}");
                assert!(
                    ids.insert(operation["operationId"].to_string()),
                    "{operation}"
                );
                let error = &operation["responses"]["default"]["content"];
                assert!(error[problem::MEDIA_TYPE].is_object(), "{operation}");
            }
        }
        assert!(ids.contains("\"run_command\""));
    }

    #[test]
    fn openapi_schema_marks_a_field_as_required_only_if_it_is_always_present() {
        let schemas = &document()["components"]["schemas"];
        assert_eq!(schemas["Storage"]["required"], json!(["backend", "sync"]));
        assert_eq!(schemas["ChangeRequest"]["required"], json!(["action"]));
        assert_eq!(schemas["CommandRequest"].get("required"), None);
        assert!(!schemas.to_string().contains(r#""default":"#));
    }
}
