//! Lets a procedure and the commands that it calls disagree on the name of a table's field.
//!
//! During a rollout, either version may run the procedure, and either may run each command. If the
//! new version renames `subject` to `headline`, a reader that misses its own name would silently
//! use the field's default. Records in arguments and replies therefore carry the value under both
//! names, and each version ignores the name that it does not know.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use serde_json::value::RawValue;

use super::atomic::ATOMIC;
use crate::resp::Protocol;
use crate::resp::value::Value;
use crate::resp::wire::ReplyLimits;

/// Bounds the recursion. JSON that is nested deeper is left alone.
const DEPTH_MAX: usize = 32;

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
    /// The renamed keys of an object, each with its name in the other version. An object of another
    /// type has none, even if it has a key of that name.
    fn other_names<'a>(&'a self, keys: &BTreeSet<&str>) -> Vec<(&'a str, &'a str)> {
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

    /// A command's arguments with both names. `None` if the command takes no renamed field.
    pub fn complete_arguments(&self, command: &str, args: &[Vec<u8>]) -> Option<Vec<Vec<u8>>> {
        let positions = self.arguments.get(command)?;
        let mut args = args.to_vec();
        for (&position, types) in positions {
            if let Some(arg) = args.get_mut(position)
                && let Ok(json) = str::from_utf8(arg)
            {
                let types = Vec::from_iter(types);
                *arg = Completion::of(&types).complete_json(json).into_bytes();
            }
        }
        Some(args)
    }

    /// Adds the other names to the RESP3 reply of a command or a transaction.
    pub fn complete_reply(&self, command: &str, reply: &mut Vec<u8>) {
        let is_wanted = |name: &str| command == ATOMIC || name.eq_ignore_ascii_case(command);
        let wanted = self.replies.iter().filter(|(name, _)| is_wanted(name));
        let types = Vec::from_iter(wanted.flat_map(|(_, types)| types));
        if !types.is_empty()
            && !reply.starts_with(b"-")
            && let Ok(mut value) = Value::parse(reply, &ReplyLimits::default())
        {
            Completion::of(&types).complete_value(&mut value);
            reply.clear();
            value.encode(Protocol::Resp3, reply);
        }
    }
}

/// Adds names throughout one value.
#[derive(Clone, Copy)]
struct Completion<'a> {
    /// The types that the value may contain.
    types: &'a [&'a RenamedType],
    /// Whether this is the value under an added name. Only one version reads that, so names in it
    /// are replaced. Adding them would double the size with each level of nesting.
    is_copy: bool,
    depth: usize,
}

impl<'a> Completion<'a> {
    fn of(types: &'a [&'a RenamedType]) -> Self {
        Completion {
            types,
            is_copy: false,
            depth: 0,
        }
    }

    fn inner(self) -> Self {
        let depth = self.depth + 1;
        Completion { depth, ..self }
    }

    fn copy(self) -> Self {
        Completion {
            is_copy: true,
            ..self.inner()
        }
    }

    fn other_names<'k>(self, keys: impl Iterator<Item = &'k str>) -> BTreeMap<&'a str, &'a str> {
        let keys = BTreeSet::from_iter(keys);
        let names = self.types.iter().flat_map(|one| one.other_names(&keys));
        names.collect()
    }

    /// Only a verbatim string holds JSON; a bulk string is the user's text.
    fn complete_value(self, value: &mut Value) {
        match value {
            Value::Array(items) | Value::Set(items) => {
                (items.iter_mut()).for_each(|item| self.inner().complete_value(item));
            }
            Value::Map(members) => {
                let others = self.other_names(members.iter().filter_map(|(key, _)| key.as_str()));
                for (key, mut value) in mem::take(members) {
                    let Some(&other) = key.as_str().and_then(|name| others.get(name)) else {
                        self.inner().complete_value(&mut value);
                        members.push((key, value));
                        continue;
                    };
                    members.extend((!self.is_copy).then(|| (key, value.clone())));
                    self.copy().complete_value(&mut value);
                    members.push((Value::Bulk(other.into()), value));
                }
            }
            Value::Verbatim { text, .. } => *text = self.complete_json(text),
            _ => {}
        }
    }

    /// Keeps the text of every number, which a `serde_json::Value` could round.
    fn complete_json(self, json: &str) -> String {
        let completed = match json.trim_ascii_start().as_bytes().first() {
            _ if self.depth > DEPTH_MAX => None,
            Some(b'{') => self.complete_object(json),
            Some(b'[') => self.complete_array(json),
            _ => None,
        };
        completed.unwrap_or_else(|| json.into())
    }

    fn complete_array(self, json: &str) -> Option<String> {
        let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
        let items = items
            .iter()
            .map(|one| self.inner().complete_json(one.get()));
        Some(format!("[{}]", Vec::from_iter(items).join(",")))
    }

    fn complete_object(self, json: &str) -> Option<String> {
        let members: BTreeMap<String, &RawValue> = serde_json::from_str(json).ok()?;
        let others = self.other_names(members.keys().map(String::as_str));
        // The values are slices of `json`, so their addresses give the order of the members.
        let mut members = Vec::from_iter(members.iter().map(|(name, one)| (&**name, one.get())));
        members.sort_by_key(|(_, value)| value.as_ptr());
        let member = |name: &str, value: &str| format!("{}:{value}", serde_json::Value::from(name));
        let mut completed = Vec::new();
        for (name, value) in members {
            let Some(other) = others.get(name) else {
                completed.push(member(name, &self.inner().complete_json(value)));
                continue;
            };
            completed.extend((!self.is_copy).then(|| member(name, value)));
            completed.push(member(other, &self.copy().complete_json(value)));
        }
        Some(format!("{{{}}}", completed.join(",")))
    }
}
