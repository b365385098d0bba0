//! Preserves the order of commands with the same sender and tag while some of them are *away*: out
//! of the mailbox, and not answered yet.
//!
//! A command is away while it waits for a read quorum. Commands return in any order and through any
//! executor, so the vnode restores the order. A command that returns before an earlier command goes
//! back to its executor as [`Postponed`].
//!
//! A command is also away while another replica runs it, because the local store refuses writes.
//! Later commands wait for its reply: each executor has its own peer links, so two forwarded
//! commands could overtake each other. They then go through admission again, because a quorum read
//! that began earlier may have missed the forwarded write.
//!
//! A command that is away carries a token in its reply address. Many code paths can fail or reroute
//! the command. All of them drop the token, so none has to notify the vnode.

use std::collections::BTreeMap;
use std::ops::Bound::Excluded;
use std::sync::{Arc, LazyLock, Weak};

use tokio::time::Instant;

pub use crate::request::replies::{Diversion, Postponed};
use crate::request::{ReplyTo, Request, Work};

/// The minimum size at which the table of waiting commands is swept to remove dropped commands.
const SWEEP_MIN: usize = 64;

/// The marker that [`forward_in_order`] attaches to a command that must be forwarded.
static FORWARD: LazyLock<Arc<()>> = LazyLock::new(Arc::default);

/// Marks a command that another replica must run. The local vnode waits until all earlier commands
/// with the same sender and tag are answered, and then returns the command as
/// [`Diversion::Forward`].
#[doc(hidden)]
pub fn forward_in_order(request: &mut Request) {
    request.begin_detour(Arc::clone(&FORWARD));
}

/// The commands that must run in order: those with the same tag and sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Lane {
    hash: u64,
    sender: Sender,
}

/// The client connection or peer link that sent a command, identified by its executor and its id on
/// that executor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Sender {
    Connection(u16, u64),
    Link(u16, u64),
}

/// The sort key that orders the commands of one connection as they were sent: arrival time, then
/// id.
type Rank = (Instant, u64);

/// The map key of a command in [`Order::away`]. A rank of `None` sorts before every command with
/// the same tag and sender.
type Place = (Lane, Option<Rank>);

/// A command's position in its lane. Returns `None` for a command from an internal task: such a
/// task awaits each reply before it sends a dependent command, so it needs no ordering.
fn place(request: &Request) -> Option<Place> {
    let sender = match *request.reply_to.sender() {
        ReplyTo::Connection {
            executor,
            connection,
            ..
        } => Sender::Connection(executor, connection),
        ReplyTo::Peer { executor, link, .. } => Sender::Link(executor, link),
        _ => return None,
    };
    let hash = request.hash;
    let is_command = request.work.is_named();
    is_command.then_some((Lane { hash, sender }, Some(request.rank())))
}

fn carries(request: &Request, token: *const ()) -> bool {
    matches!(&request.reply_to, ReplyTo::Detour(own) if Arc::as_ptr(&own.token) == token)
}

/// Removes `token` from a request's reply address. Returns whether the request carried it.
fn take_token(request: &mut Request, token: *const ()) -> bool {
    let is_carried = carries(request, token);
    if is_carried && let ReplyTo::Detour(own) = &mut request.reply_to {
        request.reply_to = std::mem::replace(&mut own.to, ReplyTo::Nobody);
    }
    is_carried
}

/// Why a command has left the mailbox without having been answered.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reason {
    /// The command waits for a read quorum of this size, or for an earlier command. It delays only
    /// commands with the same read quorum, so that a stalled replica does not delay reads that do
    /// not need that replica.
    Waiting(u8),
    /// The command waits for its turn to be forwarded.
    ToForward,
    /// The command has reached its turn, and its executor is forwarding it or readmitting it.
    Diverted,
}

struct Away {
    token: Weak<()>,
    reason: Reason,
}

impl Away {
    fn is_alive(&self) -> bool {
        self.token.strong_count() > 0
    }
}

/// How a command that cannot run yet is postponed or diverted.
pub(crate) enum SetAside {
    /// The command is postponed until an earlier command drops this token.
    Postponed(Weak<()>),
    Diverted(Diversion),
}

