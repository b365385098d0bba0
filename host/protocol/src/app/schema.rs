//! Reads the parts of the JSON Schemas that guests declare.

use std::collections::BTreeMap;

use serde_json::Value;

/// The keyword with which the schema of a table's records gives the stored name of each field that
/// has been renamed.
pub(super) const RENAMED: &str = "x-renamed";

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

/// The schema of an object's field.
pub(super) fn field<'a>(object: &'a Value, name: &str) -> Option<&'a Value> {
    object.get("properties")?.get(name)
}

/// The name under which a field is stored, given the value of its record's [`RENAMED`].
pub(super) fn stored_name<'a>(renamed: Option<&'a Value>, name: &'a str) -> &'a str {
    renamed
        .and_then(|all| all.get(name)?.as_str())
        .unwrap_or(name)
}

/// Whether a schema admits any value, which is how the SDKs describe a type that they do not know.
pub(super) fn is_any(schema: &Value) -> bool {
    let mut keywords = schema.as_object().into_iter().flat_map(|all| all.keys());
    keywords.all(|keyword| ["$defs", "$schema"].contains(&&**keyword))
}

/// Whether a schema without references and unions admits some object.
pub(super) fn may_be_object(schema: &Value) -> bool {
    let (kinds, literal) = (
        list(schema, "type"),
        schema.get("enum").or(schema.get("const")),
    );
    kinds.is_empty() && literal.is_none() || kinds.iter().any(|kind| kind == "object")
}

/// The fields of an object that allow only one string, and so tell it from the rest of a union.
pub(super) fn tags(object: &Value) -> impl Iterator<Item = (&str, &str)> {
    properties(object).filter_map(|(name, field)| match list(field, "enum") {
        [only] => Some((&**name, only.as_str()?)),
        _ => Some((&**name, field.get("const")?.as_str()?)),
    })
}

/// Whether a reader of this object keeps a key: as a field, or because it keeps unknown ones.
pub(super) fn takes(object: &Value, key: &str) -> bool {
    let keeps_unknown = object
        .get("additionalProperties")
        .is_some_and(|one| *one != false);
    keeps_unknown
        || object
            .get("properties")
            .is_none_or(|all| all.get(key).is_some())
}
