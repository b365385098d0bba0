//! What becomes of a client's requests: built-ins are answered, commands of guests go to their vnodes.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::oneshot;
use vnode_ring::Role;

use super::{Found, Parsed, Place, Task, Time, shows_clients};
use crate::coordinator::Route;
use crate::coordinator::front::Front;
use crate::coordinator::reply::Reply;
use crate::coordinator::trace::traced;
use crate::coordinator::wishes::{Wished, Wishes};
use crate::descriptor::CommandSpec;
use crate::executor::connection::Pending;
use crate::executor::inbox::Message;
use crate::executor::views;
use crate::resp::builtin::{self, After, Next, NodeCommand};
use crate::resp::catalog::GuestCommand;
use crate::resp::codec;
use crate::resp::session::ClientInfo;
use crate::vnode::failure::Failure;
use crate::vnode::request::{ReplyTo, Request, Work};
use crate::vnode::words::Words;

/// What became of a request.
enum Dispatched {
    /// It is on its way, or answered.
    Sent,
    /// The client said goodbye.
    Goodbye,
    /// It has to wait, and so has all that comes after it. Its reply may not be wanted.
    Waits(Waits, Words, bool),
}

/// What a request waits for.
enum Waits {
    /// That an earlier command on its key is answered, which it might overtake.
    Others(GuestCommand, Place),
    /// That vnodes say what a command of the node shows.
    Vnodes(NodeCommand),
    /// That several vnodes run it.
    Replies(GuestCommand),
    /// That replicas have the writes of the connection: `WAIT`.
    Replicas,
}

fn is_wait(words: codec::Words<'_>) -> bool {
    let name = words.get(0);
    name.is_some_and(|name| name.eq_ignore_ascii_case(b"wait"))
}

impl Task {
    /// Sends requests off in order; false when the client said goodbye.
    pub(super) async fn dispatch_all(&self, chunk: &Bytes, found: &mut Found) -> bool {
        let mut time = Time::now(&self.coordinator);
        for request in found.requests.drain(..) {
            let (buffer, ranges) = match &request {
                Parsed::Multibulk(of) => (chunk, found.ranges.get(of.clone()).unwrap_or_default()),
                Parsed::Inline(buffer, ranges) => (buffer, ranges.as_slice()),
            };
            if ranges.is_empty() {
                continue;
            }
            if self.connection.is_full(&self.coordinator) {
                self.wait_until(|connection| !connection.is_full(&self.coordinator))
                    .await;
                // Time that the client itself took is not taken from its commands.
                time = Time::now(&self.coordinator);
            }
            if self.connection.state.borrow().dead {
                return false;
            }
            let clients = match shows_clients(codec::Words::new(ranges, buffer)) {
                true => self.clients().await,
                false => Vec::new(),
            };
            match self.dispatch(buffer, ranges, &clients, time) {
                Dispatched::Sent => {}
                Dispatched::Goodbye => return false,
                Dispatched::Waits(waits, words, silent) => {
                    self.wait(waits, words, silent).await;
                    time = Time::now(&self.coordinator);
                }
            }
        }
        true
    }

