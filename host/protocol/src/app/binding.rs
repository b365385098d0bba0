//! Turns a request into the arguments of a command, for a route that leads straight to one.

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;

use super::arguments::schema::literal_prefix;
use super::{Manifest, Route};
use crate::descriptor::{CommandKind, CommandSpec};

/// How a route finds the arguments of its command; see `route` in wit/app.wit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Binding {
    /// The start of the entity's key.
    prefix: String,
    /// The parameter of the path that completes the key, unless the entity is the only one.
    id: Option<String>,
    /// The command's parameters after the key.
    pub parameters: Vec<Parameter>,
    /// Whether the parameters that are not in the path come from the body, instead of the query.
    pub has_body: bool,
    /// The number of parameters without those at the end that may be left out.
    fewest: usize,
}

/// A parameter of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parameter {
    /// Its name.
    pub name: String,
    /// Whether it is a part of the route's path.
    pub is_in_path: bool,
    /// Whether a request must have it.
    pub is_required: bool,
    form: Form,
    /// The argument to pass if the request omits this parameter but has a later one.
    filler: Option<Vec<u8>>,
}

/// How the command takes an argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    /// As its bare text.
    Text,
    /// As JSON, which is a string or null.
    QuotedText,
    /// As a JSON array. In a query, the name is repeated for each item.
    List { is_of_strings: bool },
    /// As JSON. The guest also accepts a choice without its quotes.
    Json,
}

/// Follows a reference to a definition of the parameter's `schema`, or of the guest.
fn resolve<'a>(one: &'a Value, schema: &'a Value, manifest: &'a Manifest) -> &'a Value {
    let reference = one["$ref"].as_str();
    let named = reference.and_then(|to| super::schema::resolve(to, schema, &manifest.definitions));
    named.unwrap_or(one)
}

impl Form {
    fn of(schema: &Value, manifest: &Manifest) -> Form {
        let resolve = |one| resolve(one, schema, manifest);
        let is_text = |one| {
            let one = resolve(one);
            one["type"] == "string" && one.get("enum").or(one.get("const")).is_none()
        };
        let mut variants = schema["anyOf"]
            .as_array()
            .into_iter()
            .flatten()
            .chain([schema]);
        if let Some(items) = variants.find_map(|one| resolve(one).get("items")) {
            let is_of_strings = resolve(items)["type"] == "string";
            return Form::List { is_of_strings };
        }
        let is_optional_text = match (&schema["type"], &schema["anyOf"]) {
            (Value::Array(types), _) => types.iter().all(|one| one == "string" || one == "null"),
            (_, Value::Array(all)) => all.iter().all(|one| is_text(one) || one["type"] == "null"),
            _ => false,
        };
        match (is_text(schema), is_optional_text) {
            (true, _) => Form::Text,
            (_, true) => Form::QuotedText,
            _ => Form::Json,
        }
    }
}

impl Parameter {
    fn of(name: &str, schema: &Value, manifest: &Manifest) -> Parameter {
        let form = Form::of(schema, manifest);
        let is_null = |one: &Value| one == "null" || one["type"] == "null";
        let variants = [&schema["type"], &schema["anyOf"]].map(Value::as_array);
        let is_nullable = variants.into_iter().flatten().flatten().any(is_null);
        let filler = match (schema.get("default"), form) {
            (Some(Value::String(text)), Form::Text) => Some(text.clone()),
            (Some(default), _) => Some(default.to_string()),
            (None, _) => is_nullable.then(|| "null".to_owned()),
        };
        Parameter {
            name: name.to_owned(),
            is_in_path: false,
            is_required: filler.is_none(),
            form,
            filler: filler.map(String::into_bytes),
        }
    }

    /// The argument from the parameters of a path or a query. An empty one counts as missing,
    /// unless it is text.
    fn of_url(&self, pairs: &[(String, String)]) -> Option<Vec<u8>> {
        let text = last(pairs, &self.name)?;
        let json = match self.form {
            Form::Json if text.is_empty() => return None,
            Form::Text | Form::Json => return Some(text.into()),
            Form::QuotedText => Value::from(text),
            Form::List { is_of_strings } => {
                let item = |(_, text): &(String, String)| {
                    let parsed = text.parse().ok().filter(|_| !is_of_strings);
                    parsed.unwrap_or_else(|| Value::from(text.as_str()))
                };
                let own = pairs.iter().filter(|(name, _)| *name == self.name);
                own.map(item).collect()
            }
        };
        Some(json.to_string().into_bytes())
    }

