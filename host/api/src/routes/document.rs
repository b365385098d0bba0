//! The OpenAPI document, generated from the routes' declarations and their types.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use utoipa::{IntoParams, PartialSchema};

use super::Route;
use super::media::{Media, Schemas, reference};
use crate::node::Event;
use crate::problem::{self, Problem};

/// Builds the OpenAPI document of the admin API.
pub fn document() -> Value {
    let (mut paths, mut schemas) = (Map::new(), Schemas::new());
    // Only the description of the event stream mentions this type.
    reference::<Event>(&mut schemas);
    for route in super::all() {
        if let Value::Object(methods) = paths.entry(route.path).or_insert_with(|| json!({})) {
            let method = format!("{:?}", route.method).to_lowercase();
            methods.insert(method, Operation::of(route, &mut schemas));
        }
    }
    let mut schemas = json!(BTreeMap::from_iter(schemas));
    members(Some(&mut schemas)).for_each(require_sent_fields);
    let license = env!("CARGO_PKG_LICENSE");
    let scheme = |name| json!({ "type": "http", "scheme": name });
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "vnode host",
            "description": "One port serves the API, metrics and health checks. Within /v1, \
                routes, fields and enum values are only added. Field names include their units, \
                and times are RFC 3339.",
            "license": { "name": license, "identifier": license },
            "version": "1",
        },
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": { "basic": scheme("basic"), "bearer": scheme("bearer") },
        },
    })
}

/// The description of one route. Each clause of its declaration calls one method.
pub(super) struct Operation<'a> {
    route: &'a Route,
    schemas: &'a mut Schemas,
    fields: Map<String, Value>,
    parameters: Vec<Value>,
    responses: Map<String, Value>,
}

impl<'a> Operation<'a> {
    fn of(route: &'a Route, schemas: &'a mut Schemas) -> Value {
        let mut operation = Operation {
            route,
            schemas,
            fields: Map::new(),
            parameters: Vec::new(),
            responses: Map::new(),
        };
        (route.describe)(&mut operation);
        let any_error = "An error, with its cause and a suggested next step";
        operation.problem("default".into(), any_error);
        let mut fields = operation.fields;
        fields.insert("operationId".into(), route.name.into());
        if !operation.parameters.is_empty() {
            fields.insert("parameters".into(), operation.parameters.into());
        }
        fields.insert("responses".into(), operation.responses.into());
        if let Some(role) = route.needs.role() {
            // The empty alternative stands for a cluster without users.
            let security = json!([{ "basic": [role.name()] }, { "bearer": [role.name()] }, {}]);
            fields.insert("security".into(), security);
        }
        fields.into()
    }

    pub(super) fn tag(&mut self, tag: &str) {
        self.fields.insert("tags".into(), json!([tag]));
    }

    pub(super) fn docs(&mut self, lines: &[&str]) {
        let text = Vec::from_iter(lines.iter().map(|line| line.trim())).join("\n");
        for (part, field) in text.splitn(2, "\n\n").zip(["summary", "description"]) {
            self.fields.insert(field.into(), part.into());
        }
    }

    /// Describes a placeholder, if the route's path has it.
    pub(super) fn segment<T: PartialSchema>(&mut self, name: &str, text: &str) {
        if self.route.path.contains(&format!("{{{name}}}")) {
            self.parameter::<T>("path", name, text);
        }
    }

    pub(super) fn parameter<T: PartialSchema>(&mut self, place: &str, name: &str, text: &str) {
        self.parameters.push(json!({
            "name": name,
            "in": place,
            "description": text,
            "required": place == "path",
            "schema": T::schema(),
        }));
    }

    pub(super) fn query<T: IntoParams>(&mut self) {
        let all = T::into_params(|| None);
        self.parameters.extend(all.iter().map(|one| json!(one)));
    }

    pub(super) fn body<T: Media>(&mut self) {
        let body = json!({ "content": T::content(self.schemas), "required": true });
        self.fields.insert("requestBody".into(), body);
    }

    pub(super) fn reply_or_problem<T: Media>(&mut self, status: u16, text: &str) {
        match status {
            ..400 => self.response::<T>(status, text),
            _ => self.problem(status.to_string(), text),
        }
    }

    pub(super) fn response<T: Media>(&mut self, status: u16, text: &str) {
        let response = json!({ "description": text, "content": T::content(self.schemas) });
        self.responses.insert(status.to_string(), response);
    }

    fn problem(&mut self, status: String, text: &str) {
        let body = json!({ "schema": reference::<Problem>(self.schemas) });
        let response = json!({ "description": text, "content": { (problem::MEDIA_TYPE): body } });
        self.responses.insert(status, response);
    }
}

/// The values of a JSON object.
fn members(object: Option<&mut Value>) -> impl Iterator<Item = &mut Value> {
    let object = object.and_then(Value::as_object_mut);
    object.into_iter().flat_map(Map::values_mut)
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
    fn every_placeholder_of_a_path_is_described() {
        for route in crate::routes::all() {
            let operation = Operation::of(route, &mut Schemas::new());
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            let described = parameters.filter(|one| one["in"] == "path").count();
            assert_eq!(described, route.path.matches('{').count(), "{}", route.name);
        }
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
