//! Sends messages from this node's primaries to their followers, and delivers the responses.
//!
//! All messages that one pass produces for a node are sent in one write. Messages that only confirm
//! a term for reads are replaced by one [confirmation round](super::confirmation) for each node and
//! service.

use std::collections::VecDeque;
use std::time::Duration;

use slab::Slab;
use vnode::args::CommandArgs;
use vnode::replica::is_done;
use vnode::request::{ReplyTo, Work};
use vnode::strong::{Event, Exchange};
use vnode_cluster::FeatureLevel;
use vnode_ring::PartitionId;
use vnode_ring::strong::{self, Answer};

use super::confirmation;
use crate::peer::outbound::{OutboundLinks, SendOptions};

/// Timeout for a follower's response. The primary treats the follower as too slow much earlier, but
/// may still need its response.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// A sentinel term number; real terms are greater than 0. In a reply address, it marks the reply to
/// a batch of term confirmations (a round). The address's `seq` is then the batch's key in
/// `rounds`.
const ROUND: u64 = 0;

/// A function that looks up a member. It returns the member's position in the view (`None` if the
/// member is unreachable) and the view's epoch.
pub(crate) trait Locate: Fn(strong::MemberId) -> (Option<u16>, u64) + Copy {}

impl<F: Fn(strong::MemberId) -> (Option<u16>, u64) + Copy> Locate for F {}

/// A queue of events for the primaries of strong ranges. Each event is paired with its service and
/// range.
pub(crate) type Answers = VecDeque<((u16, PartitionId), Event)>;

/// One executor's replication traffic with the followers of strong ranges.
#[derive(Default)]
pub(crate) struct Followers {
    /// Whether all members support batching the term confirmations of several ranges into one
    /// request (a round).
    has_rounds: bool,
    /// The term confirmation requests that have not been sent yet.
    unsent: Vec<Exchange>,
    /// The requests to confirm a term that have been sent but not yet answered, grouped by the
    /// message (round) that carried them.
    rounds: Slab<Vec<Exchange>>,
    /// Responses from followers or the disk that have not been delivered to the local vnodes yet.
    answers: Answers,
}

impl Followers {
    pub(crate) fn set_feature_level(&mut self, level: FeatureLevel) {
        self.has_rounds = level >= FeatureLevel::V3;
    }

    /// Sends a primary's encoded message to a follower.
    pub(crate) fn send(
        &mut self,
        (links, locate): (&mut OutboundLinks, impl Locate),
        exchange: Exchange,
        message: Vec<u8>,
    ) {
        let words = CommandArgs::one(message.into());
        self.transmit((links, locate), exchange, exchange.term, words);
    }

    /// Asks a follower to confirm a term. If all members support batched confirmations, the
    /// confirmation is queued for the next batch. Otherwise `request` is sent directly.
    pub(crate) fn confirm(
        &mut self,
        network: (&mut OutboundLinks, impl Locate),
        exchange: Exchange,
        request: &strong::Request,
    ) {
        match self.has_rounds {
            true => self.unsent.push(exchange),
            false => self.send(network, exchange, strong::encode(request)),
        }
    }

    /// Sends the queued term confirmations, as one confirmation round for each member and service.
    pub(crate) fn start_rounds(&mut self, (links, locate): (&mut OutboundLinks, impl Locate)) {
        let mut unsent = std::mem::take(&mut self.unsent);
        let target = |exchange: &Exchange| (exchange.member, exchange.service);
        unsent.sort_unstable_by_key(target);
        for round in unsent.chunk_by(|a, b| target(a) == target(b)) {
            let Some(&newest) = round.iter().max_by_key(|exchange| exchange.term) else {
                continue;
            };
            let address = Exchange {
                term: ROUND,
                seq: self.rounds.insert(round.to_vec()) as u64,
                ..newest
            };
            let words = confirmation::words(round);
            self.transmit((links, locate), address, newest.term, words);
        }
        unsent.clear();
        self.unsent = unsent;
    }

    /// Queues a request on the link to the member that `address` names. The request fails at once
    /// if that member cannot be located.
    fn transmit(
        &mut self,
        (links, locate): (&mut OutboundLinks, impl Locate),
        address: Exchange,
        term: u64,
        words: CommandArgs,
    ) {
        let (Some(node), epoch) = locate(address.member) else {
            return self.on_answer(&address, b"");
        };
        let work = (Work::Replicate, words);
        let mut request = super::request(address.service, address.range, work, ANSWER_WITHIN);
        request.reply_to = ReplyTo::Primary(Box::new(address));
        // Send an epoch that is at least the primary's term, so that the follower waits until its
        // cluster map has that term. This executor's own epoch may still be lower than the term.
        let sent = links.send(
            node.into(),
            request,
            epoch.max(term),
            &SendOptions::default(),
        );
        if sent.is_err() {
            self.on_answer(&address, b"");
        }
    }

    /// Queues the answer of a follower or the local disk. Any error counts as a failed request.
    pub(crate) fn on_answer(&mut self, address: &Exchange, answer: &[u8]) {
        if address.term != ROUND {
            let answer = is_done(answer).and_then(strong::decode);
            return self.push(address, answer.unwrap_or(Answer::Failed));
        }
        let key = usize::try_from(address.seq).ok();
        let round = key.and_then(|key| self.rounds.try_remove(key));
        for (exchange, is_confirmed) in round.iter().flatten().zip(confirmation::verdicts(answer)) {
            match is_confirmed {
                true => self.push(exchange, Answer::Installed),
                false => self.push(exchange, Answer::Failed),
            }
        }
    }

    fn push(&mut self, exchange: &Exchange, answer: Answer) {
        let event = Event::Answered(exchange.member, (exchange.term, exchange.seq), answer);
        let range = (exchange.service, exchange.range);
        self.answers.push_back((range, event));
    }

    pub(crate) fn has_answers(&self) -> bool {
        !self.answers.is_empty()
    }

    /// Moves the responses from followers and the disk to the empty queue `into`, grouped by range.
    pub(crate) fn take_answers(&mut self, into: &mut Answers) {
        std::mem::swap(&mut self.answers, into);
        into.make_contiguous().sort_by_key(|(range, _)| *range);
    }
}
