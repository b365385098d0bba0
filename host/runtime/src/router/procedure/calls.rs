//! Carries out the calls that a procedure waits for.

mod atomic;
mod footprint;
mod functions;
mod lookup;
mod operations;
mod random_keys;
mod tokens;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::runaways::digest;
use vnode::service::Service;
use vnode_access::app::derive;
use vnode_access::app::passwords::{UNSUPPORTED_HASH, is_affordable};
use vnode_procedure::{Delivery, Ledger, Next, Tokens};
use vnode_protocol::app::atomic::ATOMIC;
use vnode_protocol::descriptor::{CommandKind, CommandSpec};
use vnode_protocol::fault::{Code, Fault};
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_ring::map::revocations::UserHash;
use vnode_wasm::app::{Call, Context, Invocation};

pub(super) use self::atomic::Sequel;
use self::atomic::Tracked;
pub(super) use self::footprint::Footprint;
use self::functions::Function;
use self::random_keys::{Choice, Draws};
use super::{Liveness, QueryRun, query};
use crate::outbound::Sender;
use crate::pubsub::rooms::Action;
use crate::registry::command_table::CommandTable;
use crate::router::host_commands::{HostCall, HostCommand, REVOKE};
use crate::router::once::Token;
use crate::router::options::{self, WithOptions};
use crate::router::sessions::Known;
use crate::router::{call, permissions, reply};
use crate::{Runtime, join_all};

/// The calls of one procedure.
pub(super) struct Calls<'a> {
    pub(super) runtime: &'a Arc<Runtime>,
    pub(super) service: &'a Service,
    context: &'a Context,
    address: Option<IpAddr>,
    pub(super) executor: Option<usize>,
    /// Whether the client has sent an idempotency token, and so may run the procedure again.
    may_run_again: bool,
    pub(super) liveness: &'a Liveness,
    /// The quorums that the client has requested.
    quorums: options::RequestOptions,
    tokens: Mutex<Tokens<[u8; 32], Token>>,
    draws: Draws,
    has_written: &'a AtomicBool,
    /// Whether it has read its own service since its last transaction.
    has_read: AtomicBool,
    /// Whether the data that is stored for a client's retry may include the reply of a sensitive
    /// command.
    is_sensitive: AtomicBool,
    ledger: Mutex<Ledger>,
    /// Set once the procedure is known to need the versions of its reads.
    tracked: OnceLock<Box<Mutex<Tracked>>>,
    /// Set if the result may be cached.
    footprint: OnceLock<Box<Mutex<Footprint>>>,
    /// Whether these calls are all that the client's request makes.
    pub(super) is_whole_request: bool,
    sender: Sender<'a>,
    /// The state of the service's tokens when the procedure began, before it read any user's id.
    known: Known,
    /// The times of its own revocations.
    revoked: Mutex<BTreeMap<UserHash, u64>>,
}

