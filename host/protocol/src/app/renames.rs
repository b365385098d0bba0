//! Lets a guest read values that call a table's field by another name.
//!
//! After `subject` is renamed to `headline`, values with either name are in use: both versions run
//! during a rollout, timers and workflows store their arguments, and browsers keep old pages open.
//! A reader that misses its own name would silently use the field's default. The host therefore
//! translates each value just before a guest reads it, guided by the type that this guest declares
//! for it. Stored and replicated values never change, and the sender's version need not be known.

mod history;
#[cfg(test)]
mod tests;
mod types;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::Value as Schema;
use serde_json::value::RawValue;

pub use self::history::FieldNames;
use self::types::Type;
use super::atomic::{self, ATOMIC};
use super::{Manifest, Signature};
use crate::resp::Protocol;
use crate::resp::value::Value;
use crate::resp::wire::ReplyLimits;

/// Bounds the recursion through recursive types. `serde_json` has the same limit.
const DEPTH_MAX: usize = 128;

/// Translates values for one version of a guest. Each method returns `None` if it changes nothing.
#[derive(Debug)]
pub struct Renames {
    /// Maps a name that other versions use to this version's names for the same fields.
    own_names: BTreeMap<String, BTreeSet<String>>,
    /// The guest's signatures that may have such a field.
    signatures: BTreeMap<String, Signature>,
    definitions: BTreeMap<String, Schema>,
}

/// What a reply comes from.
#[derive(Clone, Debug)]
pub enum Callee {
    /// A command or a procedure.
    One(String),
    /// The parts of a transaction, whose reply is an array of theirs.
    Several(Vec<Callee>),
}

impl Callee {
    /// The callee of a procedure's or a workflow's call.
    pub fn of(command: &str, args: &[Vec<u8>]) -> Callee {
        if command != ATOMIC {
            return Callee::One(command.into());
        }
        let commands = atomic::commands(args).into_iter().flatten();
        Callee::Several(commands.map(|(name, _)| Callee::One(name.into())).collect())
    }
}

impl Renames {
    /// The translation for the guest with this manifest. `None` if it needs none.
    pub fn of(manifest: &Manifest, history: &FieldNames) -> Option<Renames> {
        let mut own_names = BTreeMap::<_, BTreeSet<_>>::new();
        for (table_name, table) in &manifest.tables {
            let declared = BTreeSet::from_iter(table.fields().map(|(name, ..)| name));
            for (name, stored, _) in table.fields() {
                let others = history.of_field(table_name, stored).chain([stored]);
                for other in others.filter(|other| !declared.contains(other)) {
                    (own_names.entry(other.to_owned()).or_default()).insert(name.to_owned());
                }
            }
        }
        if own_names.is_empty() {
            return None;
        }
        let renamed = BTreeSet::from_iter(own_names.values().flatten().map(String::as_str));
        let is_affected = |signature: &Signature| {
            let parameters = signature.parameters.iter().map(|(_, schema)| schema);
            (parameters.chain([&signature.reply]))
                .any(|schema| types::has_field(schema, &manifest.definitions, &renamed))
        };
        let affected = manifest.signatures.iter();
        let affected = affected.filter(|(_, signature)| is_affected(signature));
        let signatures = BTreeMap::from_iter(affected.map(|(n, s)| (n.clone(), s.clone())));
        (!signatures.is_empty()).then(|| Renames {
            own_names,
            signatures,
            definitions: manifest.definitions.clone(),
        })
    }

    /// Translates the arguments of a command, a procedure or a workflow.
    pub fn arguments(&self, call: &str, args: &[impl AsRef<[u8]>]) -> Option<Vec<Vec<u8>>> {
        let mut translated = None;
        let parameters = self.signature(call)?.parameters.iter();
        for (position, ((_, schema), arg)) in parameters.zip(args).enumerate() {
            if let Some(json) = self.document(schema, arg.as_ref()) {
                let copy = || Vec::from_iter(args.iter().map(|arg| arg.as_ref().to_vec()));
                *translated.get_or_insert_with(copy).get_mut(position)? = json.into_bytes();
            }
        }
        translated
    }