/// Tracks one vnode's commands that have left the mailbox but are not answered yet, so that later
/// commands do not overtake them.
#[derive(Default)]
pub(crate) struct Order {
    away: BTreeMap<Place, Away>,
    /// The last time at which a command that another replica ran was found to be answered. Commands
    /// that arrived before this time may have missed its write.
    diverted_until: Option<Instant>,
    sweep_at: usize,
}

impl Order {
    /// Reserves a command's place in the execution order when it leaves the vnode for a quorum
    /// read.
    pub(crate) fn leave(&mut self, request: &mut Request) {
        if let Some(place) = place(request) {
            let reason = self.reason(place, request);
            self.reserve(place, request, reason);
        }
    }

    /// Makes the later commands of the same sender and tag wait for a write that the local store
    /// has refused, until another replica has answered it.
    pub(crate) fn leave_unstored(&mut self, request: &mut Request) {
        if let Some(place) = place(request) {
            self.reserve(place, request, Reason::Diverted);
        }
    }

    /// Returns `Ok` if a command may run now. Otherwise reserves the command's place in the
    /// execution order, and returns whether it is postponed or diverted.
    #[inline]
    pub(crate) fn enter(&mut self, request: &mut Request) -> Result<(), SetAside> {
        let has_token = matches!(request.reply_to, ReplyTo::Detour(_));
        match self.away.is_empty() && !has_token && !self.may_be_stale(request) {
            true => Ok(()),
            false => self.enter_lane(request),
        }
    }

    fn enter_lane(&mut self, request: &mut Request) -> Result<(), SetAside> {
        let Some(place) = place(request) else {
            return match take_token(request, Arc::as_ptr(&FORWARD)) {
                true => Err(SetAside::Diverted(Diversion::Forward)),
                false => Ok(()),
            };
        };
        let reason = self.reason(place, request);
        if let Some(earlier) = self.earlier(place, reason) {
            self.reserve(place, request, reason);
            return Err(SetAside::Postponed(earlier));
        }
        let diversion = match reason {
            Reason::ToForward => Diversion::Forward,
            Reason::Waiting(_) if self.may_be_stale(request) => Diversion::Readmit,
            Reason::Waiting(_) | Reason::Diverted => {
                if let Some(away) = self.away.remove(&place) {
                    take_token(request, away.token.as_ptr());
                }
                return Ok(());
            }
        };
        self.reserve(place, request, Reason::Diverted);
        Err(SetAside::Diverted(diversion))
    }

    #[inline]
    fn may_be_stale(&self, request: &Request) -> bool {
        (self.diverted_until).is_some_and(|until| request.arrived <= until)
            && request.work == Work::Command
    }

    /// Returns the reason to record for a command that waits outside its vnode's mailbox. Removes
    /// the command's [`FORWARD`] token, if it has one.
    fn reason(&self, place: Place, request: &mut Request) -> Reason {
        if take_token(request, Arc::as_ptr(&FORWARD)) {
            return Reason::ToForward;
        }
        match self.away.get(&place) {
            Some(away) if away.is_alive() => away.reason,
            _ => Reason::Waiting(request.consistency.read_quorum()),
        }
    }

    /// The token of an earlier command that the command at `place` has to wait for.
    fn earlier(&mut self, place @ (lane, _): Place, reason: Reason) -> Option<Weak<()>> {
        let mut before = (Excluded((lane, None)), Excluded(place));
        while let Some((&first, away)) = self.away.range(before).next() {
            if !away.is_alive() {
                if away.reason == Reason::Diverted {
                    self.diverted_until = Some(Instant::now());
                }
                self.away.remove(&first);
                continue;
            }
            let token = match (away.reason, reason) {
                (Reason::Waiting(theirs), Reason::Waiting(ours)) if theirs != ours => {
                    before.0 = Excluded(first);
                    continue;
                }
                // Commands that wait for the same read quorum run together, so wait only for the
                // first of them.
                (Reason::Waiting(_), Reason::Waiting(_)) => &away.token,
                // These commands run one at a time, so each waits for the one directly before it.
                _ => {
                    let all = self.away.range(before).map(|(_, away)| away);
                    &all.rev().find(|away| away.is_alive())?.token
                }
            };
            return Some(Weak::clone(token));
        }
        None
    }

