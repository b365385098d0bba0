//! Replaces the keys of renamed fields in one JSON or RESP value.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::FieldNames;
use super::types::{Type, stored_names};
use crate::app::Manifest;
use crate::resp::value::Value;

/// Maps each name that only other versions use to this version's names for the same fields. There
/// are several if the name was renamed in several tables.
#[derive(Debug)]
pub(super) struct OwnNames(BTreeMap<String, BTreeSet<String>>);

impl OwnNames {
    /// `None` if the fields of the guest's tables have no other names.
    pub(super) fn of(manifest: &Manifest, history: &FieldNames) -> Option<OwnNames> {
        let mut own_names = BTreeMap::<_, BTreeSet<_>>::new();
        for (table_name, table) in &manifest.tables {
            let fields = stored_names(table, &manifest.definitions);
            for (&name, &stored) in &fields {
                let others = history.of_field(table_name, stored).chain([stored]);
                for other in others.filter(|other| !fields.contains_key(other)) {
                    (own_names.entry(other.to_owned()).or_default()).insert(name.to_owned());
                }
            }
        }
        (!own_names.is_empty()).then_some(OwnNames(own_names))
    }

    /// This version's names of the renamed fields.
    pub(super) fn all(&self) -> BTreeSet<&str> {
        self.0.values().flatten().map(String::as_str).collect()
    }

    pub(super) fn is_renamed(&self, field: &str) -> bool {
        self.0.values().any(|own| own.contains(field))
    }

    /// Spares the parsing of nearly all values, which have this version's names.
    pub(super) fn may_occur_in(&self, bytes: &[u8]) -> bool {
        let text = String::from_utf8_lossy(bytes);
        // JSON may write a name with escapes, as Python does for letters outside ASCII.
        let is_plain = |name: &str| {
            name.bytes()
                .all(|one| one.is_ascii_alphanumeric() || one == b'_')
        };
        (self.0.keys()).any(|name| text.contains(name) || !is_plain(name))
    }

    pub(super) fn json(&self, declared: &Type<'_>, json: &str) -> Option<String> {
        self.json_part(declared, json, json)
    }

    /// Translates `part`, which is a slice of `json`. It replaces only the keys, because parsing
    /// and printing the rest could round a number.
    pub(super) fn json_part(&self, declared: &Type<'_>, json: &str, part: &str) -> Option<String> {
        let mut edits = Vec::new();
        self.find_edits(declared, part, &mut edits);
        edits.first()?;
        let (mut translated, mut copied) = (String::new(), 0);
        for (key, replacement) in edits {
            let start = key.as_ptr().addr() - json.as_ptr().addr();
            translated += json.get(copied..start)?;
            translated += &replacement;
            copied = start + key.len();
        }
        Some(translated + json.get(copied..)?)
    }

    /// Lists the keys to replace in their order, each as a slice of `json` and with its new text.
    fn find_edits<'j>(
        &self,
        declared: &Type<'_>,
        json: &'j str,
        edits: &mut Vec<(&'j str, String)>,
    ) {
        let is_nested = |json: &str| json.starts_with(['{', '[']);
        if json.trim_ascii_start().starts_with('[') {
            let items: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
            for (nth, item) in items.iter().map(|one| one.get()).enumerate() {
                if is_nested(item)
                    && let Some(inner) = declared.item(nth)
                {
                    self.find_edits(&inner, item, edits);
                }
            }
            return;
        }
        let members = members_of(json);
        let text = |json: &str| serde_json::from_str::<String>(json).ok();
        let keys = Vec::from_iter(members.iter().map(|(key, _)| text(key).unwrap_or_default()));
        let value_at = |position| text(members.get::<usize>(position)?.1);
        let (object, own_names, keeps_keys) = self.own_names_in(declared, &keys, value_at);
        for ((&(raw_key, value), key), own_name) in members.iter().zip(&keys).zip(own_names) {
            match own_name.map(serde_json::Value::from) {
                // A copy is not translated further. That could double the size at each level.
                Some(name) if keeps_keys => {
                    edits.push((raw_key, format!("{name}:{value},{raw_key}")));
                    continue;
                }
                Some(name) => edits.push((raw_key, name.to_string())),
                None => {}
            }
            if is_nested(value)
                && let Some(inner) = object.member(own_name.unwrap_or(key))
            {
                self.find_edits(&inner, value, edits);
            }
        }
    }

