//! Preserves the order of commands with the same sender and tag while some of them wait for a read
//! quorum.
//!
//! A command that waits for a quorum is *away*: it leaves the mailbox, and returns when its
//! replicas have replied and their rows are merged. Commands return in any order and through any
//! executor, so the vnode restores the order. A command that returns before an earlier command goes
//! back to its executor as [`Postponed`].
//!
//! A write that the local store has refused is away too, while another replica runs it. Later
//! commands must then run there as well, because the local replica lacks that write. The vnode
//! returns them, and their executor forwards them in order.
//!
//! A command that is away carries a token in its reply address. Many code paths can fail or reroute
//! the command. All of them drop the token, so none has to notify the vnode.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Weak};

use tokio::time::Instant;

pub use crate::request::replies::Postponed;
use crate::request::{ReplyTo, Request};

/// The minimum size at which the table of waiting commands is swept to remove dropped commands.
const SWEEP_MIN: usize = 64;

/// The token that [`mark_unstored`] puts on a command.
static UNSTORED: LazyLock<Arc<()>> = LazyLock::new(Arc::default);

/// Marks a command that cannot run locally, because the local store refused to save the rows that
/// its quorum read fetched. The vnode then handles the command as if an earlier write to its tag
/// had been refused. Returns false, without marking it, if the command has no ordering constraint.
#[doc(hidden)]
pub fn mark_unstored(request: &mut Request) -> bool {
    let is_ordered = place(request).is_some();
    if is_ordered {
        request.begin_detour(Arc::clone(&UNSTORED));
    }
    is_ordered
}

/// A group of commands that must run in order: those with the same tag, sender and read quorum.
/// Separating the quorums keeps a read that waits for a stalled replica from delaying reads that do
/// not need that replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Lane {
    hash: u64,
    sender: Sender,
    /// The read quorum of the lane's commands. It is `None` for the lane of writes that the local
    /// store has refused: later commands must be ordered after those writes, whatever their own
    /// quorum.
    quorum: Option<u8>,
}

impl Lane {
    fn unstored(self) -> Lane {
        let quorum = None;
        Lane { quorum, ..self }
    }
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

/// The key under which [`Order::away`] stores a command. A `None` rank sorts before every command
/// with the same `Lane`.
type Place = (Lane, Option<Rank>);

/// A command's position among the commands that must stay in order with it. Returns `None` for a
/// command from an internal task: such a task awaits each reply before it sends a dependent
/// command, so it needs no ordering.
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
    let lane = Lane {
        hash: request.hash,
        sender,
        quorum: Some(request.consistency.read_quorum()),
    };
    let is_command = request.work.is_named();
    is_command.then_some((lane, Some(request.rank())))
}

fn is_alive(token: &Weak<()>) -> bool {
    token.strong_count() > 0
}

fn carries(request: &Request, token: &Weak<()>) -> bool {
    matches!(&request.reply_to, ReplyTo::Detour(own) if Arc::as_ptr(&own.token) == token.as_ptr())
}

/// Removes the ordering token `token` from a request's reply address. Returns whether the request
/// had that token.
fn take_token(request: &mut Request, token: &Weak<()>) -> bool {
    let is_carried = carries(request, token);
    if is_carried && let ReplyTo::Detour(own) = &mut request.reply_to {
        request.reply_to = std::mem::replace(&mut own.to, ReplyTo::Nobody);
    }
    is_carried
}

/// The state of an earlier command that blocks a later command from running.
pub(crate) enum Earlier {
    /// The earlier command is waiting for its read quorum. The weak reference stays alive during
    /// that wait.
    Away(Weak<()>),
    /// The earlier command could not run locally. It is either a write that the local store
    /// refused, or a command that was forwarded to another replica to stay in order behind a
    /// refused write.
    Unstored,
}

/// The commands of one vnode that are waiting for a quorum read.
#[derive(Default)]
pub(crate) struct Order {
    away: BTreeMap<Place, Weak<()>>,
    sweep_at: usize,
}

impl Order {
    /// Reserves a command's place in the execution order. Called when the command leaves the vnode
    /// before it has run, for example to wait for a quorum read.
    pub(crate) fn leave(&mut self, request: &mut Request) {
        if let Some(place) = place(request) {
            self.reserve(place, request);
        }
    }

    /// Records that the local store has refused this write. Until another replica has answered the
    /// write, later commands with the same sender and tag are forwarded too.
    pub(crate) fn leave_unstored(&mut self, request: &mut Request) {
        if let Some(place @ (lane, rank)) = place(request) {
            // Wake the commands that wait for this write, so that they are forwarded after it.
            self.release(place, request);
            self.reserve((lane.unstored(), rank), request);
        }
    }

