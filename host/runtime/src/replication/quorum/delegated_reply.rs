//! Replies that the coordinator of a write leaves to the node that waits for them.
//!
//! A node that sends a write on often has one of its replicas. It is sent the rows with the reply, and gives that out as soon as it has
//! them, if the write is certain by then: the client hears one step earlier than if the coordinator had to hear of it first. The
//! coordinator does not rely on it: if another replica answers before that one does, it sends the reply all the same, and whoever comes
//! second is not heard.
//!
//! The answers of the replicas may then come a little later, with others: fewer writes, and fewer threads to wake. (Seen on two cores
//! with 50 clients that wait for each reply: half as many writes between three nodes.)

use smallvec::SmallVec;
use vnode::request::ReplyTo;
use vnode_ring::Holder;
use vnode_ring::quorum::{Answer, Outcome};
use vnode_store::Verdict;

use crate::peer::frame;
use crate::peer::outbound::Terms;
use crate::replication::quorum::request::Purpose;
use crate::scheduler::executor::Executor;

impl Executor {
    /// On what terms each replica of a write is asked, if not on the usual ones; the vnode here is at `own`.
    pub(crate) fn terms(
        &mut self,
        flight: u64,
        own: Option<usize>,
        holders: &[Holder],
    ) -> SmallVec<[Terms; 3]> {
        let mut terms = SmallVec::new();
        let (Some(own), Some(flight)) = (own, self.flights.get(flight)) else {
            return terms;
        };
        let (traced, collector) = (flight.purpose.is_traced(), &flight.collector);
        let Purpose::Write(written) = &mut flight.purpose else {
            return terms;
        };
        let on_disk = written.consistency.dw > 0;
        if traced
            || collector.with([own]) != Outcome::Waiting
            || self.acknowledge.verdict_for(written.commit, on_disk) != Verdict::Now
        {
            return terms;
        }
        for (nth, holder) in holders.iter().enumerate() {
            let mut entrusted = Vec::new();
            let reached = nth != own && !self.outbound.is_broken(holder.node.into());
            if reached && collector.with([own, nth]) == Outcome::Enough {
                entrusted = written.replies.leave(nth, |to| match to {
                    ReplyTo::Peer { executor, link, id }
                        if usize::from(*executor) == self.index =>
                    {
                        Some((self.inbound.end_at(holder.node.into(), *link)?, *id))
                    }
                    _ => None,
                });
            }
            terms.push(Terms {
                patient: false,
                entrusted,
            });
        }
        let patient = written.replies.are_left();
        terms.iter_mut().for_each(|terms| terms.patient = patient);
        terms
    }

    /// A replica is asked anew, perhaps by way of others: what was left to it is not given out any more.
    pub(crate) fn take_back(&mut self, reply_to: &ReplyTo) {
        if let Some((flight, replica)) = self.flights.told_by(reply_to, self.index)
            && let Purpose::Write(written) = &mut flight.purpose
        {
            written.replies.take_back(replica);
        }
    }

    /// Ends a reply that was left to a replica, by what that has answered: frees its place if it has been given out, else sends it.
    pub(crate) fn end_left(&mut self, to: ReplyTo, reply: &[u8], answer: Option<Answer>) {
        match (to, answer) {
            (ReplyTo::Peer { link, .. }, Some(Answer::Applied | Answer::Durable)) => {
                self.inbound.forgo(link);
            }
            (ReplyTo::Peer { executor, link, id }, None) => {
                let id = frame::patiently(id);
                self.deliver(ReplyTo::Peer { executor, link, id }, reply);
            }
            (to, _) => self.deliver(to, reply),
        }
    }
}