    fn reserve(&mut self, place: Place, request: &mut Request, reason: Reason) {
        if self.away.len() >= self.sweep_at {
            self.sweep();
        }
        let token = Weak::new();
        let away = self.away.entry(place).or_insert(Away { token, reason });
        away.reason = reason;
        if !carries(request, away.token.as_ptr()) {
            let token = Arc::new(());
            away.token = Arc::downgrade(&token);
            request.begin_detour(token);
        }
    }

    fn sweep(&mut self) {
        let dropped = self.away.extract_if(.., |_, away| !away.is_alive());
        let diverted = dropped.filter(|(_, away)| away.reason == Reason::Diverted);
        if diverted.count() > 0 {
            self.diverted_until = Some(Instant::now());
        }
        self.sweep_at = SWEEP_MIN.max(2 * self.away.len());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;
    use crate::request::Work;

    fn command(id: u64, arrived: Instant) -> Box<Request> {
        let mut request = Request::sample(Work::Command, &["GET"]);
        (request.id, request.arrived, request.reply_to) = (id, arrived, link(0));
        request
    }

    fn link(link: u64) -> ReplyTo {
        let (executor, id) = (0, 0);
        ReplyTo::Peer { executor, link, id }
    }

    /// A vnode and its executor.
    #[derive(Default)]
    struct Fixture {
        order: Order,
        postponed: Postponed,
        diverted: Vec<(Box<Request>, Diversion)>,
        ran: Vec<u64>,
    }

    impl Fixture {
        fn offer(&mut self, mut request: Box<Request>) {
            match self.order.enter(&mut request) {
                Ok(()) => {
                    assert!(matches!(request.reply_to, ReplyTo::Peer { .. }));
                    self.ran.push(request.id);
                }
                Err(SetAside::Postponed(token)) => self.postponed.push(request, token),
                Err(SetAside::Diverted(how)) => self.diverted.push((request, how)),
            }
        }

        fn pass(&mut self) {
            while let due = self.postponed.take_due()
                && !due.is_empty()
            {
                due.into_iter().for_each(|request| self.offer(request));
            }
        }
    }

    proptest! {
        #[test]
        fn commands_run_in_order_even_if_quorum_reads_finish_out_of_order_or_fail(
            // For each command: whether it has a quorum read, when that read finishes, and whether
            // the read fails.
            plans in prop::collection::vec(any::<(bool, u8, bool)>(), 0..100),
        ) {
            let (mut fixture, now) = (Fixture::default(), Instant::now());
            let (mut away, mut expected) = (Vec::new(), Vec::new());
            for (id, (reads, ends, fails)) in (0..).zip(plans) {
                let mut request = command(id, now);
                expected.extend((!reads || !fails).then_some(id));
                if reads {
                    fixture.order.leave(&mut request);
                    away.push((ends, fails, request));
                } else {
                    fixture.offer(request);
                }
            }
            away.sort_by_key(|(ends, ..)| *ends);
            for (ends, fails, request) in away {
                match fails {
                    true => drop(request),
                    false => fixture.offer(request),
                }
                if ends % 2 == 0 {
                    fixture.pass();
                }
            }
            fixture.pass();
            prop_assert_eq!(fixture.ran, expected);
        }
    }

    #[test]
    fn command_that_repeats_its_quorum_read_still_runs_before_later_commands() {
        let (mut fixture, now) = (Fixture::default(), Instant::now());
        let (mut first, mut third) = (command(1, now), command(3, now));
        fixture.order.leave(&mut third);
        fixture.order.leave(&mut first);
        fixture.order.leave(&mut first);
        for request in [command(2, now), third, first] {
            fixture.offer(request);
        }
        fixture.pass();
        assert_eq!(fixture.ran, [1, 2, 3]);
    }

    #[test]
    fn quorum_read_does_not_delay_commands_that_differ_in_tag_or_sender_or_quorum_size() {
        let (mut order, now) = (Order::default(), Instant::now());
        let mut first = command(1, now);
        order.leave(&mut first);
        let changes: [fn(&mut Request); 3] = [
            |later| later.hash = 1,
            |later| later.reply_to = link(1),
            |later| later.consistency.r = 3,
        ];
        for change in changes {
            let mut later = command(2, now);
            change(&mut later);
            assert!(order.enter(&mut later).is_ok());
        }
    }

    #[test]
    fn command_queued_behind_a_write_that_the_store_refused_is_readmitted_after_that_write() {
        let (mut fixture, now) = (Fixture::default(), Instant::now());
        let (mut write, mut read, mut other) = (command(1, now), command(2, now), command(3, now));
        (read.consistency.r, other.hash) = (3, 1);
        fixture.order.leave_unstored(&mut write);
        fixture.offer(read);
        fixture.offer(other);
        fixture.pass();
        assert!(fixture.ran == [3] && fixture.diverted.is_empty());
        drop(write);
        fixture.pass();
        let (read, how) = fixture.diverted.pop().unwrap();
        assert_eq!(how, Diversion::Readmit);
        fixture.offer(read);
        fixture.offer(command(4, Instant::now() + Duration::from_secs(1)));
        assert_eq!(fixture.ran, [3, 2, 4]);
    }

    #[test]
    fn quorum_read_is_repeated_if_it_overlapped_a_write_that_the_local_store_refused() {
        for is_swept in [false, true] {
            let (mut fixture, now) = (Fixture::default(), Instant::now());
            let (mut write, mut read) = (command(1, now), command(2, now));
            fixture.order.leave(&mut read);
            fixture.order.leave_unstored(&mut write);
            drop(write);
            if is_swept {
                fixture.order.sweep();
            }
            fixture.offer(read);
            assert!(matches!(fixture.diverted[..], [(_, Diversion::Readmit)]));
        }
    }

    proptest! {
        #[test]
        fn no_command_starts_before_an_earlier_forwarded_command_is_answered(
            // For each command: whether it is marked for forwarding, and whether it has a quorum
            // read.
            plans in prop::collection::vec(any::<(bool, bool)>(), 0..60),
            steps in prop::collection::vec(any::<prop::sample::Index>(), 1..60),
        ) {
            let (mut fixture, now) = (Fixture::default(), Instant::now());
            let mut mailbox = VecDeque::from_iter((0..).zip(&plans));
            let (mut reading, mut forwarded) = (Vec::new(), None::<Box<Request>>);
            for (round, step) in steps.iter().cycle().enumerate() {
                prop_assert!(round < 10_000, "the commands are stuck");
                // Even rounds pick a random event. Odd rounds cycle through all events, so that
                // none is starved.
                match [step.index(4), round / 2 % 4][round % 2] {
                    0 => {
                        let Some((id, &(is_marked, reads))) = mailbox.pop_front() else {
                            continue;
                        };
                        let mut request = command(id, now);
                        if is_marked {
                            forward_in_order(&mut request);
                        }
                        match reads {
                            true => {
                                fixture.order.leave(&mut request);
                                reading.push(request);
                            }
                            false => fixture.offer(request),
                        }
                    }
                    1 if !reading.is_empty() => {
                        fixture.offer(reading.swap_remove(step.index(reading.len())));
                    }
                    2 => fixture.ran.extend(forwarded.take().map(|request| request.id)),
                    _ => fixture.pass(),
                }
                for (mut request, how) in std::mem::take(&mut fixture.diverted) {
                    prop_assert_eq!(how == Diversion::Forward, plans[usize::try_from(request.id).unwrap()].0);
                    prop_assert!(forwarded.is_none());
                    match how {
                        Diversion::Forward => forwarded = Some(request),
                        Diversion::Readmit => {
                            fixture.order.leave(&mut request);
                            reading.push(request);
                        }
                    }
                }
                if fixture.ran.len() == plans.len() {
                    break;
                }
            }
            prop_assert!(fixture.ran.iter().copied().eq(0..plans.len() as u64));
        }
    }

    #[test]
    fn cancelled_quorum_reads_do_not_leak_entries_in_the_command_ordering_table() {
        let (mut order, now) = (Order::default(), Instant::now());
        (0..1000).for_each(|id| order.leave(&mut command(id, now)));
        assert!(order.away.len() <= SWEEP_MIN);
    }
}
