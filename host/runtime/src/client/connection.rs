//! What a client's connection holds: replies in the order of the requests, and what is on its way to the socket.
//!
//! Replies come in any order, since requests with different keys run in parallel; each waits here for its turn. Memory
//! is bounded: no more is read while too many commands are under way or too many replies wait for the client.
//! The task that reads requests is in `client`.

mod pipeline;
mod state;
mod tally;
mod timings;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use slab::Slab;
use tokio::time::Instant;
use vnode::service::traffic::OVERSHOOT_MAX;
use vnode_cluster::stream::PeerStream;
use vnode_protocol::resp::session::Session;

use crate::Runtime;
use crate::client::cluster_client;
use crate::client::connection::state::State;
use crate::client::connection::tally::Tally;
use crate::peer::net::OwnedWriteHalf;
use crate::scheduler::inbox::Inbox;
use crate::scheduler::signal::Signal;

pub(crate) use crate::client::connection::state::Pending;

/// So long a reply waits for those that its client asked for together with it: one write is cheaper than two, for both sides. An
/// executor that has nothing else to do looks as often, so it may be twice as long.
pub(crate) const HOLD: Duration = Duration::from_millis(2);

/// What the connection's task and the executor share.
pub(crate) struct Connection {
    pub(crate) id: u64,
    pub(crate) writer: PeerStream<OwnedWriteHalf>,
    pub(crate) state: RefCell<State>,
    /// Something happened that the task may wait for.
    pub(crate) progress: Signal,
    /// The task waits for replies rather than for requests.
    waits: Cell<bool>,
    /// The task has requests in hand that it has not sent off.
    pub(crate) dispatching: Cell<bool>,
    dirty: Cell<bool>,
    /// The executor that this client is to go to.
    pub(crate) moves_to: Cell<Option<usize>>,
    /// Of its executor, which counts what is read and written.
    inbox: Arc<Inbox>,
}

impl Connection {
    /// Notes input from the client.
    pub(crate) fn received(&self, bytes: usize) {
        self.inbox.count_input(bytes);
        self.state.borrow_mut().received(bytes);
    }

    /// Writes what is there. What the client does not take now is written when it does.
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

    /// Whether the next command has to wait.
    pub(crate) fn is_full(&self, runtime: &Runtime) -> bool {
        self.state.borrow().is_full(&runtime.limits)
    }

    /// Whether the task has to look after a flush. Most of the time it waits for requests and is left alone.
    fn wants_to_know(&self) -> bool {
        let state = self.state.borrow();
        self.waits.get() || state.closing || state.dead || state.blocked_since.is_some()
    }

    /// Says whether the task waits for replies rather than for requests. A request that is not whole yet has time from
    /// when it is read again.
    pub(crate) fn set_waits(&self, waits: bool) {
        if self.waits.replace(waits) && !waits {
            let mut state = self.state.borrow_mut();
            if state.partial_since.is_some() {
                state.partial_since = Some(Instant::now());
            }
        }
    }

    /// Waits until the executor has done something for this connection, or the client took something.
    pub(crate) async fn progressed(&self) {
        self.set_waits(true);
        let blocked = self.state.borrow().blocked_since.is_some();
        tokio::select! {
            () = self.progress.given() => {}
            _ = self.writer.socket().writable(), if blocked => self.flush(),
        }
        self.set_waits(false);
    }

    /// Whether nothing of it is under way, neither here nor to the client.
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
    pub(crate) index: usize,
    live: Slab<Rc<Connection>>,
    dirty: Vec<Rc<Connection>>,
    tally: Tally,
    opened: u32,
    stopped: bool,
    /// Clients that are still sending, though their connections are over.
    pub(crate) heard_out: usize,
}

impl Connections {
    pub(crate) fn new(runtime: Arc<Runtime>, inbox: Arc<Inbox>, index: usize) -> Connections {
        Connections {
            tally: Tally::new(index),
            runtime,
            inbox,
            index,
            live: Slab::new(),
            dirty: Vec::new(),
            opened: 0,
            stopped: false,
            heard_out: 0,
        }
    }