    fn of_json(&self, json: &RawValue) -> Result<Vec<u8>, String> {
        match self.form {
            Form::Text => serde_json::from_str(json.get())
                .map(String::into_bytes)
                .map_err(|_| format!("the body is invalid: {} must be a string", self.name)),
            Form::QuotedText | Form::List { .. } | Form::Json => Ok(json.get().into()),
        }
    }
}

impl Binding {
    /// An error says what is wrong with the route.
    pub(super) fn of(
        route: &Route,
        spec: &CommandSpec,
        manifest: &Manifest,
    ) -> Result<Self, String> {
        let name = &spec.name;
        let not_of_entity = || format!("leads to {name}, which is not the command of an entity");
        let declared = manifest.signatures.get(name).map(|one| &*one.parameters);
        let ((_, key), declared) = (declared.and_then(<[_]>::split_first))
            .filter(|_| matches!(spec.kind, CommandKind::Read | CommandKind::Write))
            .ok_or_else(not_of_entity)?;
        let prefix = key["pattern"].as_str().and_then(literal_prefix);
        if route.method == "GET" && spec.writes() {
            return Err(format!("leads to {name}, which writes; use POST"));
        }
        let in_path = Vec::from_iter(route.path.parameters());
        let is_declared = |name: &str| declared.iter().any(|(one, _)| one == name);
        let mut ids = in_path.iter().filter(|name| !is_declared(name));
        let (id, None) = (ids.next(), ids.next()) else {
            return Err(format!(
                "has several path parameters that are not arguments of {name}, but only one can be \
                 the entity's id"
            ));
        };
        match (id, key["x-single"] == true) {
            (None, false) => {
                return Err(format!(
                    "needs a {{parameter}} for the entity's id, with a name that is not an \
                     argument of {name}"
                ));
            }
            (Some(id), true) => {
                return Err(format!(
                    "has the parameter {id}, which is not an argument of {name}"
                ));
            }
            _ => {}
        }
        let fewest = spec.arity.unsigned_abs().saturating_sub(2) as usize;
        let parameters = declared.iter().enumerate().map(|(at, (name, schema))| {
            let mut parameter = Parameter::of(name, schema, manifest);
            parameter.is_in_path = in_path.contains(&name.as_str());
            parameter.is_required &= at < fewest;
            parameter
        });
        Ok(Binding {
            prefix: prefix.ok_or_else(not_of_entity)?,
            id: id.map(|name| (*name).to_owned()),
            parameters: parameters.collect(),
            has_body: !matches!(route.method.as_str(), "GET" | "DELETE"),
            fewest,
        })
    }

    /// The command's arguments, given the decoded parameters of the path and of the query.
    ///
    /// # Errors
    /// Says what the request lacks.
    pub fn arguments(
        &self,
        path: &[(String, String)],
        query: &[(String, String)],
        body: &[u8],
    ) -> Result<Vec<Vec<u8>>, String> {
        let members: BTreeMap<String, &RawValue> = match body.trim_ascii() {
            json @ [_, ..] if self.has_body => {
                serde_json::from_slice(json).map_err(|_| "the body must be a JSON object")?
            }
            _ => BTreeMap::new(),
        };
        let mut given = Vec::with_capacity(self.parameters.len());
        for parameter in &self.parameters {
            let name = &parameter.name;
            given.push(match (parameter.is_in_path, self.has_body) {
                (true, _) => parameter.of_url(path),
                (_, false) => parameter.of_url(query),
                (_, true) => (members.get(name).map(|json| parameter.of_json(json))).transpose()?,
            });
        }
        // The guest fills in the last arguments itself.
        while given.len() > self.fewest && given.pop_if(|one| one.is_none()).is_some() {}
        let id = self.id.as_ref().and_then(|name| last(path, name));
        let key = [&self.prefix, id.unwrap_or_default()].concat().into_bytes();
        let rest = given.into_iter().zip(&self.parameters).map(|(arg, one)| {
            let source = if self.has_body { "body" } else { "query" };
            let missing = || format!("the {source} is invalid: {} is missing", one.name);
            arg.or_else(|| one.filler.clone()).ok_or_else(missing)
        });
        std::iter::once(Ok(key)).chain(rest).collect()
    }
}

