//! Adds the coordinating replica's step to the reply of a traced command.

use std::sync::Arc;
use std::time::Duration;

use vnode::request::{ReplyTo, Request};
use vnode::trace::{Step, first_word, steps_of, traced};

use super::in_flight::RequestId;
use super::request::Purpose;
use super::{Port, in_flight, wait_for_one};

/// A traced command that waits for its reply.
pub(super) struct Traced {
    pub(super) to: ReplyTo,
    /// The trace step of the local vnode. It is unused if the reply already contains trace steps.
    step: Step,
}

/// Redirects the command's reply to [`on_reply`].
pub(super) fn intercept_reply(port: &mut impl Port, request: &mut Request) {
    // Run the command in its own guest call, because commands that share a call cannot be traced
    // separately.
    request.alone = true;
    let step = Step {
        node: port.view().me().clone(),
        partition: request.partition.number(),
        role: request.role,
        outcome: String::new(),
        took: Duration::ZERO,
        version: None,
        part: None,
    };
    let to = std::mem::replace(&mut request.reply_to, ReplyTo::Nobody);
    let deadline = request.arrived + 2 * request.consistency.within();
    request.reply_to = wait_for_one(port, deadline, Purpose::Trace(Traced { to, step }));
}

/// Sends the reply to the client, together with its trace steps.
pub(super) fn on_reply(
    port: &mut impl Port,
    id: RequestId,
    reply: &[u8],
    version: Option<Arc<str>>,
) {
    let Some(request) = in_flight(port).remove(id) else {
        return;
    };
    let took = request.elapsed();
    let Purpose::Trace(Traced { to, mut step }) = request.purpose else {
        return;
    };
    if let Some(reply) = steps_of(reply) {
        return port.reply(to, reply);
    }
    step.outcome = match reply.starts_with(b"-") {
        true => first_word(reply),
        false => "ok".into(),
    };
    step.took = took;
    step.version = version;
    port.reply(to, &traced(reply, &[step]));
}
