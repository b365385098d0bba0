//! Dispatches a client's requests: answers built-ins and sends guest commands to their vnodes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use vnode::args::CommandArgs;
use vnode::request::ReplyTo;
use vnode::service::Ended;
use vnode::trace::traced;
use vnode_access::Credentials;
use vnode_protocol::descriptor::CommandSpec;
use vnode_protocol::resp::builtin::{self, After, Next, NodeCommand};
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_protocol::resp::codec;
use vnode_protocol::resp::session::{ClientInfo, NodeRequest};

use crate::client::info_details::is_info;
use crate::client::transaction::Taken;
use crate::client::{
    Parsed, ParsedRequests, Task, Time, needs_client_list, node_commands, requests,
};
use crate::connection::key_order::KeyUse;
use crate::connection::{self, Blocking, Pending};
use crate::executor::query_executors;
use crate::observe::hot_keys;
use crate::observe::slow_log::SlowTimer;
use crate::registry::command_table::CommandTable;
use crate::router::call::{self, Client};
use crate::router::once::Token;
use crate::router::options::WithOptions;
use crate::router::reply::Reply;
use crate::router::route::{self, Route};
use crate::router::slots;
use crate::router::submit::{Place, Submission};
use crate::router::waiting::Interrupt;
use crate::scheduler::inbox::Message;

/// The result of dispatching a request.
enum Dispatched {
    /// The request was submitted for execution, or was answered immediately.
    Sent,
    /// The connection must close, as after `QUIT`.
    Close,
    /// The request must wait, and so must all later requests. The `bool` is true if the client
    /// wants no reply.
    Waits(Waits, CommandArgs, bool),
}

/// Why a request has to wait.
enum Waits {
    /// The request could overtake an earlier command on the same key.
    Others(GuestCommand, Place),
    /// The request is a built-in command that needs data from vnodes.
    Vnodes(NodeCommand),
    /// A guest command that runs on several vnodes, or that needs a task of its own.
    Replies(GuestCommand),
    /// `WAIT`: waits for replicas to have the connection's writes.
    Replicas,
    /// `EXEC`: waits for the queued commands to run.
    Transaction,
    /// `AUTH` or `HELLO`: waits for the credentials to be verified.
    Login(Box<Credentials>),
    /// A built-in command that only the node can execute.
    Request(Box<NodeRequest>),
}

fn is_wait(words: codec::Words<'_>) -> bool {
    let name = words.get(0);
    name.is_some_and(|name| name.eq_ignore_ascii_case(b"wait"))
}

impl Task {
    /// Dispatches requests in order. Returns false if the connection must close.
    pub(crate) async fn dispatch_all(&self, chunk: &Bytes, found: &mut ParsedRequests) -> bool {
        let mut time = Time::now(&self.runtime);
        for request in found.requests.drain(..) {
            let (buffer, ranges) = match &request {
                Parsed::Multibulk(of) => (chunk, found.ranges.get(of.clone()).unwrap_or_default()),
                Parsed::Inline(buffer, ranges) => (buffer, ranges.as_slice()),
            };
            if ranges.is_empty() {
                continue;
            }
            if self.connection.is_full(&self.runtime) {
                self.wait_until(|connection| !connection.is_full(&self.runtime))
                    .await;
                // Reset the arrival time, so that waiting for a slow client is not counted as
                // command time.
                time = Time::now(&self.runtime);
            }
            if is_info(codec::Words::new(ranges, buffer))
                && self.connection.state.borrow().session.authenticated
            {
                // Box this future, so that it does not enlarge the task of every connection.
                Box::pin(self.prepare_info(codec::Words::new(ranges, buffer))).await;
                time = Time::now(&self.runtime);
            }
            self.connection
                .state
                .borrow_mut()
                .follow_users(&self.runtime.access);
            if self.connection.state.borrow().dead {
                return false;
            }
            let clients = match needs_client_list(codec::Words::new(ranges, buffer)) {
                true => self.clients().await,
                false => Vec::new(),
            };
            match self.dispatch(buffer, ranges, &clients, time) {
                Dispatched::Sent => {}
                Dispatched::Close => return false,
                Dispatched::Waits(waits, words, silent) => {
                    self.wait(waits, words, silent).await;
                    time = Time::now(&self.runtime);
                }
            }
        }
        true
    }

