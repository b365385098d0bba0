//! Buffers the replies of one connection in request order, and tracks their memory use. No I/O.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use tokio::time::Instant;
use vnode::service::Ended;
use vnode::service::traffic::outcome_of;
use vnode_access::AccessControl;
use vnode_protocol::descriptor::CommandKind;
use vnode_protocol::descriptor::server::ReplyForm;
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_protocol::resp::session::{Session, Unblock};
use vnode_protocol::resp::{Protocol, wire, write};

use crate::Limits;
use crate::connection::key_order::KeyOrder;
use crate::connection::login::Login;
use crate::connection::pipeline::{Pipeline, UNSAFE_TO_RESEND, Verdict};
use crate::connection::timings::Timings;
use crate::observe::errors::ErrorReplies;
use crate::outbox::{HOLD, Outbox};
use crate::replication::wait::WriteSet;
use crate::router::reply::Reply;
use crate::router::retry;

/// Once this many bytes of replies are buffered, they are written without waiting for the rest of
/// their batch.
const HELD_BYTES_MAX: usize = 16 * 1024;
/// Reading pauses while a connection has more than this many request bytes in flight.
const IN_FLIGHT_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The maximum capacity, in bytes, that an idle connection keeps in its buffer of out-of-order
/// replies.
const KEPT_BYTES_MAX: usize = 64 * 1024;
/// The assumed reply size of a new connection, until real replies arrive.
const FIRST_REPLY_BYTES: usize = 1024 * 1024;
/// A reply of at least this size that arrives out of order gets its own buffer, which later moves
/// to the outbox without a copy.
const LARGE_REPLY_BYTES: usize = 32 * 1024;

/// A command that waits for its reply.
#[derive(Clone, Copy)]
pub(crate) struct Pending {
    pub(crate) target: GuestCommand,
    pub(crate) kind: CommandKind,
    pub(crate) writes: bool,
    pub(crate) request_bytes: usize,
    /// Bytes of the output buffer that are reserved for this command's reply.
    pub(crate) reserved_bytes: usize,
    /// The client does not want the reply.
    pub(crate) silent: bool,
    pub(crate) form: ReplyForm,
}

/// One position in the queue of replies.
pub(crate) struct Slot {
    content: Content,
    /// Whether this slot belongs to the last command of its batch.
    is_last: bool,
}

enum Content {
    /// A pending command, with the protocol version that was in use when it was sent.
    Waiting(Pending, Protocol),
    /// A small reply that arrived out of order, as a byte range of `State::early`.
    Small(Range<usize>),
    Large(Vec<u8>),
}

/// Whether a connection runs a command that can block.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Blocking {
    #[default]
    No,
    Yes,
    /// `CLIENT UNBLOCK` has ended the wait.
    Ended(Unblock),
}

pub(crate) struct State {
    pub(crate) session: Session,
    pub(crate) login: Login,
    pub(crate) blocking: Blocking,
    pub(crate) writes: WriteSet,
    pub(crate) pipeline: Pipeline,
    pub(crate) timings: Timings,
    errors: Arc<ErrorReplies>,
    pub(crate) out: Outbox,
    pub(crate) slots: VecDeque<Slot>,
    /// The sequence number of the first reply in `slots`.
    first: u32,
    /// Replies that arrived before those of earlier requests.
    early: Vec<u8>,
    /// Total size of the out-of-order replies that have their own buffers.
    large_bytes: usize,
    /// Total bytes reserved for the replies of pending commands.
    reserved_bytes: usize,
    /// The estimated size of each pending reply, based on the largest recent reply.
    usual_reply: usize,
    in_flight_bytes: usize,
    pub(crate) key_order: KeyOrder,
    pub(crate) blocked_since: Option<Instant>,
    pub(crate) partial_since: Option<Instant>,
    /// When the connection began to hold back its buffered replies, waiting for the remaining
    /// replies of their batch.
    held_since: Option<Instant>,
    /// Whether at least one batch has received all its replies.
    has_whole_batch: bool,
    /// Whether reading has stopped. The connection closes once all replies are written.
    pub(crate) closing: bool,
    /// Whether the connection must close immediately, without writing its replies.
    pub(crate) dead: bool,
}

impl State {
    pub(crate) fn new(session: Session, errors: Arc<ErrorReplies>, closing: bool) -> State {
        State {
            session,
            login: Login::default(),
            blocking: Blocking::No,
            writes: WriteSet::default(),
            pipeline: Pipeline::default(),
            timings: Timings::default(),
            errors,
            out: Outbox::default(),
            slots: VecDeque::new(),
            first: 0,
            early: Vec::new(),
            large_bytes: 0,
            reserved_bytes: 0,
            usual_reply: FIRST_REPLY_BYTES,
            in_flight_bytes: 0,
            key_order: KeyOrder::default(),
            blocked_since: None,
            partial_since: None,
            held_since: None,
            has_whole_batch: false,
            closing,
            dead: false,
        }
    }

