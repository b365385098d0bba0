//! The types that JSON lacks: bytes, times, and integers beyond 2^53. A client converts them by the
//! shapes that this module writes; `host/clients/typescript/values.ts` defines those.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::api::{Api, Field, Type};

/// The member of a JSON Schema that asks for a native type.
pub(super) const MARK: &str = "x-native";
const SAFE_INTEGER_MAX: f64 = 9_007_199_254_740_991.0;

/// Decides which times and integers of a document get a native type. Without `all`, only those that
/// the guest has marked do, because existing programs expect the others as strings and numbers.
pub(super) fn mark(document: &mut Value, all: bool, has_bigint: bool) {
    let descend = |part: &mut Value| mark(part, all, has_bigint);
    match document {
        Value::Array(items) => items.iter_mut().for_each(descend),
        Value::Object(schema) => {
            schema.values_mut().for_each(descend);
            let is_integer = match schema.get("type") {
                Some(Value::Array(kinds)) => kinds.iter().any(|kind| kind == "integer"),
                kind => kind.is_some_and(|kind| kind == "integer"),
            };
            let is_time = schema.get("format").is_some_and(|one| one == "date-time");
            if is_integer && !has_bigint {
                schema.remove(MARK);
            } else if all && (is_time || (is_integer && may_be_wide(schema))) {
                schema.insert(MARK.into(), true.into());
            }
        }
        _ => {}
    }
}

fn may_be_wide(integer: &Map<String, Value>) -> bool {
    let is_safe = |names: [&str; 2]| {
        let mut bounds = names
            .into_iter()
            .filter_map(|name| integer.get(name)?.as_f64());
        bounds.any(|bound| bound.abs() <= SAFE_INTEGER_MAX)
    };
    let is_bounded =
        is_safe(["minimum", "exclusiveMinimum"]) && is_safe(["maximum", "exclusiveMaximum"]);
    let format = integer.get("format").and_then(Value::as_str);
    !is_bounded && format.is_none_or(|name| name.ends_with("64") || name.ends_with("128"))
}

impl Api {
    /// The client's function that encodes an argument, if its type needs one.
    pub(super) fn encoder(&self, shape: &Type) -> Option<&'static str> {
        let name = if self.is_text(shape) { "text" } else { "json" };
        self.has_native(shape, &mut BTreeSet::new()).then_some(name)
    }

    /// An expression of either language that decodes a value, if its type needs that.
    pub(super) fn decoder(&self, shape: &Type) -> Option<String> {
        let is_needed = self.has_native(shape, &mut BTreeSet::new());
        is_needed.then(|| format!("_shapes.decoder({})", describe(shape)))
    }

    /// The last argument of a call that makes a query, which may be empty.
    pub(super) fn decoder_argument(&self, shape: &Type) -> String {
        self.decoder(shape)
            .map(|one| format!(", {one}"))
            .unwrap_or_default()
    }

    /// The argument of the constructor of `_shapes`.
    pub(super) fn named_shapes(&self, indent: &str) -> String {
        let lines = self.types.iter().map(|(name, definition)| {
            format!(
                "{indent}{}: {},\n",
                json!(name),
                describe(&definition.shape)
            )
        });
        format!("{{\n{}}}", String::from_iter(lines))
    }

    fn has_native<'a>(&'a self, shape: &'a Type, seen: &mut BTreeSet<&'a str>) -> bool {
        match shape {
            Type::BigInt | Type::Bytes | Type::Time => true,
            Type::Array(part) | Type::Map(part) => self.has_native(part, seen),
            Type::Tuple(all) | Type::Union(all) => all.iter().any(|one| self.has_native(one, seen)),
            Type::Object(fields) => fields.iter().any(|one| self.has_native(&one.shape, seen)),
            Type::Named(name) => {
                let definition = self.types.get(name).filter(|_| seen.insert(name));
                definition.is_some_and(|one| self.has_native(&one.shape, seen))
            }
            _ => false,
        }
    }
}

/// The type of a channel's value, as far as decoding needs it.
pub(super) fn members(member: &Type) -> Type {
    Type::Array(Box::new(Type::Object(vec![Field {
        name: "member".into(),
        about: String::new(),
        shape: member.clone(),
        is_required: true,
    }])))
}

/// A shape has only strings, arrays and objects, so its JSON is a literal in both languages.
fn describe(shape: &Type) -> Value {
    let list = |all: &[Type]| Vec::from_iter(all.iter().map(describe));
    match shape {
        Type::Any => json!(["any"]),
        Type::Null => json!(["null"]),
        Type::Boolean => json!(["boolean"]),
        Type::Integer => json!(["integer"]),
        Type::Number => json!(["number"]),
        Type::BigInt => json!(["bigint"]),
        Type::Bytes => json!(["bytes"]),
        Type::Time => json!(["time"]),
        Type::Text(_) => json!(["string"]),
        Type::Literal(value) => json!(["literal", value.to_string()]),
        Type::Named(name) => json!(["named", name]),
        Type::Array(item) => json!(["array", describe(item)]),
        Type::Map(values) => json!(["map", describe(values)]),
        Type::Tuple(parts) => json!(["tuple", list(parts)]),
        Type::Union(all) => json!(["union", list(all)]),
        Type::Object(fields) => {
            let shapes = fields
                .iter()
                .map(|one| (one.name.clone(), describe(&one.shape)));
            let required = fields
                .iter()
                .filter(|one| one.is_required)
                .map(|one| &one.name);
            json!(["object", Map::from_iter(shapes), Vec::from_iter(required)])
        }
    }
}
