//! Describes the types in a guest's signatures as JSON Schema, and implements the WIT interface
//! `signatures` for any guest.

use std::marker::PhantomData;

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};

use super::{App, Visibility};
use crate::Vnode;
use crate::app_bindings::exports::vnode::host::signatures as wit;
use crate::door::Export;

/// The names and schemas of a call's parameters, and the schema of its reply.
pub type Signature = (Vec<(&'static str, String)>, String);

/// Describes one call, and adds the types that it names to the generator.
pub type Describe = fn(&mut SchemaGenerator) -> Signature;

/// Stands for the type `T`. `(&&Of::<T>::NEW).schema(…)` finds [`Known`] if `T` implements
/// `JsonSchema`, and [`Unknown`] otherwise, so that deriving it is optional.
#[derive(Debug)]
pub struct Of<T>(PhantomData<T>);

impl<T> Of<T> {
    /// The marker value for `T`.
    pub const NEW: Of<T> = Of(PhantomData);

    /// The marker value for a function's result, whose type may have no name, like `impl Trait`.
    pub fn returned_by<A, E, F: Future<Output = Result<T, E>>>(_: impl Fn(A) -> F) -> Of<T> {
        Of::NEW
    }
}

/// Gives the schema of a type that implements `JsonSchema`; see [`Of`].
pub trait Known {
    /// The type's schema.
    fn schema(&self, generator: &mut SchemaGenerator) -> String;
}

impl<T: JsonSchema> Known for &Of<T> {
    fn schema(&self, generator: &mut SchemaGenerator) -> String {
        generator.subschema_for::<T>().to_value().to_string()
    }
}

/// The fallback for a type that does not implement `JsonSchema`; see [`Of`].
pub trait Unknown {
    /// The schema of any value.
    fn schema(&self, _: &mut SchemaGenerator) -> String {
        "{}".into()
    }
}

impl<T> Unknown for Of<T> {}

impl<T> Of<Option<T>> {
    /// Takes precedence over [`Required::IS_OPTIONAL`].
    pub const IS_OPTIONAL: bool = true;
}

/// The fallback for a type that is no `Option`.
pub trait Required {
    /// Whether an argument of this type may be left out.
    const IS_OPTIONAL: bool = false;
}

impl<T> Required for Of<T> {}

/// Counts the `Option`s at the end of a list of types.
#[doc(hidden)]
#[macro_export]
macro_rules! count_optional {
    ($($type:ty),*) => {{
        #[allow(unused_imports, reason = "an `Option` does not need the trait")]
        use $crate::app::types::{Of, Required as _};
        $crate::app::types::trailing(&[$(Of::<$type>::IS_OPTIONAL),*])
    }};
}

/// The number of true values at the end.
pub const fn trailing(flags: &[bool]) -> usize {
    match flags {
        [rest @ .., true] => 1 + trailing(rest),
        _ => 0,
    }
}

/// The arity of a call whose last parameters are `optional`.
#[allow(
    clippy::cast_possible_truncation,
    reason = "a function has few parameters"
)]
pub const fn arity(parameters: usize, optional: usize) -> i32 {
    let words = (1 + parameters - optional) as i32;
    if optional == 0 { words } else { -words }
}

/// The schema of an entity's key. The example is the prefix if there is only one such entity.
pub fn key(prefix: &str, example: &str) -> String {
    let mut pattern = String::from("^");
    for letter in prefix.chars() {
        pattern.extend(r"\^$.|?*+()[]{}".contains(letter).then_some('\\'));
        pattern.push(letter);
    }
    match prefix == example {
        true => json!({"type": "string", "pattern": pattern, "x-single": true}).to_string(),
        false => json!({"type": "string", "pattern": pattern}).to_string(),
    }
}

/// Describes a route, and adds a parameter `?NAME` for each field of its query.
pub fn with_query<Query: JsonSchema>(
    generator: &mut SchemaGenerator,
    route: Describe,
) -> Signature {
    let (mut parameters, reply) = route(generator);
    let query = Query::json_schema(generator);
    let required = query.get("required").and_then(Value::as_array);
    let fields = query.get("properties").and_then(Value::as_object);
    for (name, schema) in fields.into_iter().flatten() {
        let mut schema = schema.as_object().cloned().unwrap_or_default();
        // The host treats a parameter without a default as required.
        if !required.is_some_and(|all| all.iter().any(|one| one == name)) {
            schema.entry("default").or_insert(Value::Null);
        }
        // Leaking is harmless: the instance that describes the types is discarded afterwards.
        parameters.push((format!("?{name}").leak(), Value::from(schema).to_string()));
    }
    (parameters, reply)
}

/// Builds a [`Describe`] from an optional key prefix, the parameters and the reply's type.
#[doc(hidden)]
#[macro_export]
macro_rules! describe_types {
    ($([$prefix:literal, $example:expr])? ($($arg:ident: $type:ty),*) -> $reply:ty) => {
        |generator| {
            #[allow(unused_imports, reason = "each type needs only one of the traits")]
            use $crate::app::types::{Known as _, Of, Unknown as _};
            let parameters = vec![
                $(("key", $crate::app::types::key($prefix, $example)),)?
                $((stringify!($arg), (&&Of::<$type>::NEW).schema(generator)),)*
            ];
            (parameters, (&&Of::<$reply>::NEW).schema(generator))
        }
    };
}

