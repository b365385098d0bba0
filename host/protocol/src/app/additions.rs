//! What a new version declares beyond the old one, and its removal from the new version's results.
//!
//! A guard *prunes* each result before it compares it. A field is pruned by its name wherever the
//! old result lacks it, because records also travel through untyped routes and messages. The other
//! keys of an object may be data, so they are compared.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde_json::Value as Json;

use super::atomic;
use super::renames::Renames;
use crate::resp::Protocol;
use crate::resp::value::Value;
use crate::resp::wire::ReplyLimits;

/// The fields, arguments and tables that only the new version declares.
#[derive(Debug, Default)]
pub struct Additions {
    pub(super) fields: BTreeSet<String>,
    /// The fields that each call gains in its input.
    pub(super) inputs: BTreeMap<String, BTreeSet<String>>,
    /// The names of the fields that both versions have.
    pub(super) common: BTreeSet<String>,
    /// The fields of the types that the old version does not describe. Any of them may be new.
    pub(super) undescribed: BTreeSet<String>,
    pub(super) tables: BTreeSet<String>,
    /// The argument counts that the old version accepts, for the calls that now accept more.
    pub(super) arguments: BTreeMap<String, RangeInclusive<usize>>,
    pub(super) requires_new_replies: bool,
    /// Gives the old version's names to the renamed fields in arguments and replies.
    pub(super) renames: Option<Renames>,
    /// The service whose calls those are.
    pub(super) service: String,
}

impl Additions {
    /// Whether the results of both versions must be identical.
    pub fn is_empty(&self) -> bool {
        [&self.fields, &self.undescribed, &self.tables]
            .iter()
            .all(|names| names.is_empty())
            && self.arguments.is_empty()
            && self.renames.is_none()
    }

    /// Sets the name by which the guest calls its own service, if that is not the guest's name.
    #[doc(hidden)]
    #[must_use]
    pub fn in_service(self, name: &str) -> Additions {
        let service = name.to_owned();
        Additions { service, ..self }
    }

    /// Translates the new version's values for the old one, if a field in them is renamed.
    #[doc(hidden)]
    pub fn renames(&self) -> Option<&Renames> {
        self.renames.as_ref()
    }

    /// Whether a field of this name must be new to a call's input: because its signature says so,
    /// or because the old version has that name nowhere.
    pub fn is_new_input(&self, call: &str, name: &str) -> bool {
        self.inputs.get(call).is_some_and(|all| all.contains(name))
            || self.fields.contains(name) && !self.common.contains(name)
    }

    /// Whether only the new version declares this table.
    pub fn has_table(&self, name: &str) -> bool {
        self.tables.contains(name)
    }

    /// The argument counts that the old version accepts, if the new one also accepts others.
    pub fn old_counts(&self, command: &str) -> Option<&RangeInclusive<usize>> {
        self.arguments.get(&command.to_ascii_uppercase())
    }

    /// Whether a reply gains a required field, so that the new version cannot decode an old one.
    pub fn requires_new_replies(&self) -> bool {
        self.requires_new_replies
    }

    /// Whether an argument or a body is JSON with a field that is new to this call.
    pub fn are_passed_to(&self, call: &str, bytes: &[u8]) -> bool {
        !self.fields.is_empty() && has_key(bytes, |name| self.is_new_input(call, name))
    }

    /// Whether a value is JSON that may have an added field.
    pub fn occur_in(&self, bytes: &[u8]) -> bool {
        has_key(bytes, |name| self.fields.contains(name))
    }