    /// Submits or answers one command, unless it has to wait.
    fn dispatch(
        &self,
        buffer: &Bytes,
        ranges: &[Range<usize>],
        clients: &[ClientInfo],
        time: Time,
    ) -> Dispatched {
        let view = codec::Words::new(ranges, buffer);
        if self.subscription.borrow().is_some() && self.intercept(view) {
            return Dispatched::Sent;
        }
        let words = || self.with_caller(CommandArgs::new(buffer.clone(), ranges));
        if self.has_transaction()
            && let Some(taken) = self.take_for_transaction(view, time.now_ms)
        {
            let silent = !self.connection.state.borrow_mut().session.sends_reply();
            match taken {
                Taken::Answered(reply) => self.answer(Reply::Whole(reply), silent),
                Taken::Exec => return Dispatched::Waits(Waits::Transaction, words(), silent),
            }
            return Dispatched::Sent;
        }
        let sends_reply = || self.connection.state.borrow_mut().session.sends_reply();
        if self.connection.state.borrow().login.is_required()
            && let Some((user, secret)) = builtin::presented(view)
        {
            let login = Waits::Login(Box::new(Credentials::new(user, secret)));
            return Dispatched::Waits(login, words(), !sends_reply());
        }
        let mut reply = Vec::new();
        let command_table = self.command_table();
        let next = self.run_checked((&command_table, view), (time.now_ms, clients), &mut reply);
        let silent = !sends_reply();
        match next {
            Next::Replied(_) if is_wait(view) && !reply.starts_with(b"-") => {
                Dispatched::Waits(Waits::Replicas, words(), silent)
            }
            Next::Replied(after) => {
                let mut state = self.connection.state.borrow_mut();
                if let Some(request) = state.session.request.take() {
                    return Dispatched::Waits(
                        Waits::Request(request),
                        CommandArgs::default(),
                        silent,
                    );
                }
                if !silent {
                    state.reply(|out| out.extend_from_slice(&reply));
                }
                drop(state);
                match self.after(after) {
                    true => Dispatched::Sent,
                    false => Dispatched::Close,
                }
            }
            Next::Node(NodeCommand::Subscription) => {
                self.change_subscription(&words());
                Dispatched::Sent
            }
            Next::Node(command) if command.asks_vnodes() => {
                Dispatched::Waits(Waits::Vnodes(command), words(), silent)
            }
            Next::Node(command) => {
                if matches!(command, NodeCommand::Slots) && slots::gives_slots(&words()) {
                    self.connection.state.borrow_mut().session.is_slot_aware = true;
                }
                let reply = node_commands::run(&self.runtime, &*self.info, command, &words());
                self.answer(Reply::Whole(reply), silent);
                Dispatched::Sent
            }
            Next::Guest(target) => {
                let words = words();
                let plan = route::plan(&self.runtime, &command_table, (target, &words), None);
                if let Ok((Route::One { partition, .. }, _)) = plan
                    && self.is_slot_aware()
                    && !command_table.is_procedure(target)
                    && let Some(moved) =
                        self.redirection((&command_table, target), &words, partition)
                {
                    self.answer(moved.into(), silent);
                    return Dispatched::Sent;
                }
                match plan {
                    Ok((Route::One { partition, hash }, consistency))
                        if !command_table.needs_task(target)
                            && !self.runtime.tracer().wants_trace(time.arrived) =>
                    {
                        let place = Place {
                            partition,
                            hash,
                            consistency,
                        };
                        if self.overtakes(&command_table, target, &place, &words) {
                            return Dispatched::Waits(Waits::Others(target, place), words, silent);
                        }
                        self.submit(&command_table, target, place, words, time, silent);
                    }
                    Ok(_) => {
                        return Dispatched::Waits(Waits::Replies(target), words, silent);
                    }
                    Err(failure) => {
                        self.runtime.registry.count_answer(target, failure.ended());
                        self.answer(failure.into(), silent);
                    }
                }
                Dispatched::Sent
            }
        }
    }

