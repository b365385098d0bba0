//! Reads the parts of the JSON Schemas that guests declare.

use std::collections::BTreeMap;

use serde_json::Value;

/// The values of a keyword that has one value or an array of them.
pub(super) fn list<'a>(schema: &'a Value, keyword: &str) -> &'a [Value] {
    match schema.get(keyword) {
        Some(Value::Array(items)) => items,
        Some(one) => std::slice::from_ref(one),
        None => &[],
    }
}

/// The fields of an object's schema.
pub(super) fn properties(schema: &Value) -> impl Iterator<Item = (&String, &Value)> {
    let fields = schema.get("properties").and_then(Value::as_object);
    fields.into_iter().flatten()
}

/// The target of a `$ref`: a part of the schema `root`, or else one of the guest's named types.
pub(super) fn resolve<'a>(
    reference: &str,
    root: &'a Value,
    definitions: &'a BTreeMap<String, Value>,
) -> Option<&'a Value> {
    let shared = || definitions.get(reference.strip_prefix("#/$defs/")?);
    root.pointer(reference.strip_prefix('#')?).or_else(shared)
}