    /// The arguments of a call, without the added trailing ones if those are all null. The SDKs
    /// pass null for an argument that the caller leaves out.
    pub fn without_unused<'a, A: AsRef<[u8]>>(&self, call: &str, args: &'a [A]) -> &'a [A] {
        let split = self
            .old_counts(call)
            .and_then(|old| args.split_at_checked(*old.end()));
        let unused = split.filter(|(_, added)| added.iter().all(|arg| arg.as_ref() == b"null"));
        unused.map_or(args, |(known, _)| known)
    }

    /// Prunes bytes that may be JSON. They equal `old` afterwards, unless something else differs.
    pub fn prune(&self, new: &mut Vec<u8>, old: &[u8]) {
        if let Some(pruned) = self.pruned(new, old) {
            *new = pruned.into_bytes();
        }
    }

    /// Like [`prune`](Self::prune), for text.
    pub fn prune_text(&self, new: &mut String, old: &str) {
        if let Some(pruned) = self.pruned(new.as_bytes(), old.as_bytes()) {
            *new = pruned;
        }
    }

    /// Prunes the arguments of a call, which may be a transaction.
    pub fn prune_arguments(&self, command: &str, new: &mut Vec<Vec<u8>>, old: &[Vec<u8>]) {
        if command == atomic::ATOMIC
            && let Some(pruned) = self.pruned_transaction(new, old)
        {
            *new = pruned;
        } else {
            self.prune_command(command, new, old);
        }
    }

    /// Like [`prune_arguments`](Self::prune_arguments), but first gives the old version's names to
    /// renamed fields. For another service they remain a difference, because it cannot translate.
    #[doc(hidden)]
    pub fn prune_call(
        &self,
        (service, command): (Option<&str>, &str),
        new: &mut Vec<Vec<u8>>,
        old: &[Vec<u8>],
    ) {
        let is_own = service.is_none_or(|name| name.eq_ignore_ascii_case(&self.service));
        let renames = self.renames().filter(|_| is_own);
        let renamed = renames.and_then(|all| all.sent_arguments(command, new));
        // Both versions may pass a stored value on unread, whichever names it has.
        for ((new, renamed), old) in new.iter_mut().zip(renamed.unwrap_or_default()).zip(old) {
            if new != old {
                *new = renamed;
            }
        }
        self.prune_arguments(command, new, old);
    }

    /// Like [`prune_reply`](Self::prune_reply), but first gives the old version's names to renamed
    /// fields with `rename`.
    #[doc(hidden)]
    pub fn prune_result(
        &self,
        new: &mut Vec<u8>,
        old: &[u8],
        rename: impl FnOnce(&Renames, &[u8]) -> Option<Vec<u8>>,
    ) {
        let renames = self.renames().filter(|_| new != old);
        if let Some(renamed) = renames.and_then(|all| rename(all, new)) {
            *new = renamed;
        }
        self.prune_reply(new, old);
    }

    /// Prunes one RESP3 value.
    pub fn prune_reply(&self, new: &mut Vec<u8>, old: &[u8]) {
        let parse = |reply| Value::parse(reply, &ReplyLimits::default()).ok();
        if new != old
            && let Some((mut value, reference)) = parse(new).zip(parse(old))
        {
            self.prune_value(&mut value, &reference);
            new.clear();
            match value == reference {
                true => new.extend_from_slice(old),
                false => value.encode(Protocol::Resp3, new),
            }
        }
    }

    fn may_be_new(&self, field: &str) -> bool {
        self.fields.contains(field) || self.undescribed.contains(field)
    }

    fn pruned(&self, new: &[u8], old: &[u8]) -> Option<String> {
        if new == old {
            return None;
        }
        let (mut json, reference) = (parse(new)?, parse(old)?);
        self.prune_json(&mut json, &reference);
        match json == reference {
            true => String::from_utf8(old.to_vec()).ok(),
            false => Some(json.to_string()),
        }
    }

    fn prune_json(&self, new: &mut Json, old: &Json) {
        match (new, old) {
            (Json::Object(new), Json::Object(old)) => new.retain(|name, value| {
                let counterpart = old.get(name).inspect(|old| self.prune_json(value, old));
                counterpart.is_some() || !self.may_be_new(name)
            }),
            (Json::Array(new), Json::Array(old)) => {
                (new.iter_mut().zip(old)).for_each(|(new, old)| self.prune_json(new, old));
            }
            // A shared index has its copies of records as text.
            (Json::String(new), Json::String(old)) => self.prune_text(new, old),
            _ => {}
        }
    }

    fn prune_value(&self, new: &mut Value, old: &Value) {
        match (new, old) {
            (Value::Map(new), Value::Map(old)) => {
                let old = BTreeMap::from_iter(
                    old.iter()
                        .enumerate()
                        .map(|(place, (key, one))| (key.as_str(), (place, one))),
                );
                new.retain_mut(|(key, value)| {
                    let name = key.as_str();
                    let counterpart = old
                        .get(&name)
                        .inspect(|(_, old)| self.prune_value(value, old));
                    counterpart.is_some() || !name.is_some_and(|name| self.may_be_new(name))
                });
                // An SDK may sort the fields by name, so a renamed one can change its place.
                let is_renamed = |name| self.renames().is_some_and(|all| all.is_renamed(name));
                if old.keys().flatten().copied().any(is_renamed) {
                    new.sort_by_key(|(key, _)| old.get(&key.as_str()).map(|(place, _)| *place));
                }
            }
            (Value::Array(new), Value::Array(old)) => {
                (new.iter_mut().zip(old)).for_each(|(new, old)| self.prune_value(new, old));
            }
            (Value::Bulk(new), Value::Bulk(old)) => self.prune(new, old),
            (Value::Verbatim { text: new, .. }, Value::Verbatim { text: old, .. }) => {
                self.prune_text(new, old);
            }
            _ => {}
        }
    }

    fn prune_command(&self, command: &str, new: &mut Vec<Vec<u8>>, old: &[Vec<u8>]) {
        if let Some(counts) = self.old_counts(command) {
            new.truncate(old.len().max(*counts.end()));
        }
        (new.iter_mut().zip(old)).for_each(|(new, old)| self.prune(new, old));
    }

    fn pruned_transaction(&self, new: &[Vec<u8>], old: &[Vec<u8>]) -> Option<Vec<Vec<u8>>> {
        let (mut pruned, mut old) = (Vec::new(), atomic::commands(old)?.into_iter());
        for (name, args) in atomic::commands(new)? {
            let mut args = args.to_vec();
            self.prune_command(name, &mut args, old.next()?.1);
            pruned.extend([args.len().to_string().into(), name.into()]);
            pruned.extend(args);
        }
        Some(pruned)
    }
}