    /// Sends one command off, or answers it, unless that takes a wait.
    fn dispatch(
        &self,
        buffer: &Bytes,
        ranges: &[Range<usize>],
        clients: &[ClientInfo],
        time: Time,
    ) -> Dispatched {
        let view = codec::Words::new(ranges, buffer);
        let mut reply = Vec::new();
        let front = self.executor.borrow().front();
        let (next, silent) = {
            let mut state = self.connection.state.borrow_mut();
            let about = &self.about;
            about.with_facts(&front, time.now_ms, clients, |facts| {
                let next = builtin::dispatch(view, &mut state.session, facts, &mut reply);
                (next, !state.session.sends_reply())
            })
        };
        let words = || Words::new(buffer.clone(), ranges);
        match next {
            Next::Replied(_) if is_wait(view) && !reply.starts_with(b"-") => {
                Dispatched::Waits(Waits::Replicas, words(), silent)
            }
            Next::Replied(after) => {
                let mut state = self.connection.state.borrow_mut();
                if !silent {
                    state.reply(|out| out.extend_from_slice(&reply));
                }
                drop(state);
                match self.after(after) {
                    true => Dispatched::Sent,
                    false => Dispatched::Goodbye,
                }
            }
            Next::Node(command) if command.asks_vnodes() => {
                Dispatched::Waits(Waits::Vnodes(command), words(), silent)
            }
            Next::Node(command) => {
                let reply = views::run(&self.coordinator, command, &words());
                self.answer(Reply::Whole(reply), silent);
                Dispatched::Sent
            }
            Next::Guest(target) => {
                let words = words();
                match self.route(&front, target, &words) {
                    Ok(Route::One { partition, hash }) => {
                        let place = Place {
                            partition,
                            hash,
                            consistency: self.coordinator.consistency(&front, target),
                        };
                        if self.overtakes(&front, target, &place, &words) {
                            return Dispatched::Waits(Waits::Others(target, place), words, silent);
                        }
                        self.submit(&front, target, place, words, time, silent);
                    }
                    Ok(Route::EachKey | Route::Coverage) => {
                        return Dispatched::Waits(Waits::Replies(target), words, silent);
                    }
                    Err(failure) => {
                        self.coordinator.count_answer(target, failure.ended());
                        self.answer(failure.into(), silent);
                    }
                }
                Dispatched::Sent
            }
        }
    }

    /// Waits until all before a request is answered, and sends it off or answers it.
    async fn wait(&self, waits: Waits, words: Words, silent: bool) {
        self.settled().await;
        if self.connection.state.borrow().dead {
            return;
        }
        let reply = match waits {
            Waits::Others(target, place) => {
                let front = self.executor.borrow().front();
                // Nothing is under way that it could overtake; those after it may overtake it.
                self.overtakes(&front, target, &place, &words);
                let time = Time::now(&self.coordinator);
                return self.submit(&front, target, place, words, time, silent);
            }
            Waits::Vnodes(NodeCommand::Replicas) => {
                let held = self.meanwhile(views::held(&self.coordinator, &words)).await;
                held.map_or_else(Reply::from, Reply::Whole)
            }
            Waits::Vnodes(_) => match self.coordinator.wished(&words) {
                Ok(command) => self.call(command).await,
                Err(failure) => failure.into(),
            },
            Waits::Replies(target) => {
                let command = Wished {
                    target,
                    words,
                    wishes: Wishes::default(),
                    traced: false,
                };
                self.call(command).await
            }
            Waits::Replicas => {
                // Boxed, or the task of every connection would have to be as large.
                let counted = Box::pin(self.wait_for_replicas(&words));
                Reply::Whole(self.meanwhile(counted).await)
            }
        };
        self.answer(reply, silent);
    }

    /// Runs a command through the coordinator and waits for its reply.
    async fn call(&self, command: Wished) -> Reply {
        let front = self.executor.borrow().front();
        let writes = front.spec(command.target).is_some_and(CommandSpec::writes);
        if writes {
            self.note_writes(&command);
        }
        let wants_trace = command.traced;
        let (reply, steps) = self.meanwhile(self.coordinator.execute(command)).await;
        if writes {
            let pipeline = &mut self.connection.state.borrow_mut().pipeline;
            pipeline.write_answered(reply.error().unwrap_or_default());
        }
        match wants_trace {
            true => Reply::Whole(traced(&reply.into_bytes(), &steps)),
            false => reply,
        }
    }

    /// Puts a reply that is at hand into its turn.
    fn answer(&self, reply: Reply, silent: bool) {
        if !silent {
            self.connection.state.borrow_mut().answer(reply);
        }
    }

    fn route(&self, front: &Front, target: GuestCommand, words: &Words) -> Result<Route, Failure> {
        if self.coordinator.is_draining() {
            return Err(Failure::Draining);
        }
        self.coordinator.route(front, target, words)
    }

