//! Lets the node that a client is connected to (the *receiving node*) reply to a forwarded write
//! without waiting for the coordinating replica.
//!
//! The receiving node often has a replica of the key. If that replica completes the write quorum,
//! the coordinating replica sends the client's reply along with the rows. The receiving node passes
//! the reply to the client as soon as it has stored the rows, which saves a round trip. If another
//! replica responds first, the coordinating replica also sends the reply in the usual way, and the
//! receiving node ignores the second copy.
//!
//! When all replies are delegated in this way, no client waits for the replicas' acknowledgements,
//! so the acknowledgements are batched. On two cores with 50 unpipelined clients, that halved the
//! socket writes between three nodes.

use smallvec::SmallVec;
use vnode::request::ReplyTo;
use vnode_ring::Holder;
use vnode_ring::quorum::{Answer, Outcome};
use vnode_store::Verdict;

use super::request::{Purpose, QuorumRequest};
use super::{Port, REPLICAS, SendOptions};
use crate::peer::frame;

/// Where possible, delegates each reply of a write to the node that the client is connected to,
/// which can then send it without waiting for this node. Returns the send options for each replica,
/// or an empty list if the defaults apply. The local replica is at position `local` of `holders`.
pub(super) fn plan(
    port: &impl Port,
    request: &mut QuorumRequest,
    local: usize,
    holders: &[Holder],
) -> SmallVec<SendOptions, REPLICAS> {
    let mut options = SmallVec::new();
    let Purpose::Write(written) = &mut request.purpose else {
        return options;
    };
    let collector = &request.collector;
    let on_disk = written.consistency.dw > 0;
    if written.trace.is_some()
        || collector.with([local]) != Outcome::Waiting
        || port.durability(written.commit, on_disk) != Verdict::Now
    {
        return options;
    }
    for (replica, holder) in holders.iter().enumerate() {
        let mut delegated = Vec::new();
        let is_reachable = replica != local && !port.is_link_broken(holder);
        if is_reachable && collector.with([local, replica]) == Outcome::Enough {
            delegated = written.replies.leave(replica, |to| match to {
                ReplyTo::Peer { executor, link, id }
                    if usize::from(*executor) == port.replicator().executor =>
                {
                    Some((port.link_end(holder, *link)?, *id))
                }
                _ => None,
            });
        }
        options.push(SendOptions {
            delegated,
            ..SendOptions::default()
        });
    }
    let patient = written.replies.are_left();
    options.iter_mut().for_each(|one| one.patient = patient);
    options
}

/// Finishes a write whose client reply was delegated to another replica's node. Called once the
/// quorum is met. `answer` is that replica's response, if it has arrived.
pub(super) fn complete(port: &mut impl Port, to: ReplyTo, reply: &[u8], answer: Option<Answer>) {
    match (to, answer) {
        // The node that forwarded the write has stored the rows, so it has already replied to its
        // client.
        (ReplyTo::Peer { link, .. }, Some(Answer::Applied | Answer::Durable)) => {
            port.skip_reply(link);
        }
        // The node that forwarded the command was sent the reply along with the rows, and will
        // probably use that copy. This second copy may therefore be delayed for batching.
        (ReplyTo::Peer { executor, link, id }, None) => {
            let id = frame::patiently(id);
            port.reply(ReplyTo::Peer { executor, link, id }, reply);
        }
        (to, _) => port.reply(to, reply),
    }
}