    /// Translates the body of a request to a route's procedure, if it is JSON.
    pub fn body(&self, route: &str, body: &[u8]) -> Option<Vec<u8>> {
        let mut parameters = self.signature(route)?.parameters.iter();
        let (_, schema) = parameters.find(|(name, _)| name == "body")?;
        self.document(schema, body).map(String::into_bytes)
    }

    /// Translates the JSON that a route's procedure returns: a response, or a socket's state.
    pub fn response(&self, route: &str, json: &[u8]) -> Option<String> {
        self.document(&self.signature(route)?.reply, json)
    }

    /// Translates a RESP3 reply.
    pub fn reply(&self, callee: &Callee, reply: &[u8]) -> Option<Vec<u8>> {
        if !self.affects(callee) || !self.may_occur_in(reply) {
            return None;
        }
        let mut value = Value::parse(reply, &ReplyLimits::default()).ok()?;
        self.reply_value(callee, &mut value).then(|| {
            let mut encoded = Vec::new();
            value.encode(Protocol::Resp3, &mut encoded);
            encoded
        })
    }

    fn affects(&self, callee: &Callee) -> bool {
        match callee {
            Callee::One(name) => self.signature(name).is_some(),
            Callee::Several(parts) => parts.iter().any(|part| self.affects(part)),
        }
    }

    /// Returns whether it has changed the reply.
    fn reply_value(&self, callee: &Callee, reply: &mut Value) -> bool {
        match (callee, reply) {
            (Callee::One(name), reply) => (self.signature(name))
                .and_then(|signature| Type::of(&signature.reply, &self.definitions))
                .is_some_and(|declared| self.value(&declared, reply)),
            (Callee::Several(parts), Value::Array(replies)) => {
                let pairs = parts.iter().zip(replies);
                let changed = pairs.map(|(part, reply)| self.reply_value(part, reply));
                changed.fold(false, |any, one| any | one)
            }
            (Callee::Several(_), _) => false,
        }
    }

    fn signature(&self, name: &str) -> Option<&Signature> {
        // A guest may spell the command that it calls in lower case.
        let in_any_case =
            || (self.signatures.iter()).find(|(one, _)| one.eq_ignore_ascii_case(name));
        (self.signatures.get(name)).or_else(|| Some(in_any_case()?.1))
    }

    /// Spares the parsing of nearly all values, which have this version's names.
    fn may_occur_in(&self, bytes: &[u8]) -> bool {
        let text = String::from_utf8_lossy(bytes);
        // JSON may write a name with escapes, as Python does for letters outside ASCII.
        let is_plain = |name: &str| {
            name.bytes()
                .all(|one| one.is_ascii_alphanumeric() || one == b'_')
        };
        (self.own_names.keys()).any(|name| text.contains(name) || !is_plain(name))
    }

    fn document(&self, schema: &Schema, bytes: &[u8]) -> Option<String> {
        let is_nested = matches!(bytes.trim_ascii_start(), [b'{' | b'[', ..]);
        if !is_nested || !self.may_occur_in(bytes) {
            return None;
        }
        let declared = Type::of(schema, &self.definitions)?;
        self.json(&declared, str::from_utf8(bytes).ok()?)
    }

    /// Replaces only the keys. Parsing and printing the rest could round a number.
    fn json(&self, declared: &Type<'_>, json: &str) -> Option<String> {
        let mut keys = Vec::new();
        self.find_keys(declared, json, &mut keys);
        keys.first()?;
        let (mut translated, mut copied) = (String::new(), 0);
        for (key, own_name) in keys {
            let start = key.as_ptr().addr() - json.as_ptr().addr();
            translated += json.get(copied..start)?;
            translated += &Schema::from(own_name).to_string();
            copied = start + key.len();
        }
        Some(translated + json.get(copied..)?)
    }

