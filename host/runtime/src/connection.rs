//! The output side of a client connection: puts replies in request order and buffers unsent bytes.
//!
//! Replies arrive in any order, since requests with different keys run in parallel. Each reply is
//! queued here until the earlier ones have arrived. Memory is bounded: reading pauses while too
//! many commands are in flight or too many replies are unsent. The task that reads requests is in
//! `client`.

pub(crate) mod key_order;
pub(crate) mod login;
mod pipeline;
mod reword;
mod state;
mod tally;
mod timings;

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;

use slab::Slab;
use tokio::time::Instant;
use vnode::service::traffic::OVERSHOOT_MAX;
use vnode_cluster::stream::PeerStream;
use vnode_protocol::resp::session::{Session, Subscriber, Unblock};

use crate::Runtime;
use crate::connection::state::State;
use crate::connection::tally::Tally;
use crate::observe::spans::Spent;
use crate::peer::net::OwnedWriteHalf;
use crate::pubsub::Subscription;
use crate::scheduler::inbox::Inbox;
use crate::signal::Signal;

pub(crate) use crate::connection::reword::reword;
pub(crate) use crate::connection::state::{Blocking, Pending};

/// Maximum size of one socket read.
const READ_BYTES: usize = 64 * 1024;

/// The state shared by a connection's task and its executor.
pub(crate) struct Connection {
    pub(crate) id: u64,
    pub(crate) writer: PeerStream<OwnedWriteHalf>,
    pub(crate) state: RefCell<State>,
    /// Wakes the connection's task when its state has changed.
    pub(crate) progress: Signal,
    /// Whether the connection's task is waiting for replies, as opposed to waiting for requests.
    waits: Cell<bool>,
    /// Whether the connection's task has parsed requests that it has not dispatched yet.
    pub(crate) dispatching: Cell<bool>,
    dirty: Cell<bool>,
    /// The executor that this connection should move to.
    pub(crate) moves_to: Cell<Option<usize>>,
    /// The client's subscription, which its task owns.
    pub(crate) subscription: RefCell<Weak<Subscription>>,
    /// The executor's inbox, which counts the bytes read and written.
    inbox: Arc<Inbox>,
}

impl Connection {
    /// Records that `bytes` bytes were read from the client.
    pub(crate) fn received(&self, bytes: usize) {
        self.inbox.count_input(bytes);
        self.state.borrow_mut().received(bytes);
    }

    /// Writes as much of the buffered replies as the socket accepts. The rest is written when the
    /// socket becomes writable again.
    pub(crate) fn flush(&self) {
        let mut state = self.state.borrow_mut();
        if !state.release(self.dispatching.get()) {
            return;
        }
        let write = |bytes: &[u8]| {
            let count = self.writer.try_write(bytes, OwnedWriteHalf::try_write)?;
            self.inbox.count_output(count);
            Ok(count)
        };
        match state.out.write(write) {
            Ok(_) if state.out.is_empty() => state.blocked_since = None,
            Ok(true) => state.blocked_since = Some(Instant::now()),
            Ok(false) => {
                state.blocked_since.get_or_insert_with(Instant::now);
            }
            Err(_) => state.drop_replies(),
        }
    }

    /// Whether the connection has reached a limit on pending commands or buffered bytes, so that
    /// the next command has to wait.
    pub(crate) fn is_full(&self, runtime: &Runtime) -> bool {
        self.state.borrow().is_full(&runtime.limits)
    }

    /// Whether the connection's task must be woken after a flush. A task that only waits for the
    /// next request, which is the usual case, needs no wakeup.
    fn needs_wakeup(&self) -> bool {
        let state = self.state.borrow();
        self.waits.get() || state.closing || state.dead || state.blocked_since.is_some()
    }

    /// Records whether the connection's task is waiting for replies instead of reading requests.
    /// When reading resumes, the timeout of a partial request restarts.
    pub(crate) fn set_waits(&self, waits: bool) {
        if self.waits.replace(waits) && !waits {
            let mut state = self.state.borrow_mut();
            if state.partial_since.is_some() {
                state.partial_since = Some(Instant::now());
            }
        }
    }

    /// Waits until the executor signals progress, or the blocked socket becomes writable.
    pub(crate) async fn progressed(&self) {
        self.set_waits(true);
        let blocked = self.state.borrow().blocked_since.is_some();
        tokio::select! {
            () = self.progress.given() => {}
            _ = self.writer.socket().writable(), if blocked => self.flush(),
        }
        self.set_waits(false);
    }

    /// Whether the connection is open and has no pending commands or unsent replies.
    pub(crate) fn is_quiet(&self) -> bool {
        let state = self.state.borrow();
        state.slots.is_empty() && state.out.is_empty() && !self.dirty.get() && !state.closing
    }

