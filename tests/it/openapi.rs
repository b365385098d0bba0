//! The responses of a node match the schemas that it publishes.

use serde_json::Value;
use tests::Node;

/// Checks field names, required fields and enum values, recursively.
fn check(document: &Value, schema: &Value, value: &Value, at: &str) {
    if let Some(reference) = schema["$ref"].as_str() {
        return check(
            document,
            document.pointer(&reference[1..]).unwrap(),
            value,
            at,
        );
    }
    if let Some(allowed) = schema["enum"].as_array() {
        assert!(allowed.contains(value), "{at}: {value} is not documented");
    }
    if schema["oneOf"].is_array() && !value.is_null() {
        check(document, &schema["oneOf"][0], value, at);
    }
    for item in value.as_array().into_iter().flatten() {
        check(document, &schema["items"], item, at);
    }
    let Some(documented) = schema["properties"].as_object() else {
        return;
    };
    for name in schema["required"].as_array().expect(at) {
        assert!(
            value.get(name.as_str().unwrap()).is_some(),
            "{at} lacks {name}"
        );
    }
    for (name, field) in value.as_object().expect(at) {
        let at = format!("{at} {name}");
        check(document, documented.get(name).expect(&at), field, &at);
    }
}

#[test]
fn http_responses_match_their_openapi_schemas() {
    let node = Node::in_memory();
    let document = node.json("/v1/openapi.json");
    let (status, body) = node.post("/v1/changes", r#"{"action": "location", "location": "a"}"#);
    assert_eq!(status, 200, "{body}");
    for url in [
        "/v1/status",
        "/v1/stats",
        "/v1/cluster",
        "/v1/ring",
        "/v1/ring/preflist?key=k",
        "/v1/plan",
        "/v1/transfers",
        "/v1/services",
        "/v1/vnodes",
    ] {
        let path = url.split('?').next().unwrap();
        let response = &document["paths"][path]["get"]["responses"]["200"];
        let schema = &response["content"]["application/json"]["schema"];
        assert!(schema["$ref"].is_string(), "{path}: {response}");
        check(&document, schema, &node.json(url), path);
    }
}
