//! Carries the messages of this node's primaries to their followers, and the answers back.

use std::time::Duration;

use vnode::replica::is_done;
use vnode::request::{ReplyTo, Request, Work};
use vnode::strong::{Event, Exchange};
use vnode_ring::strong::{self, Answer};

use crate::peer::outbound::{OutboundLinks, SendOptions};

/// Timeout for a follower's response. The primary treats the follower as too slow much earlier, but
/// may still need its response.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// One executor's replication traffic with the followers of strong ranges.
#[derive(Default)]
pub(crate) struct Followers {
    /// Responses from followers or the disk that have not been queued for their local vnodes yet.
    answers: Vec<Box<Request>>,
}

impl Followers {
    /// Sends a primary's message to the follower at position `node` of the view, whose epoch is
    /// `epoch`. The exchange fails at once if `node` is `None`.
    pub(crate) fn send(
        &mut self,
        links: &mut OutboundLinks,
        (node, epoch): (Option<u16>, u64),
        exchange: Exchange,
        message: Vec<u8>,
    ) {
        let Some(node) = node else {
            return self.on_answer(&exchange, b"");
        };
        let work = (Work::Replicate, message);
        let mut request = super::request(exchange.service, exchange.range, work, ANSWER_WITHIN);
        request.reply_to = ReplyTo::Primary(Box::new(exchange));
        // Send an epoch that is at least the primary's term, so that the follower waits until it
        // knows that term. This executor's view may still be older.
        let epoch = epoch.max(exchange.term);
        if links
            .send(node.into(), request, epoch, &SendOptions::default())
            .is_err()
        {
            self.on_answer(&exchange, b"");
        }
    }

    /// Queues the answer of a follower or the local disk. Any error counts as a failed request.
    pub(crate) fn on_answer(&mut self, exchange: &Exchange, answer: &[u8]) {
        let answer = is_done(answer)
            .and_then(strong::decode)
            .unwrap_or(Answer::Failed);
        let event = Event::Answered(exchange.member, (exchange.term, exchange.seq), answer);
        self.answers.push(super::notification(
            exchange.service,
            exchange.range,
            &event,
        ));
    }

    pub(crate) fn has_answers(&self) -> bool {
        !self.answers.is_empty()
    }

    /// Removes the answers, as requests for the primaries' vnodes.
    pub(crate) fn take_answers(&mut self) -> Vec<Box<Request>> {
        std::mem::take(&mut self.answers)
    }
}