    /// Waits until the connection's earlier requests are answered, then runs this request.
    async fn wait(&self, waits: Waits, words: CommandArgs, silent: bool) {
        self.settled().await;
        if self.connection.state.borrow().dead {
            return;
        }
        let reply = match waits {
            Waits::Others(target, place) => {
                let command_table = self.command_table();
                // The result of `overtakes` is ignored, because no earlier command is in flight.
                // The call is still needed to record this command, so that later commands cannot
                // overtake it.
                self.overtakes(&command_table, target, &place, &words);
                let time = Time::now(&self.runtime);
                return self.submit(&command_table, target, place, words, time, silent);
            }
            Waits::Vnodes(NodeCommand::Replicas) => {
                let held = self
                    .meanwhile(node_commands::inspect_replicas(&self.runtime, &words))
                    .await;
                held.map_or_else(Reply::from, Reply::Whole)
            }
            Waits::Vnodes(NodeCommand::Watch) => self.watch(&words).await,
            Waits::Vnodes(command @ (NodeCommand::Publish | NodeCommand::SlowLog)) => {
                if matches!(command, NodeCommand::Publish) {
                    self.await_room_on(&node_commands::channel_of(&words)).await;
                }
                let reply = node_commands::run(&self.runtime, &*self.info, command, &words);
                Reply::Whole(reply)
            }
            Waits::Transaction => {
                let mut timer = Box::new(SlowTimer::of_transaction(words));
                Box::pin(timer.run(&self.runtime, Box::pin(self.exec(silent)), |()| b"")).await;
                return self.stop_timer(*timer);
            }
            Waits::Request(request) => {
                let served = requests::serve(&self.runtime, &*self.info, *request);
                self.meanwhile(Box::pin(served)).await
            }
            Waits::Login(credentials) => {
                return Box::pin(self.log_in(&credentials, &words, silent)).await;
            }
            Waits::Vnodes(_) => match self.unwrap_command(&words) {
                Ok((command, token)) => return self.call(command, token, silent).await,
                Err(failure) => failure.into(),
            },
            Waits::Replies(target) => {
                let command = WithOptions::plain(target, words);
                return self.call(command, None, silent).await;
            }
            Waits::Replicas => {
                // Box this future, because it would otherwise enlarge the future of every
                // connection's task.
                let counted = Box::pin(self.wait_for_replicas(&words));
                Reply::Whole(self.meanwhile(counted).await)
            }
        };
        self.answer(reply, silent);
    }

    /// Runs a command through `router::call` and answers it.
    async fn call(&self, command: WithOptions, token: Option<Token>, silent: bool) {
        let command_table = self.command_table();
        let spec = command_table.spec(command.target);
        let mut routing = None;
        if spec.is_some_and(CommandSpec::writes) {
            self.note_writes(&command);
            routing = Some(self.executor.borrow().routing_stamp());
        }
        let wants_trace = command.traced;
        let form = command_table
            .syntax(command.target)
            .reply_form(command.words.len());
        // Box the timer, to keep the future of every connection's task small.
        let mut timer = Box::new(SlowTimer::start(
            &self.runtime,
            command.target,
            &command.words,
        ));
        let client = Client {
            executor: Some(self.executor.borrow().index()),
            is_slot_aware: self.is_slot_aware(),
            ..Client::default()
        };
        if command_table.may_wait(command.target) {
            self.connection.state.borrow_mut().blocking = Blocking::Yes;
        }
        let call = call::Invocation {
            command,
            token,
            client,
        };
        let call = call.run_until(&self.runtime, || self.interrupt());
        let call = std::pin::pin!(call);
        let timed = timer.run(&self.runtime, call, |(reply, _)| {
            reply.error().unwrap_or_default()
        });
        let (mut reply, steps) = self.meanwhile(Box::pin(timed)).await;
        self.connection.state.borrow_mut().blocking = Blocking::No;
        if let Reply::Whole(reply) = &mut reply {
            self.reword(reply);
        }
        self.stop_timer(*timer);
        if let Some(routing) = routing {
            let mut state = self.connection.state.borrow_mut();
            let error = reply.error().unwrap_or_default();
            state.pipeline.write_answered(error);
            // A coverage command chooses its own replicas, and a blocking command can be sent long
            // after its writes were noted.
            if spec.is_some_and(CommandSpec::covers)
                || self.executor.borrow().routing_stamp() != routing
            {
                state.writes.assume_rerouted();
            }
        }
        let silent = silent || self.connection.state.borrow().dead;
        match reply {
            _ if wants_trace => {
                self.answer(Reply::Whole(traced(&reply.into_bytes(), &steps)), silent)
            }
            Reply::Whole(reply) if !silent => {
                let mut state = self.connection.state.borrow_mut();
                let protocol = state.session.protocol();
                state.reply(|out| form.transcode(&reply, protocol, out));
            }
            reply => self.answer(reply, silent),
        }
    }

    /// Why this connection's blocked command must stop waiting, if it must.
    fn interrupt(&self) -> Option<Interrupt> {
        if self.has_left() {
            // As in Redis, the command gets no reply. A client that has only closed its sending
            // side would report one as an error.
            self.connection.state.borrow_mut().dead = true;
            return Some(Interrupt::Left);
        }
        match self.connection.state.borrow().blocking {
            Blocking::Ended(how) => Some(Interrupt::Unblocked(how)),
            Blocking::No | Blocking::Yes => None,
        }
    }

    /// Rewrites a `CLUSTERDOWN` error reply as `TRYAGAIN` if the client is a Redis Cluster client
    /// and the ring uses Redis hash slots.
    pub(super) fn reword(&self, reply: &mut Vec<u8>) {
        let session = &self.connection.state.borrow().session;
        if let Some(reworded) = connection::reword(&self.runtime, session, reply) {
            *reply = reworded;
        }
    }