/// A call, with the parts that depend on the calls before it.
enum Ready<'a> {
    Command(Prepared),
    /// A transaction that covers no read, and its number.
    Atomic(&'a Invocation, u32),
    /// A query of a search index or of a total.
    Lookup(&'a Invocation),
    Function(Function<'a>),
}

/// A validated call of a command.
struct Prepared {
    target: GuestCommand,
    words: CommandArgs,
    /// Makes a write to a strong service apply once, however often it is sent.
    token: Option<Token>,
    choice: Option<Box<Choice>>,
    writes: bool,
    /// Whether it is sent again after `BUSY`.
    waits_while_busy: bool,
}

impl<'a> Calls<'a> {
    pub(super) fn new(
        runtime: &'a Arc<Runtime>,
        service: &'a Service,
        (context, known, has_written): (&'a Context, Known, &'a AtomicBool),
        (address, executor): (Option<IpAddr>, Option<usize>),
        (may_run_again, liveness): (bool, &'a Liveness),
        quorums: options::RequestOptions,
    ) -> Calls<'a> {
        Calls {
            runtime,
            service,
            context,
            address,
            executor,
            may_run_again,
            liveness,
            quorums,
            tokens: Mutex::default(),
            draws: Draws::default(),
            has_written,
            has_read: AtomicBool::new(false),
            is_sensitive: AtomicBool::new(false),
            ledger: Mutex::new(Ledger::new(may_run_again)),
            tracked: OnceLock::new(),
            footprint: OnceLock::new(),
            is_whole_request: false,
            sender: Sender { runtime, service },
            known,
            revoked: Mutex::default(),
        }
    }

    /// The run of a live query, if the procedure is one.
    pub(super) fn query(&self) -> Option<&Arc<QueryRun>> {
        match self.liveness {
            Liveness::Query(query) => Some(query),
            _ => None,
        }
    }

    pub(super) fn has_web_client(&self) -> bool {
        self.address.is_some()
    }

    /// Whether a write command or an unsafe request has been sent.
    pub(super) fn has_written(&self) -> bool {
        self.has_written.load(Relaxed)
    }

    /// The time to which the procedure's clock advances when results arrive. With an idempotency
    /// key this is `None` and the clock stands still, because a client's retry must make the same
    /// writes, including any timestamps in them.
    pub(super) fn time_of_results(&self) -> Option<u64> {
        (!self.may_run_again).then(|| self.runtime.clock.now_ms())
    }

    /// Notes that the procedure goes on after its answer, and so may still write.
    pub(super) fn note_unfinished(&self) {
        self.has_written.store(true, Relaxed);
    }

    /// The approximate memory that the counts of writes occupy.
    pub(super) fn bytes(&self) -> usize {
        self.tokens.lock().bytes()
    }

    /// Runs calls concurrently, and returns one RESP3 value for each.
    pub(super) async fn run(&self, calls: &[Call]) -> Vec<Vec<u8>> {
        let ready = Vec::from_iter(calls.iter().map(|call| self.ready(call)));
        let running = ready.into_iter().map(|ready| async move {
            // A host function or a refused call makes the result uncacheable. The other kinds of
            // calls decide about caching where they run.
            if matches!(ready, Ok(Ready::Function(_)) | Err(_)) {
                self.forbid_reuse();
            }
            let result = match ready {
                Ok(Ready::Command(command)) => Ok(self.run_command(command).await),
                Ok(Ready::Atomic(call, nth)) => Box::pin(self.run_blind(call, nth)).await,
                Ok(Ready::Lookup(call)) => {
                    (Box::pin(self.run_lookup(call)).await).inspect_err(|_| self.forbid_reuse())
                }
                Ok(Ready::Function(function)) => Box::pin(self.run_function(function)).await,
                Err(failure) => Err(failure),
            };
            let result = result.unwrap_or_else(|failure| reply::encode(&failure));
            if let Some(tracked) = self.tracked.get().filter(|_| result.starts_with(b"-")) {
                tracked.lock().reads.note_result(&result);
            }
            result
        });
        join_all(running.collect()).await
    }

    fn ready<'c>(&self, call: &'c Call) -> Result<Ready<'c>, Failure> {
        Ok(Ready::Function(match call {
            Call::Command(call) if call.command == ATOMIC => {
                return Ok(Ready::Atomic(call, self.ready_blind(call)?));
            }
            Call::Command(invocation) => match self.prepare(invocation) {
                Ok(command) => return Ok(Ready::Command(command)),
                Err(_) if self.is_lookup(invocation) => return Ok(Ready::Lookup(invocation)),
                Err(failure) => self.prepare_for_host(invocation)?.ok_or(failure)?,
            },
            _ if matches!(self.liveness, Liveness::Query(_)) => {
                return Err(query::refusal("it uses a password, a token or a secret"));
            }
            Call::HashPassword(password) => Function::Hash(password, self.salt()?),
            Call::VerifyPassword((password, hash)) => {
                if hash.as_ref().is_some_and(|hash| !is_affordable(hash)) {
                    self.service
                        .log
                        .line(None, tracing::Level::WARN, UNSUPPORTED_HASH);
                }
                Function::Verify(password, hash.as_deref())
            }
            Call::SignToken(claims) => Function::Sign(
                claims,
                self.token_for([b"", b"stamp", claims.subject.as_bytes()])?,
            ),
            Call::Hmac((name, message)) => Function::Hmac(name, message, None),
            Call::VerifyHmac((name, message, mac)) => Function::Hmac(name, message, Some(mac)),
        }))
    }

    #[inline]
    fn service_of(&self, call: &Invocation) -> Result<&'a Service, Failure> {
        (call.service.as_ref()).map_or(Ok(self.service), |name| self.other_service(name))
    }

    /// Finds a command, and checks that the procedure may call it.
    #[inline]
    fn check<'t>(
        &self,
        table: &'t CommandTable,
        service: &Service,
        (name, args): (&str, &[Vec<u8>]),
    ) -> Result<(GuestCommand, &'t CommandSpec, CommandArgs), Failure> {
        let runtime = self.runtime;
        let target = table.find(service.index.into(), name);
        let Some((target, spec)) = target.and_then(|one| Some((one, table.spec(one)?))) else {
            let service = service.name();
            return Err(Failure::Usage(format!(
                "{service} has no command {name:.80?}"
            )));
        };
        if table.is_procedure(target) {
            let why = format!(
                "{} is a procedure; a procedure can only call commands",
                spec.name
            );
            return Err(Failure::Usage(why));
        }
        if let Liveness::Query(_) = self.liveness {
            query::check(service, spec)?;
        }
        let limits = &runtime.limits.requests;
        if args.len() >= limits.args_max
            || args.iter().any(|arg| arg.len() > limits.arg_bytes_max)
            || args.iter().map(Vec::len).sum::<usize>() > limits.request_bytes_max
        {
            let why = format!(
                "the arguments of {} exceed args_max or value_bytes_max",
                spec.name
            );
            return Err(Failure::TooBig(why));
        }
        let args = args.iter().map(Vec::as_slice);
        let words = CommandArgs::copy(std::iter::once(spec.name.as_bytes()).chain(args));
        let words = words.sent_by(self.context.caller.as_ref());
        if spec.takes(words.len()) {
            permissions::check_nested(runtime, target, &words)?;
        }
        if self.may_run_again && spec.writes() {
            Token::check(service, spec)?;
        }
        if self.may_run_again && table.policy(target).is_sensitive {
            self.is_sensitive.store(true, Relaxed);
        }
        Ok((target, spec, words))
    }

    fn prepare(&self, call: &Invocation) -> Result<Prepared, Failure> {
        let (table, service) = (
            self.runtime.registry.command_table(),
            self.service_of(call)?,
        );
        let (target, spec, words) = self.check(&table, service, (&call.command, &call.args))?;
        if !spec.writes() && spec.kind != CommandKind::Any && service.index == self.service.index {
            self.has_read.store(true, Relaxed);
        }
        self.has_written.fetch_or(spec.writes(), Relaxed);
        let applies_once = spec.writes() && !spec.covers() && service.is_strong();
        let key = table.keys(target, spec, &words).next().unwrap_or_default();
        let write = [service.name().as_bytes(), spec.name.as_bytes(), key];
        let choice = applies_once.then(|| self.choice_for(write));
        let token = applies_once.then(|| {
            let unspent = || {
                self.tokens
                    .lock()
                    .take_unspent(|| digest_of(target, &words))
            };
            (self.may_run_again.then(unspent).flatten()).map_or_else(|| self.token_for(write), Ok)
        });
        Ok(Prepared {
            target,
            token: token.transpose()?,
            choice: choice.transpose()?.flatten(),
            words,
            writes: spec.writes(),
            waits_while_busy: false,
        })
    }

    /// Returns `None` unless the call is one of the host's commands, which the guest lacks.
    fn prepare_for_host<'c>(&self, call: &'c Invocation) -> Result<Option<Function<'c>>, Failure> {
        let (table, service) = (self.runtime.registry.command_table(), self.service.index);
        let is_free = call.service.is_none() && table.find(service.into(), &call.command).is_none();
        if is_free && call.command == REVOKE {
            if self.query().is_some() {
                return Err(query::refusal("it revokes tokens"));
            }
            self.has_written.store(true, Relaxed);
            let once = self.token_for([b"", b"revoke", &call.args.concat()])?;
            return Ok(Some(Function::Revoke(&call.args, once)));
        }
        if let Some((id, args)) = call.args.split_first().filter(|_| is_free)
            && let Some(action) = Action::parse(&call.command, args)
        {
            return Ok(Some(Function::Socket(id, action.map_err(Failure::Usage)?)));
        }
        let Some(command) = HostCommand::named(&call.command).filter(|_| is_free) else {
            return Ok(None);
        };
        if matches!(self.liveness, Liveness::Query(_)) && command != HostCommand::Ready {
            return Err(query::refusal(&format!("it calls {}", call.command)));
        }
        let mut id = 0;
        if let (HostCommand::StartJob, [prefix, name, ..]) = (command, call.args.as_slice()) {
            self.has_written.store(true, Relaxed);
            id = self.token_for([b"JOB.START", name, prefix])?.hash();
        }
        let (args, caller) = (
            call.args.clone(),
            self.context.caller.as_deref().map(str::to_owned),
        );
        Ok(Some(Function::Host(Box::new(HostCall {
            command,
            service,
            args,
            caller,
            id,
        }))))
    }

    /// Finds a service by name. In a cluster with users, an admin must have allowed the call.
    fn other_service(&self, name: &str) -> Result<&'a Service, Failure> {
        if crate::registry::is_own_name(self.service, name) {
            return Ok(self.service);
        }
        let service = self.runtime.registry.service(name);
        let service =
            service.ok_or_else(|| Failure::Usage(format!("there is no service {name:.80?}")))?;
        permissions::check_callable(self.runtime, self.service, service).map(|()| &**service)
    }

    /// The token of the next write of a command to a key.
    fn token_for(&self, write: [&[u8]; 3]) -> Result<Token, Failure> {
        self.token_from(&self.context.seed, write)
    }

    fn token_from(&self, seed: &[u8], write: [&[u8]; 3]) -> Result<Token, Failure> {
        let write = derive(seed, write);
        let count = self.tokens.lock().count(write);
        Token::new(&[&write[..], &count.to_le_bytes()].concat())
    }

    /// The salt of the next password. A client's retry gets the same, so it writes the same hash.
    fn salt(&self) -> Result<Token, Failure> {
        self.token_for([b"", b"salt", b""])
    }

    async fn run_command(&self, command: Prepared) -> Vec<u8> {
        if let Some(choice) = &command.choice
            && let Err(failure) = Box::pin(self.confirm(choice)).await
        {
            return reply::encode(&failure);
        }
        if self.tracked.get().is_some()
            && let Some(reply) = Box::pin(self.run_tracked(&command)).await
        {
            return reply;
        }
        if let Liveness::Query(query) = self.liveness {
            let read = query.read(self.runtime, self.executor, (command.target, command.words));
            return Box::pin(read).await;
        }
        if let Liveness::Step(step) = self.liveness
            && let Some(write) = step.write(self.runtime, command.target, &command.words)
        {
            return write.await;
        }
        let reply = match self.refuse_at_failpoint() {
            Ok(()) => self.run_until_answered(&command).await,
            Err(failure) => {
                self.forbid_reuse();
                reply::encode(&failure)
            }
        };
        if let Some(token) = command.token.filter(|_| self.may_run_again) {
            let call = || digest_of(command.target, &command.words);
            self.tokens.lock().note_result(call, token, &reply);
        }
        if let Liveness::Watched = self.liveness {
            self.note_written(&command);
        }
        reply
    }

    fn refuse_at_failpoint(&self) -> Result<(), Failure> {
        let fails = |name| self.may_run_again && vnode_cluster::fails(name);
        if fails("call-refused") {
            return Err(Fault::new(Code::Busy, "at a failpoint").into());
        }
        if fails("call-trapped") {
            return Err(Fault::new(Code::GuestTrap, "at a failpoint").into());
        }
        Ok(())
    }

    /// Requests a run of the live queries that have read what a command may have written.
    fn note_written(
        &self,
        &Prepared {
            target, ref words, ..
        }: &Prepared,
    ) {
        let (table, pubsub) = (self.runtime.registry.command_table(), &self.runtime.pubsub);
        let spec = table
            .spec(target)
            .filter(|spec| spec.writes() && spec.takes(words.len()));
        match spec.zip(self.runtime.service_at(target.service)) {
            Some((spec, _)) if spec.covers() => pubsub.recheck_queries(),
            Some((spec, service)) => {
                let hashes = table
                    .keys(target, spec, words)
                    .map(|key| service.placement.hash_of(key));
                hashes.for_each(|hash| pubsub.note_written(service.placement.watched(hash)));
            }
            None => {}
        }
    }

    async fn run_until_answered(&self, command: &Prepared) -> Vec<u8> {
        let mut delivery = Delivery::new(command.writes, command.token.is_some())
            .waiting_while_busy(command.waits_while_busy);
        let mut first_failure = None;
        loop {
            let recorded = match self.is_recording() {
                true => Box::pin(self.send_recorded(command)).await,
                false => None,
            };
            let reply = match recorded {
                Some(reply) => reply,
                None => self.send_command(command).await,
            };
            let now = || first_failure.get_or_insert_with(Instant::now).elapsed();
            match delivery.on_reply(reply, now) {
                Next::Done(reply) => return reply,
                Next::RetryAfter(pause) => sleep(pause).await,
            }
        }
    }

    async fn send_command(&self, command: &Prepared) -> Vec<u8> {
        let mut call = WithOptions::plain(command.target, command.words.clone());
        let service = self.runtime.service_at(command.target.service);
        if service.is_some_and(|one| !one.is_strong()) {
            call.wishes = self.quorums;
        }
        let step = call::Invocation {
            command: call,
            token: command.token,
            client: call::Client {
                executor: self.executor,
                is_slot_aware: false,
                is_procedure: true,
                // A derived token is used again only if a client retries the procedure. And if this
                // command is the whole request, the client's own token is already bound to the same
                // arguments.
                has_unique_token: !self.may_run_again || self.is_whole_request,
            },
        };
        step.run(self.runtime).await.0.into_bytes()
    }
}

/// Identifies a call with all its arguments.
fn digest_of(target: GuestCommand, words: &CommandArgs) -> u64 {
    digest(words.iter()) ^ target.service as u64
}