    /// Returns whether it has changed the value. A verbatim string holds JSON, whereas a bulk
    /// string is the user's text.
    pub(super) fn value(&self, declared: &Type<'_>, value: &mut Value) -> bool {
        let mut has_changed = false;
        match value {
            Value::Array(items) | Value::Set(items) => {
                for (nth, item) in items.iter_mut().enumerate() {
                    has_changed |=
                        (declared.item(nth)).is_some_and(|inner| self.value(&inner, item));
                }
            }
            Value::Map(members) => has_changed = self.map(declared, members),
            Value::Verbatim { text, .. } => {
                if let Some(translated) = self.json(declared, text) {
                    (*text, has_changed) = (translated, true);
                }
            }
            _ => {}
        }
        has_changed
    }

    fn map(&self, declared: &Type<'_>, members: &mut Vec<(Value, Value)>) -> bool {
        let text = |value: &Value| value.as_str().map(String::from);
        let keys = Vec::from_iter(members.iter().map(|(key, _)| text(key).unwrap_or_default()));
        let value_at = |position| text(&members.get::<usize>(position)?.1);
        let (object, own_names, keeps_keys) = self.own_names_in(declared, &keys, value_at);
        let (mut has_changed, mut copies) = (false, Vec::new());
        for (((raw_key, value), key), own_name) in members.iter_mut().zip(&keys).zip(own_names) {
            has_changed |= own_name.is_some();
            match own_name.map(Value::bulk) {
                Some(name) if keeps_keys => {
                    copies.push((name, value.clone()));
                    continue;
                }
                Some(name) => *raw_key = name,
                None => {}
            }
            let inner = object.member(own_name.unwrap_or(key));
            has_changed |= inner.is_some_and(|inner| self.value(&inner, value));
        }
        members.append(&mut copies);
        has_changed
    }

    /// The type of an object, the new name of each of its keys that gets one, and whether those
    /// keys must stay as well. The type must declare that name and not the key, and the object must
    /// lack it. So no value that the guest could read is replaced. `text_at` returns the member at
    /// a position, if that is a string.
    fn own_names_in<'t>(
        &self,
        declared: &Type<'t>,
        keys: &[String],
        text_at: impl Fn(usize) -> Option<String>,
    ) -> (Type<'t>, Vec<Option<&str>>, bool) {
        let is_name_of = |key: &String, field: &str| {
            key == field || self.0.get(key).is_some_and(|own| own.contains(field))
        };
        let object = declared.object(
            |tag| text_at(keys.iter().position(|key| is_name_of(key, tag))?),
            |field| keys.iter().any(|key| is_name_of(key, field)),
        );
        let mut present = BTreeSet::from_iter(keys.iter().map(String::as_str));
        let own_name = |key: &String| {
            let names = (self.0.get(key)).filter(|_| !object.takes(key))?;
            let mut declared = names.iter().filter(|name| object.declares(name));
            declared
                .find(|name| present.insert(name))
                .map(String::as_str)
        };
        let own_names = Vec::from_iter(keys.iter().map(own_name));
        let is_field = |(key, own): (&String, &Option<_>)| own.is_some() || object.declares(key);
        let keeps_keys = object.keeps_keys(|| keys.iter().zip(&own_names).all(is_field));
        (object, own_names, keeps_keys)
    }
}

/// Splits a JSON object into the text of each key and value. Anything else has no members.
pub(super) fn members_of(json: &str) -> Vec<(&str, &str)> {
    let members = serde_json::Deserializer::from_str(json).deserialize_map(Members);
    members.unwrap_or_default()
}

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