    fn reserve(&mut self, place: Place, request: &mut Request) {
        if self.away.len() >= self.sweep_at {
            self.away.retain(|_, token| is_alive(token));
            self.sweep_at = SWEEP_MIN.max(2 * self.away.len());
        }
        let entry = self.away.entry(place).or_default();
        if !carries(request, entry) {
            let token = Arc::new(());
            *entry = Arc::downgrade(&token);
            request.begin_detour(token);
        }
    }

    /// Returns `Ok` if a command may run now. Otherwise returns why it must wait for an earlier
    /// command, and reserves its place in the execution order.
    #[inline]
    pub(crate) fn enter(&mut self, request: &mut Request) -> Result<(), Earlier> {
        match self.away.is_empty() {
            true => Ok(()),
            false => self.enter_lane(request),
        }
    }

    fn enter_lane(&mut self, request: &mut Request) -> Result<(), Earlier> {
        let Some(place @ (lane, rank)) = place(request) else {
            return Ok(());
        };
        if take_token(request, &Arc::downgrade(&UNSTORED)) {
            self.leave_unstored(request);
            return Err(Earlier::Unstored);
        }
        let unstored = lane.unstored();
        while let Some((&last, token)) = self
            .away
            .range((unstored, None)..(unstored, rank))
            .next_back()
        {
            if is_alive(token) {
                self.leave_unstored(request);
                return Err(Earlier::Unstored);
            }
            self.away.remove(&last);
        }
        // This command may have been forwarded earlier because it followed a refused write, and
        // returned because no other replica could run it. In that case, release the place in the
        // execution order that it reserved when it was forwarded.
        self.release((unstored, rank), request);
        while let Some((&first, token)) = self.away.range((lane, None)..=place).next() {
            if first != place && is_alive(token) {
                let token = Weak::clone(token);
                self.leave(request);
                return Err(Earlier::Away(token));
            }
            self.release(first, request);
            if first == place {
                break;
            }
        }
        Ok(())
    }

    /// Stops tracking the waiting command at `place`. If `request` holds that command's ordering
    /// token, removes the token from `request`.
    fn release(&mut self, place: Place, request: &mut Request) {
        if let Some(token) = self.away.remove(&place) {
            take_token(request, &token);
        }
    }
}

#[cfg(test)]
mod tests {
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
        forwarded: Vec<Box<Request>>,
        ran: Vec<u64>,
    }

    impl Fixture {
        fn offer(&mut self, mut request: Box<Request>) {
            match self.order.enter(&mut request) {
                Ok(()) => {
                    assert!(matches!(request.reply_to, ReplyTo::Peer { .. }));
                    self.ran.push(request.id);
                }
                Err(Earlier::Away(token)) => self.postponed.push(request, token),
                Err(Earlier::Unstored) => self.forwarded.push(request),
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
    fn quorum_read_does_not_delay_commands_that_differ_in_hash_tag_or_sender_or_quorum() {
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
    fn commands_are_forwarded_while_an_earlier_write_that_the_local_store_refused_is_pending() {
        let (mut fixture, now) = (Fixture::default(), Instant::now());
        let (mut write, mut read, mut other) = (command(1, now), command(2, now), command(3, now));
        (read.consistency.r, other.hash) = (3, 1);
        fixture.order.leave_unstored(&mut write);
        fixture.offer(read);
        fixture.offer(other);
        fixture.pass();
        assert_eq!(fixture.ran, [3]);
        drop(write);
        fixture.offer(command(4, now));
        assert!(fixture.forwarded.drain(..).map(|one| one.id).eq([2, 4]));
        fixture.offer(command(5, now));
        assert_eq!(fixture.ran, [3, 5]);
    }

    #[test]
    fn commands_keep_their_order_if_a_refused_write_is_dropped_instead_of_forwarded() {
        let (mut fixture, now) = (Fixture::default(), Instant::now());
        let mut write = command(1, now);
        fixture.order.leave_unstored(&mut write);
        fixture.offer(command(2, now));
        drop(write);
        fixture.offer(command(3, now));
        for request in std::mem::take(&mut fixture.forwarded) {
            fixture.offer(request);
        }
        assert_eq!(fixture.ran, [2, 3]);
    }

    #[test]
    fn read_that_cannot_store_its_fetched_rows_is_forwarded_in_order_with_later_commands() {
        let (mut fixture, now) = (Fixture::default(), Instant::now());
        let mut read = command(1, now);
        fixture.order.leave(&mut read);
        fixture.offer(command(2, now));
        assert!(mark_unstored(&mut read));
        fixture.offer(read);
        fixture.pass();
        assert!(fixture.forwarded.iter().map(|one| one.id).eq([1, 2]));
    }

    #[test]
    fn commands_dropped_during_their_quorum_read_do_not_leak_ordering_state() {
        let (mut order, now) = (Order::default(), Instant::now());
        (0..1000).for_each(|id| order.leave(&mut command(id, now)));
        assert!(order.away.len() <= SWEEP_MIN);
    }
}