    pub(crate) fn is_over(&self) -> bool {
        let state = self.state.borrow();
        state.dead || (state.closing && state.slots.is_empty() && state.out.is_empty())
    }
}

/// The connections of one executor.
pub struct Connections {
    runtime: Arc<Runtime>,
    inbox: Arc<Inbox>,
    /// A read buffer that all of this executor's clients share, so that an idle client needs no
    /// buffer of its own.
    read_buffer: Vec<u8>,
    live: Slab<Rc<Connection>>,
    dirty: Vec<Rc<Connection>>,
    tally: Tally,
    opened: u32,
    stopped: bool,
    /// The number of connections that are no longer served, but whose input is still being read and
    /// discarded.
    pub(crate) lingering: usize,
}

impl Connections {
    pub(crate) fn new(runtime: Arc<Runtime>, inbox: Arc<Inbox>, index: usize) -> Connections {
        Connections {
            tally: Tally::new(index),
            runtime,
            inbox,
            read_buffer: vec![0; READ_BYTES],
            live: Slab::new(),
            dirty: Vec::new(),
            opened: 0,
            stopped: false,
            lingering: 0,
        }
    }

    pub(crate) fn open(
        &mut self,
        writer: PeerStream<OwnedWriteHalf>,
        session: Session,
    ) -> Rc<Connection> {
        self.opened = self.opened.wrapping_add(1);
        let entry = self.live.vacant_entry();
        // Slab keys are reused, so the id also includes a count of opened connections.
        let id = (u64::from(self.opened) << 32) | entry.key() as u64;
        let errors = Arc::clone(&self.runtime.observations.refusals.errors);
        let connection = Rc::new(Connection {
            id,
            writer,
            state: RefCell::new(State::new(session, errors, self.stopped)),
            progress: Signal::default(),
            waits: Cell::new(false),
            dispatching: Cell::new(false),
            dirty: Cell::new(false),
            moves_to: Cell::new(None),
            subscription: RefCell::default(),
            inbox: Arc::clone(&self.inbox),
        });
        entry.insert(Rc::clone(&connection));
        connection
    }

    pub(crate) fn read_buffer(&mut self) -> &mut [u8] {
        &mut self.read_buffer
    }

    pub(crate) fn forget(&mut self, connection: &Connection) {
        if self.get(connection.id).is_some() {
            self.live.remove((connection.id & 0xffff_ffff) as usize);
        }
    }

    fn get(&self, id: u64) -> Option<&Rc<Connection>> {
        self.live
            .get((id & 0xffff_ffff) as usize)
            .filter(|connection| connection.id == id)
    }

    /// The number of a connection's commands that have no reply yet, in the services that `counts`
    /// selects by index. Returns `None` if the connection is closed.
    pub(crate) fn unanswered(&self, id: u64, counts: impl Fn(usize) -> bool) -> Option<usize> {
        let state = self.get(id)?.state.borrow();
        let pending = state.pending().filter(|one| counts(one.target.service));
        (!state.dead).then(|| pending.count())
    }

    /// Stores a reply in its slot, if its connection is still open.
    pub(crate) fn deliver(&mut self, id: u64, seq: u32, reply: &[u8]) {
        let Some(connection) = self.get(id).cloned() else {
            return;
        };
        let mut state = connection.state.borrow_mut();
        if state.dead {
            return;
        }
        let reworded = reword(&self.runtime, &state.session, reply);
        let reply = reworded.as_deref().unwrap_or(reply);
        let Some((target, ended)) = state.fulfil(seq, reply) else {
            return;
        };
        let Some(service) = self.runtime.service_at(target.service) else {
            return;
        };
        self.tally.count(service, target.command, ended);
        self.runtime.observations.refusals.count_reply(reply);
        service.traffic.saw_value(reply.len());
        // Disconnect a client whose buffered replies far exceed the limit. The excess must be
        // larger than the guest's maximum reply size, so a single large reply never causes a
        // disconnect.
        let held = state.buffered();
        let held_max = self.runtime.limits.output_buffer_bytes_max;
        let excess = held.saturating_sub(held_max.saturating_mul(OVERSHOOT_MAX));
        if excess > reply.len() && excess > service.first().guest.limits().reply_bytes_max {
            tracing::warn!(
                client = state.session.client.id,
                held,
                "dropped a client whose unread replies exceed output_buffer_bytes_max"
            );
            state.drop_replies();
        }
        drop(state);
        self.touch(&connection);
    }

    /// Schedules a flush of the connection at the end of the executor's current pass, or soon
    /// after.
    pub(crate) fn touch(&mut self, connection: &Rc<Connection>) {
        if !connection.dirty.replace(true) {
            self.dirty.push(Rc::clone(connection));
        }
    }

    /// The number of open connections.
    pub(crate) fn count(&self) -> usize {
        self.live.len()
    }

    /// The number of connections with unflushed replies, including replies delayed for batching.
    pub(crate) fn count_dirty(&self) -> usize {
        self.dirty.len()
    }

