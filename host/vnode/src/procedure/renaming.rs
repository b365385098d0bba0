//! Gives a procedure its input and its results with the field names that its version uses.
//!
//! The log keeps them as they arrived, because the other version of a rollout may replay it.

use std::sync::Arc;

use vnode_protocol::app::renames::{Callee, Renames};
use vnode_wasm::app::{Call, Cue, Cursor, HttpRequest, Input, Progress, RunsRounds, Step, Turn};
use vnode_wasm::{Guest, GuestError};

use crate::guest_version::GuestVersion;

/// The parameter of a socket's event that holds its state; see wit/app.wit.
const SOCKET_STATE: &str = "vnode-state";

/// Translates for one run of a procedure. It stays empty unless the service has renamed fields.
#[derive(Default)]
pub(super) struct Renaming {
    /// What the guest waits for, in the order of its results. Only a call of its own service has a
    /// callee, because it declares no types for the rest.
    open: Option<Vec<Option<Callee>>>,
    /// Replaces the guest's translation once a deploy has renamed a field during this run.
    newer: Option<Arc<Renames>>,
    /// The number of such deploys that `newer` covers.
    deploys: usize,
}

impl Renaming {
    /// Runs a round. `last_calls` are the calls of the round before it.
    #[inline]
    pub(super) fn run(
        &mut self,
        (version, instance): (&GuestVersion, &mut impl RunsRounds),
        (turn, last_calls): (Turn<'_>, &[Call]),
        cursor: &mut Cursor,
    ) -> Result<Progress, GuestError> {
        match version.guest.renames().is_none() && version.field_names.missed() == 0 {
            true => instance.run(turn, cursor),
            false => self.run_translated((version, instance), (turn, last_calls), cursor),
        }
    }

    #[inline(never)]
    fn run_translated(
        &mut self,
        (version, instance): (&GuestVersion, &mut impl RunsRounds),
        (turn, last_calls): (Turn<'_>, &[Call]),
        cursor: &mut Cursor,
    ) -> Result<Progress, GuestError> {
        let (guest, missed) = (&*version.guest, version.field_names.missed());
        if std::mem::replace(&mut self.deploys, missed) != missed {
            self.newer = Renames::of(guest.manifest(), &version.field_names.latest()).map(Arc::new);
        }
        let Some(renames) = self.newer.as_deref().or(guest.renames()) else {
            self.open = None;
            return instance.run(turn, cursor);
        };
        let (input, results, mut open);
        let cue = match turn.cue {
            Cue::Start(name, original) => {
                (input, open) = (input_of(renames, name, original), Vec::new());
                Cue::Start(name, input.as_ref().unwrap_or(original))
            }
            Cue::Resume(original) => {
                // If the translation begins now, only the last round's entries are known.
                open = self.open.take().unwrap_or_else(|| {
                    let earlier = vec![None; original.len().saturating_sub(last_calls.len())];
                    earlier
                        .into_iter()
                        .chain(callees(guest, last_calls))
                        .collect()
                });
                results = results_of(renames, &mut open, original);
                Cue::Resume(results.as_deref().unwrap_or(original))
            }
        };
        let progress = instance.run(Turn { cue, ..turn }, cursor)?;
        if let Step::Waiting(calls) = &progress.step {
            open.extend(progress.operations.iter().map(|_| None));
            open.extend(callees(guest, calls));
        }
        self.open = Some(open);
        Ok(progress)
    }
}

fn callees(guest: &Guest, calls: &[Call]) -> impl Iterator<Item = Option<Callee>> {
    calls.iter().map(|call| match call {
        Call::Command(call) => guest.callee(call.service.as_deref(), &call.command, &call.args),
        _ => None,
    })
}

/// Leaves the entries with an empty result in `open`; see wit/operations.wit.
fn results_of(
    renames: &Renames,
    open: &mut Vec<Option<Callee>>,
    results: &[Vec<u8>],
) -> Option<Vec<Vec<u8>>> {
    let mut translated = None;
    for (position, (callee, result)) in std::iter::zip(std::mem::take(open), results).enumerate() {
        if result.is_empty() {
            open.push(callee);
        } else if let Some(reply) = callee.and_then(|one| renames.reply(&one, result)) {
            let all = translated.get_or_insert_with(|| results.to_vec());
            all.splice(position..=position, [reply]);
        }
    }
    translated
}

fn input_of(renames: &Renames, procedure: &str, input: &Input) -> Option<Input> {
    match input {
        Input::Args(args) => renames.arguments(procedure, args).map(Input::Args),
        Input::Request(request) => request_of(renames, procedure, request).map(Input::Request),
    }
}

fn request_of(renames: &Renames, route: &str, request: &HttpRequest) -> Option<HttpRequest> {
    let mut translated = None;
    if let Some(body) = renames.body(route, &request.body) {
        let request = translated.get_or_insert_with(|| request.clone());
        for (name, value) in &mut request.headers {
            if name == "content-length" {
                *value = body.len().to_string();
            }
        }
        request.body = body;
    }
    let mut params = request.params.iter().enumerate();
    if let Some((position, (_, state))) = params.find(|(_, (name, _))| name == SOCKET_STATE)
        && let Some(state) = renames.response(route, state.as_bytes())
    {
        let request = translated.get_or_insert_with(|| request.clone());
        request.params.get_mut(position)?.1 = state;
    }
    translated
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use vnode_protocol::app::renames::FieldNames;
    use vnode_protocol::app::{Manifest, Signature, Table};

    use super::*;

    #[test]
    fn a_request_gets_the_names_of_its_reader_in_its_body_and_its_state() {
        let record = json!({"properties": {"amount": {}}, "x-renamed": {"amount": "ml"}});
        let signature = Signature {
            parameters: vec![("body".into(), record.clone())],
            reply: record.clone(),
        };
        let indexes = Vec::new();
        let manifest = Manifest {
            signatures: [("WEB.SOW".into(), signature)].into(),
            tables: [("plants".into(), Table { record, indexes })].into(),
            ..Manifest::default()
        };
        let renames = Renames::of(&manifest, &FieldNames::default()).unwrap();
        let request = |json: &str| HttpRequest {
            method: "POST".into(),
            path: "/".into(),
            params: vec![
                ("bed".into(), r#"{"ml":2}"#.into()),
                (SOCKET_STATE.into(), json.into()),
            ],
            query: String::new(),
            headers: vec![("content-length".into(), json.len().to_string())],
            body: json.into(),
            client: String::new(),
        };
        let (sent, expected) = (request(r#"{"ml":1}"#), request(r#"{"amount":1}"#));
        let read = request_of(&renames, "WEB.SOW", &sent).unwrap();
        assert_eq!(format!("{read:?}"), format!("{expected:?}"));
        assert!(request_of(&renames, "WEB.SOW", &expected).is_none());
    }
}
