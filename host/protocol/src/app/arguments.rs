//! Checks the arguments of a call against its signature, without running the guest.
//!
//! A guest may check more than its JSON Schemas say, and `schema` knows only the common keywords.
//! So an argument is refused only if its schema clearly excludes it. No error quotes a value, which
//! may be confidential.

pub(super) mod schema;

use serde_json::Value;

use self::schema::{Patterns, Validator};
use super::Manifest;
use super::renames::{FieldNames, Renames};

/// Checks calls of one guest.
pub struct Arguments<'a> {
    manifest: &'a Manifest,
    renames: Option<Renames>,
    patterns: Patterns,
}

impl<'a> Arguments<'a> {
    /// A checker for the guest with this manifest. Like that guest, it also accepts the `names`
    /// that other versions have for renamed fields.
    pub fn of(manifest: &'a Manifest, names: &FieldNames) -> Arguments<'a> {
        Arguments {
            manifest,
            renames: Renames::of(manifest, names),
            patterns: Patterns::default(),
        }
    }

    /// Checks the first arguments of a command, procedure or workflow. The descriptor says how many
    /// it needs at least. Anything without a signature takes any arguments.
    ///
    /// # Errors
    /// Names the first argument that is refused, and says why.
    pub fn check(&mut self, name: &str, args: &[impl AsRef<[u8]>]) -> Result<(), String> {
        match self
            .renames
            .as_ref()
            .and_then(|all| all.arguments(name, args))
        {
            None => self.check_translated(name, args),
            Some(args) => self.check_translated(name, &args),
        }
    }

    fn check_translated(&mut self, name: &str, args: &[impl AsRef<[u8]>]) -> Result<(), String> {
        let Some(signature) = self.manifest.signatures.get(name) else {
            return Ok(());
        };
        if args.len() > signature.parameters.len() {
            return Err("it has too many arguments".into());
        }
        for ((parameter, schema), arg) in signature.parameters.iter().zip(args) {
            let text = String::from_utf8_lossy(arg.as_ref());
            let mut validator =
                Validator::new(schema, &self.manifest.definitions, &mut self.patterns);
            // A string is sent as its bare text. A client may also write a choice or an optional
            // string in that way.
            let is_text =
                schema["type"] == "string" && schema.get("enum").or(schema.get("const")).is_none();
            let json = serde_json::from_str::<Value>(&text)
                .ok()
                .filter(|_| !is_text);
            let as_text = validator.check(&Value::from(text));
            let checked = match json {
                Some(json) if as_text.is_err() => validator.check(&json),
                _ => as_text,
            };
            checked.map_err(|why| format!("the argument {parameter:.64}{why}"))?;
        }
        Ok(())
    }
}

/// Whether a call's parameters may differ between two guests.
pub fn may_differ(old: &Manifest, new: &Manifest, name: &str) -> bool {
    let Some(after) = new.signatures.get(name) else {
        return false;
    };
    let before = old.signatures.get(name).map(|one| &one.parameters);
    let has_reference = || {
        after
            .parameters
            .iter()
            .any(|(_, one)| one.to_string().contains("$ref"))
    };
    before != Some(&after.parameters) || old.definitions != new.definitions && has_reference()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::app::Signature;

    fn manifest(schema: Value) -> Manifest {
        let signature = Signature {
            parameters: vec![("a".into(), schema)],
            reply: json!({}),
        };
        let item = json!({
            "type": "object",
            "properties": {
                "n": {"type": "integer"},
                "d": {"default": 1},
                "next": {"$ref": "#/$defs/Item"},
            },
            "required": ["n", "d"],
        });
        Manifest {
            signatures: [("RUN".into(), signature)].into(),
            definitions: [("Item".into(), item)].into(),
            ..Manifest::default()
        }
    }

    #[test]
    fn an_argument_is_refused_only_if_its_schema_excludes_it() {
        let (item, text) = (json!({"$ref": "#/$defs/Item"}), json!({"type": "string"}));
        let private = json!({"anyOf": [item], "$defs": {"Item": {"type": "boolean"}}});
        let strict = json!({"properties": {"x": text}, "additionalProperties": false});
        let tuple = json!({"prefixItems": [text], "items": {"type": "integer"}, "maxItems": 2});
        let table = [
            (
                json!({"type": "integer", "minimum": 1}),
                "5",
                "five",
                " must be of type integer",
            ),
            (
                json!({"type": "integer"}),
                "5.0",
                "5.5",
                " must be of type integer",
            ),
            (
                json!({"type": "number", "exclusiveMinimum": 0}),
                "0.1",
                "0",
                " must be above 0",
            ),
            (
                json!({"type": "integer", "format": "uint8"}),
                "255",
                "256",
                " does not fit uint8",
            ),
            (
                json!({"type": ["integer", "null"]}),
                "null",
                "true",
                " must be of type integer or null",
            ),
            (
                json!({"type": "string", "pattern": r"^box\.:"}),
                "box.:a",
                "BOX.:a",
                r#" must start with "box.:""#,
            ),
            (
                json!({"type": "string", "pattern": r"^[a-z]+\d$"}),
                "Ab1",
                "ab",
                r" must match ^[a-z]+\d$",
            ),
            (
                json!({"type": "string", "maxLength": 2}),
                "é😀",
                "123",
                " must have at most 2 characters",
            ),
            (
                json!({"type": "string", "enum": ["a", "b"]}),
                "a",
                "c",
                r#" must be one of ["a","b"]"#,
            ),
            (
                json!({"type": "string", "const": "a"}),
                "\"a\"",
                "\"b\"",
                r#" must be "a""#,
            ),
            (
                json!({"anyOf": [{"type": "integer"}, {"type": "null"}]}),
                "1",
                "x",
                " must be of type integer",
            ),
            (
                item.clone(),
                r#"{"n":1,"x":2}"#,
                r#"{"n":1,"next":{}}"#,
                ".next lacks the field n",
            ),
            (private, "true", r#"{"n":1}"#, " must be of type boolean"),
            (
                json!({"allOf": [strict, {"type": "object"}]}),
                r#"{"x":""}"#,
                r#"{"y":1}"#,
                " has an unknown field",
            ),
            (
                json!({"allOf": [tuple, {"type": "array"}]}),
                r#"["",1]"#,
                r#"["",""]"#,
                "[1] must be of type integer",
            ),
        ];
        for (schema, good, bad, why) in table {
            let manifest = manifest(schema);
            let mut arguments = Arguments::of(&manifest, &FieldNames::default());
            assert_eq!(arguments.check("RUN", &[good]), Ok(()), "{good}");
            assert_eq!(
                arguments.check("RUN", &[bad]),
                Err(format!("the argument a{why}"))
            );
            assert!(arguments.check("RUN", &[good, good]).is_err());
            assert_eq!(arguments.check("UNTYPED", &[bad, bad]), Ok(()));
        }
    }

    #[test]
    fn what_cannot_be_judged_is_accepted() {
        let endless = json!({"anyOf": [{"$ref": "#"}, {"$ref": "#"}]});
        for schema in [
            endless,
            json!({"allOf": [{"$ref": "#"}, {"$ref": "#"}]}),
            json!({"$ref": "#/$defs/Missing"}),
            json!({"type": "string", "pattern": "^(?!x)"}),
            json!({"type": "string", "format": "email"}),
            json!(true),
        ] {
            assert_eq!(
                Arguments::of(&manifest(schema), &FieldNames::default()).check("RUN", &["x"]),
                Ok(())
            );
        }
    }

    #[test]
    fn a_changed_definition_matters_only_to_calls_with_a_reference() {
        for (schema, differs) in [(json!({"$ref": "#/$defs/Item"}), true), (json!({}), false)] {
            let (old, mut new) = (manifest(schema.clone()), manifest(schema));
            assert!(!may_differ(&old, &new, "RUN"));
            new.definitions.insert("Item".into(), json!({}));
            assert_eq!(may_differ(&old, &new, "RUN"), differs);
        }
    }
}