    /// Closes the connection if a change to the user accounts has revoked its login.
    #[inline]
    pub(crate) fn follow_users(&mut self, access: &AccessControl) {
        if !self.login.refresh(access, &mut self.session) {
            self.drop_replies();
        }
    }

    /// Bytes of replies that are out of order or not yet written.
    pub(crate) fn buffered(&self) -> usize {
        self.out.len() + self.early.len() + self.large_bytes
    }

    /// Whether the connection has reached a limit on pending commands or buffered bytes, so that
    /// the next command has to wait.
    pub(crate) fn is_full(&self, limits: &Limits) -> bool {
        let usual = self.slots.len().saturating_mul(self.usual_reply);
        let expected = usual.max(self.reserved_bytes);
        !self.dead
            && (self.slots.len() >= limits.pipeline_commands_max
                || self.in_flight_bytes > IN_FLIGHT_BYTES_MAX
                || self.buffered() + expected >= limits.output_buffer_bytes_max)
    }

    /// Records that `bytes` bytes were read from the client.
    pub(crate) fn received(&mut self, bytes: usize) {
        if self.slots.is_empty() && self.out.is_empty() && self.partial_since.is_none() {
            self.pipeline = Pipeline::default();
        }
        self.pipeline.received(bytes);
    }

    /// Whether the buffered replies may be written now. [`Pipeline`] may delay a retryable error.
    pub(crate) fn release(&mut self, dispatching: bool) -> bool {
        let more_input = self.partial_since.is_some() && !self.closing;
        let settled = self.slots.is_empty() && !dispatching && !more_input;
        match self.pipeline.judge(self.out.front(), settled, Instant::now) {
            Verdict::Hold => return false,
            Verdict::SendAsTimeout => self.out.insert(b"-".len(), UNSAFE_TO_RESEND),
            Verdict::Send => {}
        }
        self.held_since = None;
        self.has_whole_batch = false;
        true
    }

    /// The commands whose replies are still expected.
    pub(crate) fn pending(&self) -> impl Iterator<Item = &Pending> {
        self.slots.iter().filter_map(|slot| match &slot.content {
            Content::Waiting(command, _) => Some(command),
            Content::Small(_) | Content::Large(_) => None,
        })
    }

    /// Reserves a slot for a command's reply, and returns its sequence number.
    pub(crate) fn expect_reply(&mut self, command: Pending) -> u32 {
        let nth = u32::try_from(self.slots.len()).unwrap_or(u32::MAX);
        self.in_flight_bytes += command.request_bytes;
        self.reserved_bytes += command.reserved_bytes;
        self.enqueue(Content::Waiting(command, self.session.protocol()));
        self.first.wrapping_add(nth)
    }

    fn enqueue(&mut self, content: Content) {
        self.slots.push_back(Slot {
            content,
            is_last: false,
        });
    }

    /// Queues a reply that is already available, converting it to the client's RESP version.
    pub(crate) fn answer(&mut self, reply: Reply) {
        let proto = self.session.protocol();
        let pieces = match reply {
            Reply::Whole(reply) => return self.reply(|out| wire::transcode(&reply, proto, out)),
            Reply::Array(pieces) => pieces,
        };
        self.reply(|out| write::array(out, pieces.iter().map(|items| items.count).sum()));
        for items in pieces {
            self.reply(|out| match proto {
                Protocol::Resp2 => wire::downgrade(&items.bytes, out),
                Protocol::Resp3 => out.extend_from_slice(&items.bytes),
            });
        }
    }

    /// Writes one reply to the output buffer, or queues it if the replies to earlier commands are
    /// still pending.
    pub(crate) fn reply(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let is_next = self.slots.is_empty();
        let out = match is_next {
            true => self.out.tail(),
            false => &mut self.early,
        };
        let start = out.len();
        write(out);
        self.errors.count(out.get(start..).unwrap_or_default());
        if !is_next {
            self.enqueue(Content::Small(start..self.early.len()));
        }
    }

    /// Marks the latest request as the last of a pipelined batch. The replies of a batch are
    /// written together if they are ready at about the same time.
    pub(crate) fn end_batch(&mut self) {
        if let Some(slot) = self.slots.back_mut() {
            slot.is_last = true;
        }
    }