impl<E: Export> wit::Guest for E {
    fn describe_types() -> wit::Description {
        describe(&E::Vnode::APP)
    }
}

fn new_generator() -> SchemaGenerator {
    SchemaSettings::draft2020_12().into_generator()
}

/// Describes types that clients must not see. Each schema carries the named types itself.
fn describe_privately(describe: Describe) -> Signature {
    let mut generator = new_generator();
    let (mut parameters, mut reply) = describe(&mut generator);
    let named = Value::from(generator.take_definitions(true));
    let schemas = parameters
        .iter_mut()
        .map(|(_, one)| one)
        .chain([&mut reply]);
    for schema in schemas.filter(|one| one.contains("$ref")) {
        *schema = format!(r#"{{"anyOf":[{schema}],"$defs":{named}}}"#);
    }
    (parameters, reply)
}

pub(crate) fn describe(app: &App) -> wit::Description {
    let mut generator = new_generator();
    let calls = app.all_policies();
    let calls = calls.map(|one| {
        (
            one.name.into(),
            one.types,
            one.visibility >= Visibility::Public,
        )
    });
    let routes = app
        .routes
        .iter()
        .map(|one| (one.procedure(), one.types, true));
    let calls = calls
        .chain(routes)
        .filter_map(|(name, types, is_public)| match is_public {
            true => Some((name, types?(&mut generator))),
            false => Some((name, describe_privately(types?))),
        });
    let tables = app.all_commands().flat_map(|one| one.tables).map(|table| {
        let indexes = (table.indexes)()
            .into_iter()
            .map(|name| (name, "{}".into()));
        let (_, mut record) = describe_privately(table.record);
        if let ([_, ..], Ok(Value::Object(mut schema))) = (table.renamed, record.parse()) {
            schema.insert("x-renamed".into(), table.renamed.iter().copied().collect());
            record = Value::from(schema).to_string();
        }
        (format!("table:{}", table.name), (indexes.collect(), record))
    });
    let queues = app.all_queues().map(|queue| {
        let name = format!("queue:{}", queue.procedure.policy.name);
        (name, (Vec::new(), (queue.limits)().into_json()))
    });
    let results = app.all_workflows().map(|workflow| {
        let name = format!("result:{}", workflow.procedure.policy.name);
        (name, describe_privately(workflow.result))
    });
    let all = calls.chain(tables).chain(queues).chain(results);
    let signatures = all.map(|(name, (parameters, reply))| {
        let named = |(name, schema): (&str, _)| (name.replace("r#", ""), schema);
        wit::Signature {
            name,
            parameters: parameters.into_iter().map(named).collect(),
            reply,
        }
    });
    let signatures = signatures.collect();
    let definitions = generator.take_definitions(true).into_iter();
    wit::Description {
        signatures,
        definitions: Vec::from_iter(definitions.map(|(name, schema)| (name, schema.to_string()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::web::{Request, Response};

    #[derive(JsonSchema)]
    #[schemars(crate = "schemars")]
    #[allow(dead_code, reason = "only its schema is used")]
    struct Filter {
        owner: String,
        tag: Option<String>,
    }

    async fn list(_: Request) -> crate::Result<Response> {
        Ok(Response::plain(""))
    }

    crate::workflows! {
        const WORKFLOWS;

        /// Return a number
        #[workflow]
        async fn count(id: String, more: usize) -> crate::Result<usize> {
            Ok(id.len() + more)
        }

        /// Return a value whose type has no name
        #[workflow]
        async fn hide(id: String) -> crate::Result<impl serde::Serialize> {
            Ok(id)
        }
    }

    #[test]
    fn the_result_of_a_workflow_is_described_if_it_has_a_schema() {
        let described = describe(&const { App::new().workflows(&[WORKFLOWS]) }).signatures;
        let reply = |name| &described.iter().find(|one| one.name == name).unwrap().reply;
        assert!(reply("result:COUNT").contains("integer"));
        assert_eq!(reply("result:HIDE"), "{}");
    }

    #[test]
    fn each_field_of_a_query_is_a_parameter_of_its_route() {
        const ROUTES: &[crate::app::Route] = crate::routes![
            GET "/a" (?Filter) => list,
            GET "/b" (?Filter => bool) => list,
            PUT "/c" (?Filter, bool => bool) => list,
        ];
        for route in ROUTES {
            let (parameters, _) = route.types.unwrap()(&mut new_generator());
            let required =
                |(name, schema): &(&'static str, String)| (*name, !schema.contains("default"));
            let mut expected = Vec::from_iter((route.method == "PUT").then_some(("body", true)));
            expected.extend([("?owner", true), ("?tag", false)]);
            assert_eq!(Vec::from_iter(parameters.iter().map(required)), expected);
        }
    }
}