/// Whether the bytes are JSON with a wanted key at any depth.
fn has_key(bytes: &[u8], is_wanted: impl Fn(&str) -> bool) -> bool {
    let mut unvisited = Vec::from_iter(parse(bytes));
    while let Some(json) = unvisited.pop() {
        match json {
            Json::Object(members) if members.keys().any(|name| is_wanted(name)) => return true,
            Json::Object(members) => unvisited.extend(members.into_values()),
            Json::Array(items) => unvisited.extend(items),
            _ => {}
        }
    }
    false
}

/// Parses a JSON object or array.
fn parse(bytes: &[u8]) -> Option<Json> {
    match bytes.trim_ascii_start() {
        [b'{' | b'[', ..] => serde_json::from_slice(bytes).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn additions() -> Additions {
        Additions {
            fields: ["due".to_owned()].into(),
            arguments: [("FILE".to_owned(), 2..=2)].into(),
            ..Additions::default()
        }
    }

    #[test]
    fn only_a_declared_field_that_the_old_result_lacks_is_pruned() {
        for (old, new, agrees) in [
            (r#"{"id":1}"#, r#"{"due":2,"id":1}"#, true),
            (r#"[{"a":{}}]"#, r#"[{"a":{"due":null}}]"#, true),
            (r#"{"copy":"{}"}"#, r#"{"copy":"{\"due\":2}"}"#, true),
            (r#"{"id":1}"#, r#"{"id":2,"due":2}"#, false),
            (r#"{"id":1}"#, r#"{"due":2}"#, false),
            (r#"{"due":1}"#, r#"{"due":2}"#, false),
            (r#"{"ann":1}"#, r#"{"ann":1,"bob":1}"#, false),
            ("[{}]", r#"[{"due":2},{}]"#, false),
            ("text", "due", false),
        ] {
            let mut pruned = new.to_owned();
            additions().prune_text(&mut pruned, old);
            assert_eq!(pruned == old, agrees, "{new}");
        }
    }

    #[test]
    fn maps_and_verbatim_json_are_pruned_in_replies() {
        for (old, new, agrees) in [
            ("*1\r\n%0\r\n", "*1\r\n%1\r\n$3\r\ndue\r\n_\r\n", true),
            ("=6\r\ntxt:{}\r\n", "=13\r\ntxt:{\"due\":1}\r\n", true),
            ("%0\r\n", "%1\r\n$3\r\nbob\r\n_\r\n", false),
        ] {
            let mut pruned = Vec::from(new);
            additions().prune_reply(&mut pruned, old.as_bytes());
            assert_eq!(pruned == old.as_bytes(), agrees, "{new}");
        }
    }

    #[test]
    fn added_arguments_are_pruned_also_in_a_transaction() {
        let words = |line: &str| Vec::from_iter(line.split(' ').map(Vec::from));
        for (command, old, new, agrees) in [
            ("FILE", "k {}", r#"k {"due":1} extra"#, true),
            ("CLOSE", "k 1", "k 1 extra", false),
            (atomic::ATOMIC, "2 FILE k a 0 X", "3 FILE k a b 0 X", true),
            (atomic::ATOMIC, "2 FILE k a", "3 FILE k a b 0 X", false),
        ] {
            let mut pruned = words(new);
            additions().prune_arguments(command, &mut pruned, &words(old));
            assert_eq!(pruned == words(old), agrees, "{new}");
        }
    }
}