    /// Whether to delay the buffered replies briefly, so that they are written together with the
    /// pending replies of the same pipelined batch.
    pub(crate) fn holds(&mut self, now: Instant) -> bool {
        !self.has_whole_batch
            && !self.slots.is_empty()
            && (1..HELD_BYTES_MAX).contains(&self.out.len())
            && now.saturating_duration_since(*self.held_since.get_or_insert(now)) < HOLD
    }

    /// Marks the connection as dead and discards its buffered replies.
    pub(crate) fn drop_replies(&mut self) {
        self.dead = true;
        self.out = Outbox::default();
        self.early = Vec::new();
        // Stop waiting for the socket to become writable. A broken socket is always writable, so
        // the wait would be a busy loop.
        self.blocked_since = None;
    }

    /// Stores the reply to command `seq`. Returns the command and the outcome that its client sees.
    pub(crate) fn fulfil(&mut self, seq: u32, reply: &[u8]) -> Option<(GuestCommand, Ended)> {
        let nth = seq.wrapping_sub(self.first) as usize;
        let slot = self.slots.get_mut(nth)?;
        let Content::Waiting(command, proto) = slot.content else {
            return None;
        };
        self.in_flight_bytes -= command.request_bytes;
        self.reserved_bytes -= command.reserved_bytes;
        self.timings.answered(seq);
        let corrected = retry::correct(command.kind, reply);
        let reply = corrected.as_deref().unwrap_or(reply);
        if command.writes {
            self.pipeline.write_answered(reply);
        }
        let ended = outcome_of(reply);
        self.errors.count(reply);
        let reply = if command.silent { b"" } else { reply };
        // The reply size estimate rises at once and decays slowly, since overestimating is safer.
        self.usual_reply = reply.len().max(self.usual_reply - self.usual_reply / 64);
        if nth == 0 {
            command.form.transcode(reply, proto, self.out.tail());
            self.advance();
        } else if reply.len() < LARGE_REPLY_BYTES {
            let start = self.early.len();
            command.form.transcode(reply, proto, &mut self.early);
            slot.content = Content::Small(start..self.early.len());
        } else {
            let mut own = Vec::new();
            command.form.transcode(reply, proto, &mut own);
            self.large_bytes += own.len();
            slot.content = Content::Large(own);
        }
        Some((command.target, ended))
    }

    /// Removes the first entry of the reply queue, whose reply is already in the output buffer.
    /// Then moves the finished replies that were queued behind it to the output buffer.
    fn advance(&mut self) {
        let is_ready = |slot: &mut Slot| !matches!(slot.content, Content::Waiting(..));
        let mut next = self.slots.pop_front();
        while let Some(slot) = next {
            match slot.content {
                Content::Waiting(..) => {}
                Content::Small(range) => {
                    let reply = self.early.get(range).unwrap_or_default();
                    self.out.tail().extend_from_slice(reply);
                }
                Content::Large(reply) => {
                    self.large_bytes -= reply.len();
                    self.out.push(reply);
                }
            }
            self.has_whole_batch |= slot.is_last;
            self.first = self.first.wrapping_add(1);
            next = self.slots.pop_front_if(is_ready);
        }
        if self.slots.is_empty() {
            self.early.clear();
            self.early.shrink_to(KEPT_BYTES_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a connection state with one pending batch of `n` commands for each `n` in `batches`.
    fn with_batches(batches: &[u32]) -> State {
        let session = Session::new(1, String::new(), String::new(), 0);
        let mut state = State::new(session, Arc::default(), false);
        for commands in batches {
            for _ in 0..*commands {
                state.expect_reply(Pending {
                    target: GuestCommand {
                        service: 0,
                        command: 0,
                    },
                    kind: CommandKind::Read,
                    writes: false,
                    request_bytes: 0,
                    reserved_bytes: 0,
                    silent: false,
                    form: ReplyForm::default(),
                });
            }
            state.end_batch();
        }
        state
    }

    #[test]
    fn client_replies_are_delayed_briefly_until_the_rest_of_their_batch_is_answered() {
        let now = Instant::now();
        let mut state = with_batches(&[3, 2]);
        assert!(!state.holds(now), "there is nothing to hold back");
        state.fulfil(1, b"+OK\r\n");
        state.fulfil(0, b"+OK\r\n");
        assert!(state.holds(now));
        assert!(!state.holds(now + HOLD));
        state.fulfil(2, b"+OK\r\n");
        assert!(
            !state.holds(now),
            "a complete batch does not wait for the next batch"
        );
        assert_eq!(state.out.len(), 15);
    }

    #[test]
    fn large_client_replies_are_sent_without_waiting_for_the_rest_of_their_batch() {
        let now = Instant::now();
        let mut state = with_batches(&[2]);
        state.fulfil(0, &[b'+'; HELD_BYTES_MAX]);
        assert!(!state.holds(now));
    }
}
