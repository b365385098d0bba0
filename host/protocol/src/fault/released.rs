//! Infers the effect and the cause of an error that has no data, from the wording of the releases
//! up to 0.1.3. No other code may decide by a message.
//!
//! These phrases are a format: do not change them when a message is reworded.

use super::{Cause, Code, Effect};

const NO_ROOM: [&str; 3] = [
    "the service has reached its storage quota",
    "the memory store is full",
    "the service has no room for a workflow",
];

pub(super) fn infer(code: Code, text: &str) -> (Effect, Cause) {
    (effect(code, text), cause(code, text))
}

fn effect(code: Code, text: &str) -> Effect {
    match code {
        Code::NoReplicas if text.ends_with("; nothing was written") => Effect::None,
        // A write runs only once its read quorum is met.
        Code::NoReplicas if text.starts_with("wanted r=") => Effect::NoneInPart,
        Code::ClusterDown if text.starts_with("coverage incomplete: no replica is up") => {
            Effect::None
        }
        _ => code.row().effect,
    }
}

fn cause(code: Code, text: &str) -> Cause {
    match code {
        Code::Timeout if text.starts_with("guest exceeded") => Cause::CommandTimeLimit,
        Code::Timeout if text.contains(" exceeded its time limit (") => Cause::ProcedureTimeLimit,
        Code::Timeout if text.starts_with("no answer within ") => Cause::NoAnswer,
        Code::ClusterDown if text.ends_with("is being refilled from its other replicas") => {
            Cause::Refilling
        }
        Code::Oom if NO_ROOM.iter().any(|start| text.starts_with(start)) => Cause::NoRoom,
        Code::TryAgain if text.contains("`host status` says what is lost and what to do") => {
            Cause::Damage
        }
        _ => Cause::Other,
    }
}
