//! Decides when a replay's request is the same as a logged one, and what it may change.

use serde_json::{Map, Value as Json};
use vnode_protocol::app::atomic::ATOMIC;
use vnode_protocol::descriptor::Descriptor;
use vnode_wasm::app::{ANSWER, Call, Invocation, Operation};

/// The options of an operation that hold the id of another operation or of a body.
pub(super) const REFERENCES: [&str; 4] = ["body", "from", "to", "id"];

/// A call or an operation, as far as a replay is concerned.
pub(super) struct Request {
    /// Equal requests have the same result. `None` if the request is always made again.
    pub(super) identity: Option<Identity>,
    /// What it reads or changes.
    pub(super) target: Target,
    pub(super) effect: Effect,
}

#[derive(PartialEq)]
pub(super) enum Identity {
    Call(Call),
    Operation(String, Map<String, Json>, Vec<u8>),
}

#[derive(PartialEq)]
pub(super) enum Target {
    Nothing,
    /// The entities of the procedure's own service.
    Entities,
    /// A command of the host or of another service.
    Command(Option<String>, String),
    /// A method, and a URL without its query.
    Endpoint(String, String),
    Body(u64),
    Files,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Effect {
    /// It changes nothing, so a replay may add it or leave it out.
    None,
    /// A consistent read, which vouches for the reads before it.
    Check,
    /// It may change something. A replay may leave it out, as a library does with the request for
    /// an access token that it has cached.
    Possible,
    /// It writes to the service, so a replay that leaves it out would answer as if it had not.
    Write,
}

impl Request {
    pub(super) fn of_call(call: &Call, descriptor: &Descriptor) -> Request {
        let (target, effect) = match call {
            Call::Command(command) => classify(command, descriptor),
            _ => (Target::Nothing, Effect::None),
        };
        Request {
            identity: Some(Identity::Call(call.clone())),
            target,
            effect,
        }
    }

    /// `options` are those of the operation, with the host's ids.
    pub(super) fn of_operation(operation: &Operation, mut options: Map<String, Json>) -> Request {
        let text = |name| options.get(name).and_then(Json::as_str).unwrap_or_default();
        let body = REFERENCES
            .iter()
            .find_map(|name| options.get(*name)?.as_u64());
        let (name, mut data) = (operation.name.as_str(), operation.data.as_slice());
        let target = match (name, text("method")) {
            ("fetch", "GET" | "HEAD" | "OPTIONS") | ("abort", _) => Target::Nothing,
            ("fetch", method) => {
                let url = text("url").split('?').next().unwrap_or_default();
                let endpoint = Target::Endpoint(method.into(), url.into());
                // They may hold a cached access token, or the times of earlier requests.
                options.remove("headers");
                endpoint
            }
            ("file-put" | "file-delete", _) => Target::Files,
            // The caller has got the first answer, whatever a replay makes of it.
            (ANSWER, _) => {
                (options, data) = Default::default();
                Target::Nothing
            }
            _ => body.map_or(Target::Nothing, Target::Body),
        };
        let identity = || Identity::Operation(name.into(), options, data.into());
        Request {
            identity: (name != "abort").then(identity),
            effect: match target {
                Target::Nothing => Effect::None,
                Target::Files => Effect::Write,
                _ => Effect::Possible,
            },
            target,
        }
    }

    /// Names the request without its arguments, which may be secret.
    pub(super) fn name(&self) -> &str {
        match &self.identity {
            Some(Identity::Call(Call::Command(call))) if call.command == ATOMIC => "a transaction",
            Some(Identity::Call(Call::Command(call))) => &call.command,
            Some(Identity::Operation(name, ..)) => name,
            _ => "a call",
        }
    }
}

fn classify(call: &Invocation, descriptor: &Descriptor) -> (Target, Effect) {
    let is_own = (call.service.as_ref()).is_none_or(|name| *name == descriptor.name);
    let effect = match descriptor.command(&call.command) {
        _ if call.command == ATOMIC && call.args.is_empty() => Effect::Check,
        _ if call.command == ATOMIC => Effect::Write,
        Some((_, spec)) if is_own && spec.writes() => Effect::Write,
        Some(_) if is_own => Effect::None,
        _ => Effect::Possible,
    };
    match effect {
        Effect::Possible => {
            let command = Target::Command(call.service.clone(), call.command.clone());
            (command, effect)
        }
        _ => (Target::Entities, effect),
    }
}
