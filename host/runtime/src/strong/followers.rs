//! Carries the messages of this node's primaries to their followers, and the answers back.
//!
//! All messages of a pass for one node leave in one write. Those that only confirm a term for reads
//! are replaced by one [confirmation round](super::confirmation) for each node and service.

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
/// The term in the reply address of a confirmation round, whose `seq` is the round's key. Real terms
/// are higher.
const ROUND: u64 = 0;

/// Finds a member: its position in the view, if it can be reached, and the view's epoch.
pub(crate) trait Locate: Fn(strong::MemberId) -> (Option<u16>, u64) + Copy {}

impl<F: Fn(strong::MemberId) -> (Option<u16>, u64) + Copy> Locate for F {}

/// The events for the primaries of ranges, each with its service and range.
pub(crate) type Answers = VecDeque<((u16, PartitionId), Event)>;

/// One executor's replication traffic with the followers of strong ranges.
#[derive(Default)]
pub(crate) struct Followers {
    /// Whether all members answer confirmation rounds.
    has_rounds: bool,
    /// The confirmations for the next rounds.
    unsent: Vec<Exchange>,
    /// The confirmations of each round that waits for its answer.
    rounds: Slab<Vec<Exchange>>,
    /// Responses from followers or the disk that their local vnodes have not seen yet.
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

    /// Has a follower confirm a term: in the next round, or else with the `request` itself.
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

    /// Sends the confirmations that have gathered.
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

    /// Puts a request on the link to the member of `address`. It fails at once if there is none.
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
        // Send an epoch that is at least the primary's term, so that the follower waits until it
        // knows that term. This executor's view may still be older.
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

    /// Moves the answers to the empty queue `into`, with those of each range next to each other.
    pub(crate) fn take_answers(&mut self, into: &mut Answers) {
        std::mem::swap(&mut self.answers, into);
        into.make_contiguous().sort_by_key(|(range, _)| *range);
    }
}