fn last<'a>(pairs: &'a [(String, String)], name: &str) -> Option<&'a str> {
    let found = pairs.iter().rfind(|(one, _)| one == name);
    found.map(|(_, value)| value.as_str())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::app::Signature;
    use crate::app::pattern::Pattern;
    use crate::descriptor::{Aggregate, Quorum};

    fn bind(method: &str, path: &str, kind: CommandKind) -> Result<Binding, String> {
        let parameters = [
            ("key", json!({"type": "string", "pattern": r"^board\.:"})),
            ("id", json!({"type": "integer"})),
            ("title", json!({"type": "string"})),
            (
                "note",
                json!({"anyOf": [{"type": "string"}, {"type": "null"}]}),
            ),
            ("limit", json!({"type": "integer", "default": 20})),
        ];
        let signature = Signature {
            parameters: parameters
                .map(|(name, schema)| (name.into(), schema))
                .into(),
            reply: json!({}),
        };
        let manifest = Manifest {
            signatures: [("EDIT".into(), signature)].into(),
            ..Manifest::default()
        };
        let spec = CommandSpec {
            name: "EDIT".into(),
            summary: String::new(),
            syntax: String::new(),
            arity: -4,
            kind,
            keys: None,
            blind: false,
            aggregate: Aggregate::Single,
            quorum: Quorum::default(),
        };
        let route = Route::new(method, Pattern::parse(path).unwrap(), "EDIT".into(), true);
        Binding::of(&route, &spec, &manifest)
    }

    fn arguments(method: &str, query: &[(&str, &str)], body: &str) -> Result<String, String> {
        let owned = |pairs: &[(&str, &str)]| {
            Vec::from_iter(
                pairs
                    .iter()
                    .map(|(a, b)| ((*a).to_owned(), (*b).to_owned())),
            )
        };
        let binding = bind(method, "/{board}/{id}", CommandKind::Read).unwrap();
        let path = owned(&[("board", "a b"), ("id", "7")]);
        let args = binding.arguments(&path, &owned(query), body.as_bytes())?;
        Ok(String::from_utf8(args.join(&b'|')).unwrap())
    }

    #[test]
    fn arguments_come_from_the_path_and_then_from_the_body() {
        let post = |body| arguments("POST", &[("title", "ignored")], body);
        let forged = r#"{"title": "t\n", "id": 8, "key": "other", "board": "other"}"#;
        assert_eq!(post(forged).unwrap(), "board.:a b|7|t\n");
        let sparse = r#"{"title": "", "limit": "5"}"#;
        assert_eq!(post(sparse).unwrap(), r#"board.:a b|7||null|"5""#);
        for (body, why) in [
            ("", "title is missing"),
            (r#"{"title": 5}"#, "title must be a string"),
            ("[]", "must be a JSON object"),
        ] {
            assert!(post(body).unwrap_err().ends_with(why), "{body}");
        }
    }

    #[test]
    fn text_in_a_query_stays_text() {
        let query = [
            ("title", "x"),
            ("title", "5"),
            ("note", "null"),
            ("limit", ""),
        ];
        let args = arguments("GET", &query, r#"{"limit": 1}"#);
        assert_eq!(args.unwrap(), r#"board.:a b|7|5|"null""#);
    }

    #[test]
    fn a_list_takes_every_value_of_its_name() {
        let query = [("a", "1"), ("b", "2"), ("a", "x")].map(|(a, b)| (a.into(), b.into()));
        for (items, expected) in [("string", r#"["1","x"]"#), ("integer", r#"[1,"x"]"#)] {
            let schema = json!({"type": "array", "items": {"type": items}});
            let parameter = Parameter::of("a", &schema, &Manifest::default());
            assert_eq!(parameter.of_url(&query).unwrap(), expected.as_bytes());
        }
    }

    #[test]
    fn a_route_is_refused_if_it_would_write_on_get_or_has_no_single_id() {
        let refused = |method, path, kind| bind(method, path, kind).unwrap_err();
        assert!(refused("GET", "/{board}", CommandKind::Write).contains("use POST"));
        assert!(refused("GET", "/{board}/{page}", CommandKind::Read).contains("several"));
        assert!(refused("GET", "/{id}", CommandKind::Read).contains("for the entity's id"));
        assert!(refused("POST", "/{board}", CommandKind::Each).contains("not the command"));
    }
}
