//! Lets the receiving node reply to a forwarded write without waiting for the coordinating replica.
//!
//! The receiving node often holds a replica of the key. If its copy completes the quorum, the
//! coordinating replica sends it the reply together with the rows, and it passes the reply on as
//! soon as it has stored them. This saves a round trip. The coordinating replica does not rely on
//! it: if another replica answers first, it sends the reply as usual, and the receiving node
//! ignores whichever comes second.
//!
//! When all replies are delegated, no client waits for the replicas' answers, so these are batched.
//! On two cores with 50 unpipelined clients, that halved the socket writes between three nodes.

use smallvec::SmallVec;
use vnode::request::ReplyTo;
use vnode_ring::Holder;
use vnode_ring::quorum::{Answer, Outcome};
use vnode_store::Verdict;

use super::request::{Purpose, QuorumRequest};
use super::{Port, REPLICAS, SendOptions};
use crate::peer::frame;

/// Delegates the replies of a write where possible, and returns the options for each replica's
/// copy; none if the defaults apply. The local replica is at position `local` of `holders`.
pub(super) fn plan(
    port: &impl Port,
    request: &mut QuorumRequest,
    local: usize,
    holders: &[Holder],
) -> SmallVec<[SendOptions; REPLICAS]> {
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

/// Completes a delegated reply once the quorum is met. `answer` is the delegate's, if any.
pub(super) fn complete(port: &mut impl Port, to: ReplyTo, reply: &[u8], answer: Option<Answer>) {
    match (to, answer) {
        // The delegate has replied to its client.
        (ReplyTo::Peer { link, .. }, Some(Answer::Applied | Answer::Durable)) => {
            port.skip_reply(link);
        }
        // The delegate will probably reply first, so this copy may wait for a batch.
        (ReplyTo::Peer { executor, link, id }, None) => {
            let id = frame::patiently(id);
            port.reply(ReplyTo::Peer { executor, link, id }, reply);
        }
        (to, _) => port.reply(to, reply),
    }
}