    fn stop_timer(&self, timer: SlowTimer) {
        let client = &self.connection.state.borrow().session.client;
        timer.stop(&self.runtime, &client.addr, &client.name);
    }

    /// Queues an immediately available reply, unless `silent`.
    pub(super) fn answer(&self, reply: Reply, silent: bool) {
        if !silent {
            self.connection.state.borrow_mut().answer(reply);
        }
    }

    /// Performs the action that a built-in command requested, such as closing connections. Returns
    /// false if this connection must close.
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
                for inbox in self.runtime.scheduler.inboxes() {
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
        if !self.connection.state.borrow().session.authenticated {
            return Vec::new();
        }
        let asked = query_executors(&self.runtime, |executor| {
            let mut here = Vec::new();
            executor.connections().sessions(|session| {
                here.push((
                    session.client.clone(),
                    session.user.clone(),
                    session.database,
                ))
            });
            here
        });
        let (mut clients, mut users, mut databases) =
            (Vec::new(), BTreeMap::new(), BTreeMap::new());
        for (client, user, database) in asked.await.concat() {
            databases.insert(client.id, database);
            users.extend(user.map(|user| (client.id, user)));
            clients.push(client);
        }
        let subscribers = query_executors(&self.runtime, |executor| {
            executor.connections().subscribers()
        });
        let subscribers = subscribers.await.into_iter().flatten().collect();
        let session = &mut self.connection.state.borrow_mut().session;
        (session.other_users, session.subscribers) = (users, subscribers);
        session.other_databases = databases;
        clients.sort_by_key(|client| client.id);
        clients
    }

    /// Whether a command must wait, because it could overtake an earlier command on the same key.
    ///
    /// A command that need not wait is recorded if later commands could overtake it. They could if
    /// it starts with a quorum read, if its partition is moving to another owner, or if its keys
    /// have several tags, since a mailbox keeps only the order within a tag.
    fn overtakes(
        &self,
        command_table: &CommandTable,
        target: GuestCommand,
        place: &Place,
        words: &CommandArgs,
    ) -> bool {
        let Some(spec) = command_table.spec(target) else {
            return false;
        };
        let mut state = self.connection.state.borrow_mut();
        if state.slots.is_empty() {
            state.key_order.clear();
        }
        let executor = self.executor.borrow();
        if state.key_order.changes_routes(executor.routes().version()) {
            return true;
        }
        let service = self.runtime.service_at(target.service);
        let Some(service) = service.filter(|service| !service.is_strong()) else {
            return false;
        };
        let (range, consistency) = (place.partition, &place.consistency);
        let is_moving = executor.routes().is_moving(range, consistency.n.into());
        let mut keys = command_table.keys(target, spec, words);
        let second = keys.next().and_then(|_| keys.next());
        let key_use = KeyUse {
            is_exclusive: spec.writes() || is_moving,
            read_quorum: consistency.read_quorum(),
            several: second.is_some(),
        };
        let is_apart = |key| !service.keeps_together(place.hash, service.hash_of(key));
        let spans_tags = second.is_some_and(|second| is_apart(second) || keys.any(is_apart));
        if state.key_order.blocks(place.hash, key_use) || spans_tags && !state.slots.is_empty() {
            return true;
        }
        if is_moving || spans_tags || executor.reads_first(spec, range, consistency) {
            state.key_order.add(place.hash, key_use);
        }
        false
    }

    fn submit(
        &self,
        command_table: &CommandTable,
        target: GuestCommand,
        place: Place,
        words: CommandArgs,
        time: Time,
        silent: bool,
    ) {
        let service = self.runtime.service_at(target.service);
        let (Some(service), Some(spec)) = (service, command_table.spec(target)) else {
            return self.answer(route::no_such_command().into(), silent);
        };
        if let Err(failure) = route::admit(&self.runtime, service, 1) {
            self.runtime.registry.count_answer(target, Ended::Busy);
            return self.answer(failure.into(), silent);
        }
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
            form: command_table.syntax(target).reply_form(words.len()),
        });
        let mut executor = self.executor.borrow_mut();
        let index = u16::try_from(executor.index()).unwrap_or(u16::MAX);
        let id = executor.next_id();
        (self.connection.state.borrow_mut().timings).sent((seq, id), &words, time.arrived);
        hot_keys::offer(&self.runtime, command_table, (target, &words), id);
        let may_overtake = self
            .connection
            .state
            .borrow()
            .key_order
            .is_only_one(place.hash);
        let submission = Submission::command(id, target, place, words);
        let reply_to = ReplyTo::Connection {
            executor: index,
            connection: self.connection.id,
            seq,
        };
        let request = submission.into_request((time.now_ms, time.arrived), reply_to);
        executor.dispatcher().submit_with(request, may_overtake);
    }
}