    pub(crate) fn open(
        &mut self,
        writer: PeerStream<OwnedWriteHalf>,
        session: Session,
    ) -> Rc<Connection> {
        self.opened = self.opened.wrapping_add(1);
        let entry = self.live.vacant_entry();
        // A place is used again; the number of the opening tells its users apart.
        let id = (u64::from(self.opened) << 32) | entry.key() as u64;
        let connection = Rc::new(Connection {
            id,
            writer,
            state: RefCell::new(State::new(session, self.stopped)),
            progress: Signal::default(),
            waits: Cell::new(false),
            dispatching: Cell::new(false),
            dirty: Cell::new(false),
            moves_to: Cell::new(None),
            inbox: Arc::clone(&self.inbox),
        });
        entry.insert(Rc::clone(&connection));
        connection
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

    /// Puts a reply into the order of its connection, if that is still there.
    pub(crate) fn deliver(&mut self, id: u64, seq: u32, reply: &[u8]) {
        let Some(connection) = self.get(id).cloned() else {
            return;
        };
        let mut state = connection.state.borrow_mut();
        if state.dead {
            return;
        }
        let reworded = cluster_client::reword(&self.runtime, &state.session, reply);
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
        // Only many replies that are each larger than any value get here; a single one always fits.
        let held = state.buffered();
        let held_max = self.runtime.limits.output_buffer_bytes_max;
        let excess = held.saturating_sub(held_max.saturating_mul(OVERSHOOT_MAX));
        if excess > reply.len() && excess > service.first().guest.limits().reply_bytes_max {
            tracing::warn!(
                client = state.session.client.id,
                held,
                "a client was dropped that asked for more than it took (output_buffer_bytes_max)"
            );
            state.drop_replies();
        }
        drop(state);
        self.touch(&connection);
    }

    /// The connection has something to write at the end of this pass, or soon after.
    pub(crate) fn touch(&mut self, connection: &Rc<Connection>) {
        if !connection.dirty.replace(true) {
            self.dirty.push(Rc::clone(connection));
        }
    }

    /// How many there are.
    pub(crate) fn count(&self) -> usize {
        self.live.len()
    }

    /// How many connections have something to write, now or when more has come.
    pub(crate) fn count_dirty(&self) -> usize {
        self.dirty.len()
    }

    /// Writes to every connection that got something, unless that is better held back.
    pub(crate) fn flush(&mut self, now: Instant) {
        self.log_slow_commands();
        self.dirty.retain(|connection| {
            if !connection.wants_to_know() && connection.state.borrow_mut().holds(now) {
                return true;
            }
            connection.flush();
            if connection.wants_to_know() {
                connection.progress.give();
            }
            let state = connection.state.borrow();
            connection
                .dirty
                .set(state.pipeline.is_held() && !state.dead);
            connection.dirty.get()
        });
    }

    /// Passes the slow ones of the commands that were answered in this pass to the slow log.
    fn log_slow_commands(&self) {
        if self.dirty.is_empty() {
            return;
        }
        let log = &self.runtime.observations.slow_log;
        let (now, threshold) = (Instant::now(), log.threshold());
        for connection in &self.dirty {
            let state = &mut *connection.state.borrow_mut();
            let client = &state.session.client;
            state.timings.check(now, threshold, |took, words| {
                let time = (self.runtime.clock.now_ms(), took);
                log.record(time, words, (&client.addr, &client.name));
            });
        }
    }

    /// Ends connections whose client neither finishes its request nor takes its replies.
    pub(crate) fn check_timeouts(&mut self) {
        let patience = self.runtime.limits.request_read_timeout;
        for (_, connection) in &self.live {
            let mut state = connection.state.borrow_mut();
            let partial = state.partial_since.filter(|_| !connection.waits.get());
            let stuck = [partial, state.blocked_since]
                .into_iter()
                .flatten()
                .any(|since| since.elapsed() > patience);
            if stuck {
                state.dead = true;
                connection.progress.give();
            }
        }
    }

    /// Has the clients that `which` picks by their turn move to another executor, each as soon as nothing of it is under way.
    pub(crate) fn move_to(&mut self, executor: usize, which: impl Fn(usize) -> bool) {
        let live = self.live.iter().enumerate();
        for (_, (_, connection)) in live.filter(|(nth, _)| which(*nth)) {
            connection.moves_to.set(Some(executor));
            connection.progress.give();
        }
    }

    /// Reads no more requests; those under way are answered.
    pub(crate) fn stop_reading(&mut self) {
        self.stopped = true;
        for (_, connection) in &self.live {
            connection.state.borrow_mut().closing = true;
            connection.progress.give();
        }
    }

    /// Whether nothing is under way and every reply is written.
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

    /// Ends the connections that `which` picks.
    pub fn end(&mut self, mut which: impl FnMut(&Session) -> bool) {
        for (_, connection) in &self.live {
            let mut state = connection.state.borrow_mut();
            if which(&state.session) {
                state.dead = true;
                connection.progress.give();
            }
        }
    }

    /// Ends the connections whose rights a change to the users has taken.
    pub(crate) fn end_revoked(&mut self) {
        for (_, connection) in &self.live {
            let mut state = connection.state.borrow_mut();
            state.follow_users(&self.runtime.access);
            if state.dead {
                connection.progress.give();
            }
        }
    }

    /// Looks at every session.
    pub fn sessions(&self, mut each: impl FnMut(&Session)) {
        for (_, connection) in &self.live {
            let state = connection.state.borrow();
            // One that was ended is gone for everybody else, even before its task has noticed.
            if !state.dead {
                each(&state.session);
            }
        }
    }
}