    /// Lists the keys to replace in their order, each as a slice of `json` and with its new name.
    fn find_keys<'j, 's>(
        &'s self,
        declared: &Type<'_>,
        json: &'j str,
        found: &mut Vec<(&'j str, &'s str)>,
    ) {
        let is_nested = |json: &str| json.starts_with(['{', '[']);
        if json.trim_ascii_start().starts_with('[') {
            let items: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
            for (nth, item) in items.iter().map(|one| one.get()).enumerate() {
                if is_nested(item)
                    && let Some(inner) = declared.item(nth)
                {
                    self.find_keys(&inner, item, found);
                }
            }
            return;
        }
        let members = serde_json::Deserializer::from_str(json).deserialize_map(Members);
        let members = members.unwrap_or_default();
        let text = |json: &str| serde_json::from_str::<String>(json).ok();
        let keys = Vec::from_iter(members.iter().map(|(key, _)| text(key).unwrap_or_default()));
        let object =
            declared.object(|tag| text(members.get(keys.iter().position(|key| key == tag)?)?.1));
        let own_names = self.own_names_in(&object, &keys);
        for ((&(raw_key, value), key), own_name) in members.iter().zip(&keys).zip(own_names) {
            found.extend(own_name.map(|name| (raw_key, name)));
            if is_nested(value)
                && let Some(inner) = object.member(own_name.unwrap_or(key))
            {
                self.find_keys(&inner, value, found);
            }
        }
    }

    /// Returns whether it has changed the value. A verbatim string holds JSON, whereas a bulk
    /// string is the user's text.
    fn value(&self, declared: &Type<'_>, value: &mut Value) -> bool {
        let mut has_changed = false;
        match value {
            Value::Array(items) | Value::Set(items) => {
                for (nth, item) in items.iter_mut().enumerate() {
                    has_changed |=
                        (declared.item(nth)).is_some_and(|inner| self.value(&inner, item));
                }
            }
            Value::Map(members) => {
                let text = |value: &Value| value.as_str().map(String::from);
                let keys =
                    Vec::from_iter(members.iter().map(|(key, _)| text(key).unwrap_or_default()));
                let object = declared
                    .object(|tag| text(&members.get(keys.iter().position(|key| key == tag)?)?.1));
                let own_names = self.own_names_in(&object, &keys);
                for (((raw_key, value), key), own_name) in
                    members.iter_mut().zip(&keys).zip(own_names)
                {
                    if let Some(name) = own_name {
                        (*raw_key, has_changed) = (Value::bulk(name), true);
                    }
                    let inner = object.member(own_name.unwrap_or(key));
                    has_changed |= inner.is_some_and(|inner| self.value(&inner, value));
                }
            }
            Value::Verbatim { text, .. } => {
                if let Some(translated) = self.json(declared, text) {
                    (*text, has_changed) = (translated, true);
                }
            }
            _ => {}
        }
        has_changed
    }

    /// The new name of each key of an object, if it gets one. The type must declare that name and
    /// not the key, and the object must lack it. So no value that the guest could read is replaced.
    fn own_names_in(&self, object: &Type<'_>, keys: &[String]) -> Vec<Option<&str>> {
        let mut given = BTreeSet::new();
        let own_name = |key: &String| {
            let names = (self.own_names.get(key)).filter(|_| !object.takes(key))?;
            let mut missing = names
                .iter()
                .filter(|name| object.declares(name) && !keys.contains(name));
            missing.find(|name| given.insert(*name)).map(String::as_str)
        };
        keys.iter().map(own_name).collect()
    }
}

/// Splits a JSON object into the text of each key and value.
struct Members;

impl<'j> Visitor<'j> for Members {
    type Value = Vec<(&'j str, &'j str)>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'j>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while let Some((key, value)) = map.next_entry::<&RawValue, &RawValue>()? {
            members.push((key.get(), value.get()));
        }
        Ok(members)
    }
}