    /// Flushes every connection that has new replies, except those whose replies are delayed until
    /// the rest of their batch is ready.
    pub(crate) fn flush(&mut self, now: Instant) {
        self.log_slow_commands();
        self.dirty.retain(|connection| {
            if !connection.needs_wakeup() && connection.state.borrow_mut().holds(now) {
                return true;
            }
            connection.flush();
            if connection.needs_wakeup() {
                connection.progress.give();
            }
            let state = connection.state.borrow();
            connection
                .dirty
                .set(state.pipeline.is_held() && !state.dead);
            connection.dirty.get()
        });
    }

    /// Adds the slow commands that were answered in this pass to the slow log.
    fn log_slow_commands(&self) {
        if self.dirty.is_empty() {
            return;
        }
        let log = &self.runtime.observations.slow_log;
        let (now, threshold) = (Instant::now(), log.threshold());
        for connection in &self.dirty {
            let state = &mut *connection.state.borrow_mut();
            let client = &state.session.client;
            state.timings.check(now, threshold, |took, words, id| {
                let time = (self.runtime.clock.now_ms(), took);
                log.record(
                    time,
                    (words, Spent::on_request(id)),
                    (&client.addr, &client.name),
                );
            });
        }
    }

    /// Closes connections whose client has taken too long to finish a request or to read its
    /// replies.
    pub(crate) fn check_timeouts(&mut self) {
        let timeout = self.runtime.limits.request_read_timeout;
        for (_, connection) in &self.live {
            let mut state = connection.state.borrow_mut();
            let partial = state.partial_since.filter(|_| !connection.waits.get());
            let stuck = [partial, state.blocked_since]
                .into_iter()
                .flatten()
                .any(|since| since.elapsed() > timeout);
            if stuck {
                state.dead = true;
                connection.progress.give();
            }
        }
    }

    /// Marks connections for a move to `executor`. `which` selects them by their index in the list
    /// of connections. Each connection moves once it is idle.
    pub(crate) fn move_to(&mut self, executor: usize, which: impl Fn(usize) -> bool) {
        let live = self.live.iter().enumerate();
        for (_, (_, connection)) in live.filter(|(nth, _)| which(*nth)) {
            connection.moves_to.set(Some(executor));
            connection.progress.give();
        }
    }

    /// Stops reading requests. Commands in flight are still answered.
    pub(crate) fn stop_reading(&mut self) {
        self.stopped = true;
        for (_, connection) in &self.live {
            connection.state.borrow_mut().closing = true;
            connection.progress.give();
        }
    }

    /// Whether no command is in flight and every reply is written.
    pub(crate) fn idle(&self) -> bool {
        self.live.iter().all(|(_, connection)| {
            let state = connection.state.borrow();
            let done = state.slots.is_empty() && state.out.is_empty();
            !connection.dispatching.get() && (done || state.dead)
        })
    }

    pub(crate) fn close_all(&mut self) {
        self.end(|_| true);
    }

    /// Closes every connection for whose session `which` returns true.
    pub fn end(&mut self, mut which: impl FnMut(&Session) -> bool) {
        for (_, connection) in &self.live {
            let mut state = connection.state.borrow_mut();
            if which(&state.session) {
                state.dead = true;
                connection.progress.give();
            }
        }
    }

    /// Ends the wait of a connection's blocking command. Returns whether it has one.
    pub(crate) fn unblock(&self, id: u64, how: Unblock) -> bool {
        (&self.live).into_iter().any(|(_, connection)| {
            let mut state = connection.state.borrow_mut();
            let is_blocked = state.session.client.id == id && state.blocking == Blocking::Yes;
            if is_blocked {
                state.blocking = Blocking::Ended(how);
            }
            is_blocked
        })
    }

    /// Closes the connections whose login was revoked by a change to the user accounts.
    pub(crate) fn end_revoked(&mut self) {
        for (_, connection) in &self.live {
            let mut state = connection.state.borrow_mut();
            state.follow_users(&self.runtime.access);
            if state.dead {
                connection.progress.give();
            }
        }
    }

    /// Calls `each` with the session of every open connection.
    pub fn sessions(&self, mut each: impl FnMut(&Session)) {
        for (_, connection) in &self.live {
            let state = connection.state.borrow();
            // Skip a killed connection, even if its task has not exited yet.
            if !state.dead {
                each(&state.session);
            }
        }
    }

    /// The clients that are subscribed, with their ids.
    pub(crate) fn subscribers(&self) -> Vec<(u64, Subscriber)> {
        let subscribers = self.live.iter().filter_map(|(_, connection)| {
            let subscription = connection.subscription.borrow().upgrade()?;
            let id = connection.state.borrow().session.client.id;
            Some((id, subscription.describe()))
        });
        subscribers.collect()
    }
}
