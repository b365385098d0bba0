//! Describes the types in a guest's signatures as JSON Schema, and implements the WIT interface
//! `signatures` for any guest.

use std::marker::PhantomData;

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::json;

use super::App;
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

/// The schema of an entity's key.
pub fn key(prefix: &str) -> String {
    let mut pattern = String::from("^");
    for letter in prefix.chars() {
        pattern.extend(r"\^$.|?*+()[]{}".contains(letter).then_some('\\'));
        pattern.push(letter);
    }
    json!({"type": "string", "pattern": pattern}).to_string()
}

/// Builds a [`Describe`] from an optional key prefix, the parameters and the reply's type.
#[doc(hidden)]
#[macro_export]
macro_rules! describe_types {
    ($([$prefix:literal])? ($($arg:ident: $type:ty),*) -> $reply:ty) => {
        |generator| {
            #[allow(unused_imports, reason = "each type needs only one of the traits")]
            use $crate::app::types::{Known as _, Of, Unknown as _};
            let parameters = vec![
                $(("key", $crate::app::types::key($prefix)),)?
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

pub(crate) fn describe(app: &App) -> wit::Description {
    let mut generator = SchemaSettings::draft2020_12().into_generator();
    let calls = app.all_policies().map(|one| (one.name.into(), one.types));
    let routes = app.routes.iter().map(|one| (one.procedure(), one.types));
    let signatures = calls.chain(routes).filter_map(|(name, types)| {
        let (parameters, reply) = types?(&mut generator);
        let named = |(name, schema): (&str, _)| (name.replace("r#", ""), schema);
        Some(wit::Signature {
            name,
            parameters: parameters.into_iter().map(named).collect(),
            reply,
        })
    });
    let signatures = signatures.collect();
    let definitions = generator.take_definitions(true).into_iter();
    wit::Description {
        signatures,
        definitions: Vec::from_iter(definitions.map(|(name, schema)| (name, schema.to_string()))),
    }
}
