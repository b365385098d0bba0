//! Lets a procedure and the commands that it calls disagree on the name of a table's field.
//!
//! During a rollout, either version may run the procedure, and either may run each command. If the
//! new version renames `subject` to `headline`, a reader that misses its own name would silently
//! use the field's default. Records in arguments and replies therefore carry the value under both
//! names, and each version ignores the name that it does not know.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::value::RawValue;

use super::atomic::ATOMIC;
use crate::resp::Protocol;
use crate::resp::value::Value;
use crate::resp::wire::ReplyLimits;

/// Bounds the recursion. JSON that is nested deeper is left alone.
const DEPTH_MAX: usize = 128;

/// The types with renamed fields that each command takes and returns.
#[derive(Debug, Default)]
pub struct Renames {
    /// By the command's name, and then by the argument's position.
    pub(super) arguments: BTreeMap<String, BTreeMap<usize, Vec<RenamedType>>>,
    pub(super) replies: BTreeMap<String, Vec<RenamedType>>,
}

/// An object type. Each array has the old version's part first.
#[derive(Debug)]
pub(super) struct RenamedType {
    pub(super) fields: [BTreeSet<String>; 2],
    pub(super) required: [BTreeSet<String>; 2],
    pub(super) names: Vec<[String; 2]>,
}

impl RenamedType {
    /// The names to add to an object with these keys, each after the key whose value it gets. An
    /// object of another type gets none, even if it has one of the names.
    fn missing_names<'a>(&'a self, keys: &BTreeSet<&str>) -> Vec<(&'a str, &'a str)> {
        let fits = |(fields, required): (&BTreeSet<String>, &BTreeSet<String>)| {
            keys.iter().all(|key| fields.contains(*key))
                && required.iter().all(|name| keys.contains(&**name))
        };
        if !self.fields.iter().zip(&self.required).any(fits) {
            return Vec::new();
        }
        let directions = self.names.iter().flat_map(|[a, b]| [(a, b), (b, a)]);
        directions
            .map(|(present, missing)| (&**present, &**missing))
            .filter(|(present, _)| keys.contains(present))
            .collect()
    }
}

impl Renames {
    /// Whether no command takes or returns a renamed field.
    pub fn is_empty(&self) -> bool {
        self.arguments.is_empty() && self.replies.is_empty()
    }

    /// A command's arguments with both names, unless they need no change.
    pub fn complete_arguments(&self, command: &str, args: &[Vec<u8>]) -> Option<Vec<Vec<u8>>> {
        let positions = self.arguments.get(command)?;
        let complete = |(position, arg): (usize, &Vec<u8>)| {
            let types = Types(positions.get(&position)?.iter().collect());
            types.complete_json(str::from_utf8(arg).ok()?, 0)
        };
        let all = args.iter().enumerate();
        Some(Vec::from_iter(all.map(|one| {
            complete(one).map_or_else(|| one.1.clone(), String::into_bytes)
        })))
    }

    /// Adds the other names to the RESP3 reply of a command or a transaction.
    pub fn complete_reply(&self, command: &str, reply: &mut Vec<u8>) {
        let replies = self.replies.iter();
        let wanted =
            replies.filter(|(name, _)| command == ATOMIC || name.eq_ignore_ascii_case(command));
        let types = Types(wanted.flat_map(|(_, types)| types).collect());
        if !types.0.is_empty()
            && let Ok(mut value) = Value::parse(reply, &ReplyLimits::default())
            && types.complete_value(&mut value)
        {
            reply.clear();
            value.encode(Protocol::Resp3, reply);
        }
    }
}

/// The types that one value may contain.
struct Types<'a>(Vec<&'a RenamedType>);

impl Types<'_> {
    fn missing_names<'k>(&self, keys: impl Iterator<Item = &'k str>) -> BTreeSet<(&str, &str)> {
        let keys = BTreeSet::from_iter(keys);
        (self.0.iter().flat_map(|one| one.missing_names(&keys))).collect()
    }

    /// Returns whether it has changed the value. Only a verbatim string holds JSON; a bulk string
    /// is the user's text.
    fn complete_value(&self, value: &mut Value) -> bool {
        let mut has_changed = false;
        match value {
            Value::Array(items) | Value::Set(items) => {
                (items.iter_mut()).for_each(|item| has_changed |= self.complete_value(item));
            }
            Value::Map(members) => {
                (members.iter_mut()).for_each(|(_, one)| has_changed |= self.complete_value(one));
                let keys = members.iter().filter_map(|(key, _)| key.as_str());
                for (present, missing) in self.missing_names(keys) {
                    let found = members
                        .iter()
                        .find(|(key, _)| key.as_str() == Some(present));
                    let copy = found.map(|(_, one)| (Value::Bulk(missing.into()), one.clone()));
                    members.extend(copy);
                    has_changed = true;
                }
            }
            Value::Verbatim { text, .. } => {
                if let Some(completed) = self.complete_json(text, 0) {
                    (*text, has_changed) = (completed, true);
                }
            }
            _ => {}
        }
        has_changed
    }

    /// Returns `None` if nothing is missing. It only inserts text, because parsing and printing
    /// JSON would round large numbers.
    fn complete_json(&self, json: &str, depth: usize) -> Option<String> {
        let json = json.trim_ascii();
        let members: BTreeMap<String, &RawValue> = match json.as_bytes().first()? {
            _ if depth > DEPTH_MAX => return None,
            b'{' => serde_json::from_str(json).ok()?,
            b'[' => return self.complete_parts(json, serde_json::from_str(json).ok()?, depth),
            _ => return None,
        };
        let mut completed = self.complete_parts(json, members.values().copied().collect(), depth);
        for (present, missing) in self.missing_names(members.keys().map(String::as_str)) {
            let value = members.get(present)?.get();
            let value = self
                .complete_json(value, depth + 1)
                .unwrap_or_else(|| value.into());
            let member = format!(",{}:{value}", serde_json::Value::from(missing));
            let object = completed.get_or_insert_with(|| json.into());
            object.insert_str(object.len() - 1, &member);
        }
        completed
    }

    /// Completes the values in an array or an object. `parts` are slices of `json`.
    fn complete_parts(
        &self,
        json: &str,
        mut parts: Vec<&RawValue>,
        depth: usize,
    ) -> Option<String> {
        let offset = |part: &RawValue| part.get().as_ptr().addr() - json.as_ptr().addr();
        parts.sort_by_key(|part| offset(part));
        let (mut completed, mut copied) = (String::new(), 0);
        for part in parts {
            if let Some(replacement) = self.complete_json(part.get(), depth + 1) {
                completed.extend([json.get(copied..offset(part))?, &replacement]);
                copied = offset(part) + part.get().len();
            }
        }
        (copied > 0).then_some(completed + json.get(copied..)?)
    }
}
