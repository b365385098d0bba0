//! The calls and types of a service, from its OpenAPI document.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::native::MARK;

/// What a client offers.
pub(super) struct Api {
    pub(super) service: String,
    pub(super) calls: Vec<Call>,
    /// The named types, by their name in the document.
    pub(super) types: BTreeMap<String, Definition>,
}

pub(super) struct Call {
    pub(super) name: String,
    pub(super) summary: String,
    pub(super) parameters: Vec<(String, Type)>,
    /// How many of the parameters cannot be left out.
    pub(super) required: usize,
    /// Whether further strings may follow.
    pub(super) is_variadic: bool,
    pub(super) reply: Type,
    /// `always`, `key` or `never`.
    pub(super) retry: String,
    pub(super) is_live: bool,
}

pub(super) struct Definition {
    pub(super) about: String,
    pub(super) shape: Type,
}

/// What both languages can express of a JSON Schema.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Type {
    Any,
    Null,
    Boolean,
    Integer,
    Number,
    /// An integer that JavaScript's numbers may not hold.
    BigInt,
    Bytes,
    Time,
    /// A string that starts with this text.
    Text(String),
    /// A string, an integer or a boolean, as JSON.
    Literal(Value),
    Array(Box<Type>),
    Tuple(Vec<Type>),
    Map(Box<Type>),
    Object(Vec<Field>),
    Union(Vec<Type>),
    Named(String),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) about: String,
    pub(super) shape: Type,
    pub(super) is_required: bool,
}

fn text(value: &Value, pointer: &str) -> String {
    let found = value.pointer(pointer).and_then(Value::as_str);
    found.unwrap_or_default().to_owned()
}

fn items<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    value
        .pointer(pointer)
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}

fn members<'a>(
    value: &'a Value,
    pointer: &str,
) -> impl Iterator<Item = (&'a String, &'a Value)> + use<'a> {
    value
        .pointer(pointer)
        .and_then(Value::as_object)
        .into_iter()
        .flatten()
}

impl Api {
    pub(super) fn of(document: &Value) -> Api {
        let operations = members(document, "/paths").filter_map(|(_, path)| path.get("post"));
        let definition = |(name, schema): (&String, &Value)| {
            let (about, shape) = (text(schema, "/description"), Type::of(schema));
            (name.clone(), Definition { about, shape })
        };
        Api {
            service: text(document, "/info/title"),
            calls: operations.filter_map(Call::of).collect(),
            types: members(document, "/components/schemas")
                .map(definition)
                .collect(),
        }
    }

    /// The type of a channel's members, if the call admits its caller to one.
    pub(super) fn member_of<'a>(&'a self, call: &'a Call) -> Option<&'a Type> {
        let reply = match &call.reply {
            Type::Named(name) => &self.types.get(name)?.shape,
            other => other,
        };
        let Type::Object(fields) = reply else {
            return None;
        };
        let field = |name| fields.iter().find(|one| one.name == name);
        let admits = call.is_live && fields.len() == 2 && self.is_text(&field("channel")?.shape);
        admits.then_some(&field("member")?.shape)
    }

    /// Whether an argument of this type is sent as its bare text, and not as JSON.
    pub(super) fn is_text<'a>(&'a self, mut shape: &'a Type) -> bool {
        for _ in 0..=self.types.len() {
            shape = match shape {
                Type::Named(name) => self.types.get(name).map_or(&Type::Any, |one| &one.shape),
                Type::Union(all) => {
                    return all
                        .iter()
                        .all(|one| matches!(one, Type::Literal(Value::String(_))));
                }
                Type::Bytes | Type::Time => return true,
                other => return matches!(other, Type::Text(_) | Type::Literal(Value::String(_))),
            };
        }
        false
    }
}

impl Call {
    /// The list of arguments, wrapped in the function `given` if some may be left out.
    pub(super) fn argument_list(&self, args: &[String], given: &str) -> String {
        match self.required < self.parameters.len() {
            true => format!("{given}([{}])", args.join(", ")),
            false => format!("[{}]", args.join(", ")),
        }
    }

    fn of(operation: &Value) -> Option<Call> {
        const SCHEMA: &str = "content/application~1json/schema/properties";
        let ours = operation.get("x-vnode")?;
        let args = operation.pointer(&format!("/requestBody/{SCHEMA}/args"))?;
        let names = items(ours, "/parameters").iter().map(|name| text(name, ""));
        let required = args.get("minItems").and_then(Value::as_u64);
        Some(Call {
            name: text(ours, "/name"),
            summary: text(operation, "/summary"),
            parameters: names
                .zip(items(args, "/prefixItems").iter().map(Type::of))
                .collect(),
            required: required
                .and_then(|count| count.try_into().ok())
                .unwrap_or(usize::MAX),
            is_variadic: args.get("items").is_some_and(Value::is_object),
            reply: Type::of(operation.pointer(&format!("/responses/200/{SCHEMA}/value"))?),
            retry: text(ours, "/retry"),
            is_live: ours.get("live") == Some(&Value::Bool(true)),
        })
    }
}