    /// Does what a built-in left to do; false when this connection ends.
    fn after(&self, after: After) -> bool {
        match after {
            After::Continue => true,
            After::Close => {
                self.finish_batch();
                false
            }
            After::Kill(ids) => {
                let own = self.connection.state.borrow().session.client.id;
                let ends_itself = ids.contains(&own);
                let others = ids.into_iter().filter(|id| *id != own);
                let others: Arc<[u64]> = others.collect();
                for inbox in self.coordinator.inboxes() {
                    let others = Arc::clone(&others);
                    inbox.send(Message::Inspect(Box::new(move |executor| {
                        executor
                            .connections()
                            .end(|session| others.contains(&session.client.id));
                    })));
                }
                !ends_itself
            }
        }
    }

    /// All clients of the node.
    async fn clients(&self) -> Vec<ClientInfo> {
        let mut clients = Vec::new();
        for inbox in self.coordinator.inboxes() {
            let (answer, answered) = oneshot::channel();
            inbox.send(Message::Inspect(Box::new(move |executor| {
                let mut here = Vec::new();
                executor
                    .connections()
                    .sessions(|session| here.push(session.client.clone()));
                drop(answer.send(here));
            })));
            clients.extend(answered.await.unwrap_or_default());
        }
        clients.sort_by_key(|client| client.id);
        clients
    }

    /// Whether a command might run before an earlier one on the same key. If not, remembers what it is that others might overtake:
    /// what hears other replicas first, and all that may be sent on from a partition's old owner.
    fn overtakes(&self, front: &Front, target: GuestCommand, place: &Place, words: &Words) -> bool {
        let Some(spec) = front.spec(target) else {
            return false;
        };
        let mut state = self.connection.state.borrow_mut();
        if state.slots.is_empty() {
            state.looking.clear();
        }
        let several = spec.key_positions(words.len()).nth(1).is_some();
        if state.looking.blocks(place.hash, spec.writes(), several) {
            return true;
        }
        let heard = {
            let executor = self.executor.borrow();
            executor.hears_first(spec, place.partition, &place.consistency)
        };
        let moving = || {
            let n = place.consistency.n.into();
            self.executor.borrow().is_moving(place.partition, n)
        };
        if heard || moving() {
            state.looking.add(place.hash, spec.writes(), several);
        }
        false
    }

    fn submit(
        &self,
        front: &Front,
        target: GuestCommand,
        place: Place,
        words: Words,
        time: Time,
        silent: bool,
    ) {
        let service = self.coordinator.services().get(target.service);
        let (Some(service), Some(spec)) = (service, front.spec(target)) else {
            return self.answer(Failure::Usage("no such command".into()).into(), silent);
        };
        let bytes = words.bytes();
        if spec.writes() {
            service.traffic.saw_value(bytes);
            self.note_write(target, place.partition, &place.consistency);
        }
        let seq = self.connection.state.borrow_mut().expect_reply(Pending {
            target,
            kind: spec.kind,
            writes: spec.writes(),
            request_bytes: bytes,
            reserved_bytes: match spec.blind {
                true => 0,
                false => service.traffic.reply_reservation(),
            },
            silent,
        });
        let mut executor = self.executor.borrow_mut();
        let index = u16::try_from(executor.connections.index).unwrap_or(u16::MAX);
        let id = executor.next_id();
        executor.submit(Box::new(Request {
            service: u16::try_from(target.service).unwrap_or(u16::MAX),
            command: u16::try_from(target.command).unwrap_or(u16::MAX),
            partition: place.partition,
            range: place.partition,
            hash: place.hash,
            words,
            now_ms: time.now_ms,
            id,
            alone: false,
            role: Role::Primary,
            work: Work::Command,
            consistency: place.consistency,
            trace: None,
            tries: 0,
            arrived: time.arrived,
            reply_to: ReplyTo::Connection {
                executor: index,
                connection: self.connection.id,
                seq,
            },
        }));
    }
}
