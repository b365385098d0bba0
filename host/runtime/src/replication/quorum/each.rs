//! Commands that run on every replica, instead of running once and replicating their rows.

use vnode::request::{ReplyTo, Request};

use super::request::Purpose;
use super::{Port, Replicator};

/// A command that waits for the replies of its replicas.
pub(super) struct Each {
    pub(super) to: ReplyTo,
    /// The reply of each replica; empty until that replica answers.
    pub(super) replies: Vec<Vec<u8>>,
    pub(super) traced: bool,
}

impl Each {
    /// Removes and returns the reply address and the first reply that is not an error.
    pub(super) fn take_reply(&mut self) -> (ReplyTo, Vec<u8>) {
        let to = std::mem::replace(&mut self.to, ReplyTo::Nobody);
        let is_ok = |reply: &&mut Vec<u8>| reply.first().is_some_and(|sign| *sign != b'-');
        let reply = self.replies.iter_mut().find(is_ok).map(std::mem::take);
        (to, reply.unwrap_or_default())
    }
}

/// Sends the command to all replicas. The client's reply waits for the write quorum.
pub(super) fn run(port: &mut impl Port, mut request: Box<Request>) {
    vnode::seeds::share_among_replicas(&mut request);
    let each = Each {
        to: std::mem::replace(&mut request.reply_to, ReplyTo::Nobody),
        replies: vec![Vec::new(); request.consistency.n.into()],
        traced: request.trace.is_some(),
    };
    let (id, local) = Replicator::send_to_replicas(port, &request, Purpose::Each(each));
    if let Some(to) = local {
        request.reply_to = to;
        port.run_locally(request);
    }
    Replicator::decide(port, id);
}
