//! Reads the types that a guest declares for its clients; see wit/signatures.wit.

use serde_json::Value;
use vnode_protocol::app::{Manifest, Signature};

use crate::optional_exports::signature_types::Description;

/// The limit on all schemas of a guest together.
const BYTES_MAX: usize = 1 << 20;

/// Validates the types, and adds them to the manifest.
pub(crate) fn declare(description: Description, manifest: &mut Manifest) -> Result<(), String> {
    let mut bytes = 0;
    let mut parse = |name: &str, schema: &str| {
        bytes += name.len() + schema.len();
        if bytes > BYTES_MAX {
            return Err(format!(
                "the types of a guest are limited to {BYTES_MAX} bytes"
            ));
        }
        let parsed = serde_json::from_str(schema).ok();
        let parsed = parsed.filter(|one: &Value| one.is_object() || one.is_boolean());
        parsed.ok_or_else(|| format!("the type of {name:.64?} is not a JSON Schema"))
    };
    for (name, schema) in description.definitions {
        let schema = parse(&name, &schema)?;
        manifest.definitions.insert(name, schema);
    }
    for one in description.signatures {
        let parameter =
            |(name, schema): (String, String)| parse(&name, &schema).map(|one| (name, one));
        let signature = Signature {
            parameters: one
                .parameters
                .into_iter()
                .map(parameter)
                .collect::<Result<_, _>>()?,
            reply: parse(&one.name, &one.reply)?,
        };
        manifest.signatures.insert(one.name, signature);
    }
    Ok(())
}
