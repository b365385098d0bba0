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
mod values;

use std::collections::BTreeMap;

use serde_json::Value as Schema;

pub use self::history::FieldNames;
use self::types::{Source, Type};
use self::values::{OwnNames, members_of};
use super::atomic::{self, ATOMIC};
use super::host_commands::{EVENT_PREFIX, ITEM_START, PUSH_SUFFIX, RESULT_PREFIX, SIGNAL};
use super::schema::is_any;
use super::{Manifest, Signature};
use crate::resp::Protocol;
use crate::resp::value::Value;
use crate::resp::wire::ReplyLimits;

/// Translates values for one version of a guest. Each method returns `None` if it changes nothing.
#[derive(Debug)]
pub struct Renames {
    names: OwnNames,
    /// The guest's signatures that may have such a field, and those of all events and results.
    signatures: BTreeMap<String, Signature>,
    definitions: BTreeMap<String, Schema>,
    /// The records with such a field. They guide the translation of an event or a workflow's result
    /// whose type the guest does not declare.
    records: Schema,
}

/// What a reply comes from.
#[derive(Clone, Debug)]
pub enum Callee {
    /// A command or a procedure.
    One(String),
    /// The parts of a transaction, whose reply is an array of theirs.
    Several(Vec<Callee>),
    /// The status of a queue's item, which is JSON with this procedure's reply as its `result`.
    QueueStatus(String),
    /// The status of a workflow, which has its result.
    WorkflowStatus,
    /// The event of this name, whose payload is a bulk string.
    Event(String),
}

impl Renames {
    /// The translation for the guest with this manifest. `None` if it needs none.
    pub fn of(manifest: &Manifest, history: &FieldNames) -> Option<Renames> {
        let names = OwnNames::of(manifest, history)?;
        let renamed = names.all();
        let is_affected = |signature: &Signature| {
            let parameters = signature.parameters.iter().map(|(_, schema)| schema);
            (parameters.chain([&signature.reply]))
                .any(|schema| types::has_field(schema, &manifest.definitions, &renamed))
        };
        // An unaffected event or result is kept too, so that its type is not guessed.
        let is_guessable =
            |name: &str| name.starts_with(EVENT_PREFIX) || name.starts_with(RESULT_PREFIX);
        let kept = manifest.signatures.iter();
        let kept = kept.filter(|(name, signature)| is_guessable(name) || is_affected(signature));
        let signatures = BTreeMap::from_iter(kept.map(|(n, s)| (n.clone(), s.clone())));
        let records = types::records(manifest, &renamed);
        (!signatures.is_empty() || manifest.has_workflows()).then(|| Renames {
            records,
            names,
            signatures,
            definitions: manifest.definitions.clone(),
        })
    }

    /// Whether a renamed field may occur in the arguments or the reply of a call.
    pub fn affects_call(&self, call: &str) -> bool {
        self.signature(call).is_some()
    }

    /// Whether this is the guest's name for a renamed field.
    pub(super) fn is_renamed(&self, field: &str) -> bool {
        self.names.is_renamed(field)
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
        self.affects(callee).then_some(())?;
        self.edit(reply, |value| self.reply_value(callee, value))
    }

    /// Translates the arguments of any call, so that a guard can compare them with this version's.
    /// Unlike [`arguments`](Self::arguments), it also looks into the host's own commands.
    pub(super) fn sent_arguments(&self, command: &str, args: &[Vec<u8>]) -> Option<Vec<Vec<u8>>> {
        if command == ATOMIC {
            let commands = atomic::commands(args)?
                .into_iter()
                .flat_map(|(name, args)| {
                    let own = (name != ATOMIC).then(|| self.sent_arguments(name, args));
                    let head = [args.len().to_string().into(), name.into()];
                    head.into_iter()
                        .chain(own.flatten().unwrap_or_else(|| args.to_vec()))
                });
            Some(commands.collect())
        } else if command == SIGNAL {
            let [id, event, payload] = args else {
                return None;
            };
            let name = str::from_utf8(event).ok()?;
            let payload = self.event(name, payload, Source::GuessedForComparison)?;
            Some(vec![id.clone(), event.clone(), payload])
        } else if let Some(procedure) = command.strip_suffix(PUSH_SUFFIX) {
            let (head, item) = args.split_at_checked(ITEM_START)?;
            Some([head, &self.arguments(procedure, item)?].concat())
        } else {
            self.arguments(command, args)
        }
    }

