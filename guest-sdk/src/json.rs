//! Typed values through serde, stored as JSON. Needs the feature `json`.
//!
//! JSON lets guests in other languages and later versions read the same rows: a new field only
//! needs `#[serde(default)]`.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::args::{Arg, Args};
use crate::{Error, Result, store};

/// A [`commands!`](crate::commands) parameter whose argument is parsed as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Json<T>(pub T);

/// Reads and decodes the JSON value of `key`, if it has one. Fails if the value is not a valid `T`.
pub fn get<T: DeserializeOwned>(key: impl AsRef<[u8]>) -> Result<Option<T>> {
    let key = key.as_ref();
    let invalid = |why| {
        Error::err(format!(
            "the value of '{}' cannot be decoded from JSON: {why}",
            key.escape_ascii()
        ))
    };
    let decode = |value: crate::Bytes| serde_json::from_slice(&value).map_err(invalid);
    store::get(key)?.map(decode).transpose()
}

/// Stores `value` under `key`.
pub fn put(key: impl AsRef<[u8]>, value: &impl Serialize) -> Result<()> {
    store::put(key, encode(value)?)
}

/// Serializes a value as JSON, for a reply or for [`store::put_for`].
pub fn encode(value: &impl Serialize) -> Result<Vec<u8>> {
    serde_json::to_vec(value).map_err(|why| Error::err(format!("cannot encode as JSON: {why}")))
}

/// Parses JSON bytes, such as the value of a [`Row`](store::Row).
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    serde_json::from_slice(bytes).map_err(|why| Error::err(format!("invalid JSON: {why}")))
}

impl<T: DeserializeOwned> Arg<'_> for Json<T> {
    fn take(args: &mut Args<'_>) -> Result<Self> {
        decode(args.word()?).map(Json)
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;
    use crate::args::Key;
    use crate::prelude::*;
    use crate::testing::TestVnode;

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Cart {
        items: Vec<String>,
    }

    #[derive(Default)]
    struct Carts;

    crate::commands! {
        impl Carts {
            /// Add items
            #[write]
            fn add(&mut self, cart: Key, items: Json<Vec<String>>) -> Result<Vec<u8>> {
                let mut stored: Cart = get(cart)?.unwrap_or_default();
                stored.items.extend(items.0);
                put(cart, &stored)?;
                encode(&stored)
            }
        }
    }

    impl Vnode for Carts {
        const NAME: &'static str = "carts";
        const CONSISTENCY: Consistency = Consistency::Strong;
        const COMMANDS: &'static [CommandSpec] = Self::SPECS;

        fn handle(&mut self, command: &Command) -> Result<Reply> {
            self.dispatch(command)
        }
    }

    #[test]
    fn json_arguments_and_stored_values_are_decoded_and_invalid_json_is_rejected() {
        let mut carts = TestVnode::<Carts>::new();
        carts.call(["ADD", "c", r#"["tea"]"#]).unwrap();
        let reply = carts.call(["ADD", "c", r#"["jam"]"#]).unwrap();
        assert_eq!(reply, r#"{"items":["tea","jam"]}"#);
        let error = carts.call("ADD c 7").unwrap_err();
        assert!(error.message().starts_with("invalid JSON: "), "{error}");
    }

    #[test]
    fn reading_json_of_the_wrong_type_fails_with_an_error_that_names_the_key() {
        store::put("c", "7").unwrap();
        let error = get::<Cart>("c").unwrap_err();
        let expected = "the value of 'c' cannot be decoded from JSON: ";
        assert!(error.message().starts_with(expected), "{error}");
    }
}
