//! Gives a procedure its input and its results with the field names that its version uses.
//!
//! The log keeps them as they arrived, because the other version of a rollout may replay it.

use vnode_protocol::app::renames::{Callee, Renames};
use vnode_wasm::app::{Call, Cue, Cursor, HttpRequest, Input, Progress, RunsRounds, Step, Turn};
use vnode_wasm::{Guest, GuestError};

/// The parameter of a socket's event that holds its state; see wit/app.wit.
const SOCKET_STATE: &str = "vnode-state";

/// Translates for one run of a procedure. It stays empty unless the guest has renamed fields.
#[derive(Default)]
pub(super) struct Renaming {
    /// What the guest waits for, in the order of its results. Only a call of its own service has a
    /// callee, because it declares no types for the rest.
    open: Vec<Option<Callee>>,
}

impl Renaming {
    /// Runs a round.
    #[inline]
    pub(super) fn run(
        &mut self,
        (guest, instance): (&Guest, &mut impl RunsRounds),
        turn: Turn<'_>,
        cursor: &mut Cursor,
    ) -> Result<Progress, GuestError> {
        match guest.renames() {
            None => instance.run(turn, cursor),
            Some(renames) => self.run_translated((guest, renames), instance, turn, cursor),
        }
    }

    #[inline(never)]
    fn run_translated(
        &mut self,
        (guest, renames): (&Guest, &Renames),
        instance: &mut impl RunsRounds,
        turn: Turn<'_>,
        cursor: &mut Cursor,
    ) -> Result<Progress, GuestError> {
        let (input, results);
        let cue = match turn.cue {
            Cue::Start(name, original) => {
                self.open.clear();
                input = input_of(renames, name, original);
                Cue::Start(name, input.as_ref().unwrap_or(original))
            }
            Cue::Resume(original) => {
                results = self.results_of(renames, original);
                Cue::Resume(results.as_deref().unwrap_or(original))
            }
        };
        let progress = instance.run(Turn { cue, ..turn }, cursor)?;
        if let Step::Waiting(calls) = &progress.step {
            let callee = |call: &Call| match call {
                Call::Command(call) if guest.is_own_service(call.service.as_deref()) => {
                    Some(Callee::of(&call.command, &call.args))
                }
                _ => None,
            };
            self.open.extend(progress.operations.iter().map(|_| None));
            self.open.extend(calls.iter().map(callee));
        }
        Ok(progress)
    }

    /// An entry with an empty result stays open; see wit/operations.wit.
    fn results_of(&mut self, renames: &Renames, results: &[Vec<u8>]) -> Option<Vec<Vec<u8>>> {
        let mut translated = None;
        let entries = std::mem::take(&mut self.open).into_iter().zip(results);
        for (position, (callee, result)) in entries.enumerate() {
            if result.is_empty() {
                self.open.push(callee);
            } else if let Some(reply) = callee.and_then(|one| renames.reply(&one, result))
                && let Some(slot) =
                    (translated.get_or_insert_with(|| results.to_vec())).get_mut(position)
            {
                *slot = reply;
            }
        }
        translated
    }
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