    /// Translates the result of a workflow, so that a guard can compare it with this version's.
    pub fn workflow_result(&self, workflow: &str, result: &[u8]) -> Option<Vec<u8>> {
        let guess = Source::GuessedForComparison;
        let expected = self.declared_or_guessed([RESULT_PREFIX, workflow], guess)?;
        self.edit(result, |value| self.names.value(&expected, value))
    }

    fn event(&self, name: &str, payload: &[u8], guess: Source) -> Option<Vec<u8>> {
        let expected = self.declared_or_guessed([EVENT_PREFIX, name], guess)?;
        let json = self.names.json(&expected, str::from_utf8(payload).ok()?)?;
        Some(json.into_bytes())
    }

    /// Translates the result in the members of a workflow's status. Returns whether it has changed.
    fn workflow_status(&self, members: &mut [(Value, Value)]) -> Option<bool> {
        let position = |name| (members.iter()).position(|(key, _)| key.as_str() == Some(name));
        let (workflow, result) = (position("workflow")?, position("result")?);
        let workflow = members.get(workflow)?.1.as_str()?;
        let expected = self.declared_or_guessed([RESULT_PREFIX, workflow], Source::Guessed)?;
        Some(self.names.value(&expected, &mut members.get_mut(result)?.1))
    }

    /// The type of an event or a result, given the prefix and the rest of its signature's name.
    fn declared_or_guessed(&self, name: [&str; 2], guess: Source) -> Option<Type<'_>> {
        let declared = self.signatures.get(&name.concat());
        match declared.filter(|one| !is_any(&one.reply)) {
            Some(declared) => Type::of(&declared.reply, &self.definitions),
            None => Type::guessed(&self.records, &self.definitions, guess),
        }
    }

    /// Applies `translate` to a RESP3 value. That returns whether it has changed anything.
    fn edit(&self, reply: &[u8], translate: impl FnOnce(&mut Value) -> bool) -> Option<Vec<u8>> {
        self.names.may_occur_in(reply).then_some(())?;
        let mut value = Value::parse(reply, &ReplyLimits::default()).ok()?;
        translate(&mut value).then(|| {
            let mut encoded = Vec::new();
            value.encode(Protocol::Resp3, &mut encoded);
            encoded
        })
    }

    fn affects(&self, callee: &Callee) -> bool {
        match callee {
            Callee::One(name) | Callee::QueueStatus(name) => self.affects_call(name),
            Callee::Several(parts) => parts.iter().any(|part| self.affects(part)),
            Callee::WorkflowStatus | Callee::Event(_) => true,
        }
    }

    /// Returns whether it has changed the reply.
    fn reply_value(&self, callee: &Callee, reply: &mut Value) -> bool {
        let type_of = |name| Type::of(&self.signature(name)?.reply, &self.definitions);
        match (callee, reply) {
            (Callee::WorkflowStatus, Value::Map(members)) => {
                self.workflow_status(members).unwrap_or(false)
            }
            (Callee::Event(name), Value::Bulk(payload)) => {
                let translated = self.event(name, payload, Source::Guessed);
                translated.map(|json| *payload = json).is_some()
            }
            (Callee::One(name), reply) => {
                type_of(name).is_some_and(|one| self.names.value(&one, reply))
            }
            (Callee::QueueStatus(name), Value::Verbatim { text, .. }) => {
                let result = members_of(text)
                    .into_iter()
                    .find(|(key, _)| *key == r#""result""#);
                let translated = (type_of(name).zip(result)).and_then(|(declared, (_, result))| {
                    self.names.json_part(&declared, text, result)
                });
                translated.map(|translated| *text = translated).is_some()
            }
            (Callee::Several(parts), Value::Array(replies)) => {
                let pairs = parts.iter().zip(replies);
                let changed = pairs.map(|(part, reply)| self.reply_value(part, reply));
                changed.fold(false, |any, one| any | one)
            }
            _ => false,
        }
    }

    fn signature(&self, name: &str) -> Option<&Signature> {
        // A guest may spell the command that it calls in lower case.
        let has_lower_case = || name.contains(|letter: char| letter.is_ascii_lowercase());
        let in_upper_case = || self.signatures.get(&name.to_ascii_uppercase());
        (self.signatures.get(name)).or_else(|| has_lower_case().then(in_upper_case)?)
    }

    fn document(&self, schema: &Schema, bytes: &[u8]) -> Option<String> {
        let is_nested = matches!(bytes.trim_ascii_start(), [b'{' | b'[', ..]);
        if !is_nested || !self.names.may_occur_in(bytes) {
            return None;
        }
        let declared = Type::of(schema, &self.definitions)?;
        self.names.json(&declared, str::from_utf8(bytes).ok()?)
    }
}