impl Type {
    fn of(schema: &Value) -> Type {
        let union = |all: Vec<Type>| match <[Type; 1]>::try_from(all) {
            Ok([one]) => one,
            Err(all) if all.is_empty() || all.contains(&Type::Any) => Type::Any,
            Err(all) => Type::Union(all),
        };
        let literal = |value: &Value| match value {
            Value::Null => Type::Null,
            Value::Bool(_) | Value::String(_) => Type::Literal(value.clone()),
            _ if value.is_i64() => Type::Literal(value.clone()),
            _ => Type::Any,
        };
        let choices = items(schema, "/anyOf")
            .iter()
            .chain(items(schema, "/oneOf"));
        if let Some(name) = text(schema, "/$ref").strip_prefix("#/components/schemas/") {
            let name = percent_encoding::percent_decode_str(name).decode_utf8_lossy();
            Type::Named(name.replace("~1", "/").replace("~0", "~"))
        } else if let Some(value) = schema.get("const") {
            literal(value)
        } else if let values @ [_, ..] = items(schema, "/enum") {
            union(values.iter().map(literal).collect())
        } else if choices.clone().next().is_some() {
            union(
                choices
                    .map(|choice| Type::of(choice).with_fields_of(schema))
                    .collect(),
            )
        } else if let [only] = items(schema, "/allOf") {
            Type::of(only)
        } else {
            let kinds = schema.get("type").into_iter().chain(items(schema, "/type"));
            union(
                kinds
                    .filter_map(|kind| Some(Type::of_kind(kind.as_str()?, schema)))
                    .collect(),
            )
        }
    }

    fn of_kind(kind: &str, schema: &Value) -> Type {
        let inner = |name| Box::new(schema.get(name).map_or(Type::Any, Type::of));
        let (is_native, format) = (schema.get(MARK).is_some(), text(schema, "/format"));
        match (kind, items(schema, "/prefixItems")) {
            ("null", _) => Type::Null,
            ("boolean", _) => Type::Boolean,
            ("string", _) if format == "byte" => Type::Bytes,
            ("string", _) if is_native && format == "date-time" => Type::Time,
            ("integer", _) if is_native => Type::BigInt,
            ("integer", _) => Type::Integer,
            ("number", _) => Type::Number,
            ("string", _) => {
                let is_plain = |text: &&str| {
                    text.chars()
                        .all(|one| one.is_ascii_alphanumeric() || ":_-/".contains(one))
                };
                Type::Text(
                    text(schema, "/pattern")
                        .strip_prefix('^')
                        .filter(is_plain)
                        .unwrap_or_default()
                        .into(),
                )
            }
            ("array", []) => Type::Array(inner("items")),
            ("array", parts) => Type::Tuple(parts.iter().map(Type::of).collect()),
            ("object", _) if members(schema, "/properties").next().is_some() => {
                Type::Object(Vec::new()).with_fields_of(schema)
            }
            ("object", _) => match members(schema, "/patternProperties").next() {
                Some((_, values)) => Type::Map(Box::new(Type::of(values))),
                None => Type::Map(inner("additionalProperties")),
            },
            _ => Type::Any,
        }
    }

    /// Adds the properties of `schema` to an object.
    fn with_fields_of(mut self, schema: &Value) -> Type {
        if let Type::Object(fields) = &mut self {
            fields.extend(
                members(schema, "/properties").map(|(name, property)| Field {
                    name: name.clone(),
                    about: text(property, "/description"),
                    shape: Type::of(property),
                    is_required: items(schema, "/required").iter().any(|one| one == name),
                }),
            );
        }
        self
    }
}

/// Hands out the identifiers of one scope.
pub(super) struct Names(BTreeSet<String>);

/// How the words of a name are joined.
#[derive(Clone, Copy)]
pub(super) enum Case {
    Camel,
    Pascal,
    Snake,
}

impl Names {
    /// A scope in which these words, separated by white space, are taken.
    pub(super) fn without(reserved: &str) -> Names {
        Names(reserved.split_whitespace().map(str::to_owned).collect())
    }

    /// An identifier for any text, which differs from all earlier ones.
    pub(super) fn claim(&mut self, text: &str, case: Case) -> String {
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric());
        let mut name = String::new();
        for word in words.filter(|word| !word.is_empty()) {
            let (first, rest) = word.split_at_checked(1).unwrap_or_default();
            match case {
                Case::Snake if !name.is_empty() => name.extend(["_", word]),
                Case::Snake | Case::Camel if name.is_empty() => name.push_str(word),
                _ => name.extend([&first.to_ascii_uppercase(), rest]),
            }
        }
        if !name.starts_with(|letter: char| letter.is_ascii_alphabetic()) {
            name.insert(0, 'n');
        }
        while !self.0.insert(name.clone()) {
            name.push('_');
        }
        name
    }
}

/// A string literal of either language.
pub(super) fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

/// The first paragraph of a description, on one line.
pub(super) fn one_line(text: &str) -> String {
    let paragraph = text.split("\n\n").next().unwrap_or_default();
    let words = paragraph.split(|letter: char| letter.is_whitespace() || letter.is_control());
    Vec::from_iter(words.filter(|word| !word.is_empty())).join(" ")
}
