//! One instance of a guest, and the calls into it, each with a time budget.
//!
//! After a trap or a timeout the instance is unusable. The caller takes the state back out and
//! starts a new instance with it, which takes microseconds.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode_protocol::descriptor::server::split_database;
use vnode_protocol::resp::wire::{self, ReplyLimits};
use vnode_store::{Commit, StoreError};
use vnode_tables::{direct, index_entity};
use wasmtime::Store;

use super::bindings::exports::vnode::host::vnode as exported;
use super::bindings::vnode::host::types as contract;
use super::budget;
use super::command::{CommandRef, Handlers, Lowered, TypedCommand};
use super::lending::Pool;
use super::state::{Scope, VnodeState};
use super::usage::{self, Usage};
use super::workflow::{self, Workflows};
use super::{GuestBacktrace, GuestError, bindings, optional_exports, reply, text};

/// The result of a command that did not trap.
#[derive(Debug)]
pub enum Done<T> {
    /// The command succeeded and is committed.
    Ok(T, Option<Commit>),
    /// The guest refused the command; nothing is stored.
    Refused {
        /// The error code.
        code: String,
        /// The error message.
        message: String,
    },
    /// The store rejected the command's writes, or a read has met damage; nothing is stored.
    Store(StoreError),
}

/// The result of a command whose writes are not committed yet, or the code and message with which
/// the guest refused it.
pub type Prepared<T> = Result<T, (String, String)>;

/// One page of results from a coverage command.
#[derive(Debug)]
pub struct CoveragePage {
    /// Concatenated RESP3 values.
    pub items: Vec<u8>,
    /// The number of values in `items`.
    pub count: usize,
    /// The cursor of the next page, if there is one.
    pub next: Option<Vec<u8>>,
    /// The guest version that produced the page.
    pub version: String,
}

/// A lifecycle event for a guest that exports the hooks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hook {
    /// The vnode's rows are about to be sent to the named node. The guest may postpone the handoff
    /// by refusing.
    HandoffStarting(String),
    /// The named node now owns the partition.
    HandoffFinished(String),
    /// The handoff to the named node was cancelled, and this vnode remains the owner.
    HandoffCancelled(String),
    /// The vnode's local rows were removed.
    Deleted,
}

/// A running guest instance, which owns its vnode's state.
pub struct Instance {
    store: Store<VnodeState>,
    guest: Bound,
    handlers: Handlers,
    /// A copy of the node's name. A guest call borrows the wasmtime store mutably, so it cannot
    /// also borrow the name from that store.
    node: String,
    uses_effects: bool,
    /// `None` if the guest has no workflows.
    workflows: Option<Box<Workflows>>,
    has_queues: bool,
    lists_tables: bool,
    /// The shared instances, if those may run this vnode's commands.
    pool: Option<Arc<Pool>>,
    /// The memory size of the shared instance that last ran one of this vnode's commands.
    borrowed_bytes: usize,
}

/// The exports of one instance.
pub(super) struct Bound {
    pub(super) vnode: bindings::GuestEffects,
    pub(super) batch: Option<optional_exports::BatchExport>,
    /// Whether the instance keeps no per-vnode state, so that its batch interface can run the
    /// commands of any vnode.
    pub(super) serves_any: bool,
    pub(super) lifecycle: Option<optional_exports::LifecycleExport>,
    pub(super) text: Option<optional_exports::TextExport>,
}

impl Instance {
    /// Instantiates the guest and runs its `init`, within the budget of one command. Returns the
    /// state with the error on failure.
    pub fn start(state: VnodeState) -> Result<Instance, Box<(VnodeState, GuestError)>> {
        let budget = state.limits().command_budget;
        Instance::start_within(state, budget)
    }

    /// Like [`start`](Self::start), with an explicit time budget.
    pub fn start_within(
        mut state: VnodeState,
        budget: Duration,
    ) -> Result<Instance, Box<(VnodeState, GuestError)>> {
        let guest = state.guest().clone();
        // Reset the time budget and the command scope, and discard the writes that a trapped
        // command left behind.
        state.allow(budget);
        state.begin(Scope {
            range: state.partition(),
            writes: false,
            ..*state.scope()
        });
        state.random.begin_lifecycle_call();
        let partition = state.partition();
        let placement = state.placement();
        let identity = exported::Identity {
            service: placement.service.to_string(),
            partition: u32::from(partition.number()),
            partition_index: state.ring_size().index_decimal(partition),
            ring_size: u32::from(state.ring_size().get()),
            node: state.node().to_owned(),
            actor: state.replica().actor(),
        };
        let mut store = Store::new(guest.engine().wasmtime(), state);
        store.limiter(|state| &mut state.memory);
        store.data_mut().memory.reset();
        store.data_mut().output.begin(1);
        budget::enforce(&mut store, VnodeState::budget);
        let mut start = || -> wasmtime::Result<Result<(Bound, Handlers), String>> {
            let instance = guest.pre().instantiate(&mut store)?;
            let bound = guest.bind(&mut store, &instance)?;
            let vnode = bound.vnode.vnode_host_vnode();
            let handlers = Handlers::of(vnode, &store)?;
            let answer = vnode.call_init(&mut store, &identity)?;
            Ok(answer.map(|()| (bound, handlers)))
        };
        let started = start();
        let output = &mut store.data_mut().output;
        let started =
            started.map_err(|error| GuestError::from_wasmtime(&error, output.take_stderr()));
        output.end();
        match started {
            Ok(Ok((bound, handlers))) => Ok(Instance {
                store,
                guest: bound,
                handlers,
                node: identity.node,
                uses_effects: guest.uses_effects(),
                lists_tables: guest.lists_tables(),
                pool: None,
                borrowed_bytes: 0,
                has_queues: !guest.queues().is_empty(),
                workflows: guest
                    .manifest()
                    .has_workflows()
                    .then(|| Box::new(Workflows::of(Arc::clone(&guest)))),
            }),
            Ok(Err(refused)) => {
                let refused = guest.secrets().redact(&refused);
                let error = GuestError::Trap {
                    why: format!("init refused: {}", super::one_line(&refused)),
                    frames: GuestBacktrace::default(),
                };
                Err(Box::new((store.into_data(), error)))
            }
            Err(error) => Err(Box::new((store.into_data(), error))),
        }
    }

    /// Lets shared instances run this vnode's commands, if the guest allows that. It may start one.
    #[doc(hidden)]
    pub fn join_pool(&mut self) {
        if self.guest.text.is_none() || !self.guest.serves_any {
            return;
        }
        let (state, guest) = (self.store.data(), self.store.data().guest());
        let pool = guest.lender.pool();
        pool.replenish(|| Instance::start(state.without_rows(Arc::clone(guest)).ok()?).ok());
        self.pool = Some(pool);
    }

    /// The vnode's state, with its rows and limits.
    #[inline]
    pub fn state(&mut self) -> &mut VnodeState {
        self.store.data_mut()
    }

    /// Like [`state`](Self::state), but read-only.
    #[doc(hidden)]
    #[inline]
    pub fn peek(&self) -> &VnodeState {
        self.store.data()
    }

    /// The vnode's store.
    #[inline]
    pub fn rows(&self) -> &dyn vnode_store::Store {
        self.store.data().replica().store()
    }

    /// Whether databases have been swapped. The batch interface then has the wrong rows.
    #[doc(hidden)]
    #[inline]
    pub fn is_reordered(&self) -> bool {
        self.peek().databases.is_reordered(&self.peek().txn)
    }

    /// Drops the instance and returns its state.
    pub fn into_state(self) -> VnodeState {
        let mut state = self.store.into_data();
        state.txn.values.rest();
        state
    }

    /// The size of the guest's linear memory without the component's data, in bytes.
    pub fn memory_bytes(&self) -> usize {
        (self.store.data().memory.memory_bytes()).max(self.borrowed_bytes)
    }

    /// Whether the guest has the batch interface.
    pub fn has_batch(&self) -> bool {
        self.guest.batch.is_some()
    }

    /// Whether the instance keeps no per-vnode state, so that it can run any vnode's commands
    /// through the batch interface.
    pub fn serves_any(&self) -> bool {
        self.guest.serves_any
    }

    /// Calls the guest's `terminate` hook, if it has one, before a clean stop. A failure is only
    /// logged.
    pub fn terminate(&mut self, reason: &str, budget: Duration) {
        let Some(exports) = &self.guest.lifecycle else {
            return;
        };
        self.store.data_mut().allow(budget);
        self.store.data_mut().random.begin_lifecycle_call();
        let exports = exports.vnode_host_lifecycle();
        let ended = call(&mut self.store, budget, 1, |store| {
            exports.call_terminate(store, reason)
        });
        if let Err(error) = ended {
            tracing::warn!(%error, "the guest's terminate hook failed");
        }
    }

    /// Calls a lifecycle hook, if the guest has hooks. The inner error is the guest's refusal,
    /// which is possible only for [`Hook::HandoffStarting`].
    pub fn hear(
        &mut self,
        hook: &Hook,
        budget: Duration,
    ) -> Result<Result<(), String>, GuestError> {
        let Some(exports) = &self.guest.lifecycle else {
            return Ok(Ok(()));
        };
        let state = self.store.data_mut();
        state.allow(budget);
        state.begin(Scope {
            writes: false,
            ..*state.scope()
        });
        state.random.begin_lifecycle_call();
        let exports = exports.vnode_host_lifecycle();
        let result = call(&mut self.store, budget, 1, |store| match hook {
            Hook::HandoffStarting(node) => exports.call_handoff_starting(store, node),
            Hook::HandoffFinished(node) => exports.call_handoff_finished(store, node).map(Ok),
            Hook::HandoffCancelled(node) => exports.call_handoff_cancelled(store, node).map(Ok),
            Hook::Deleted => exports.call_deleted(store).map(Ok),
        });
        result.map(|answer| answer.map_err(|why| super::one_line(&why)))
    }

    /// Runs the frames of a batch of commands within `budget`. The caller applies the effects with
    /// [`VnodeState::stage`].
    pub fn handle_batch(
        &mut self,
        (frames, commands): (&[u8], usize),
        budget: Duration,
    ) -> Result<Vec<u8>, GuestError> {
        let Some(exports) = &self.guest.batch else {
            return Err(GuestError::Contract("no batch interface".into()));
        };
        let exports = exports.vnode_host_batch();
        call(&mut self.store, budget, commands, |store| {
            exports.call_handle_batch(store, frames)
        })
    }

    /// Runs one command within `budget` and commits its writes. Appends the reply, one RESP3 value,
    /// to `out`.
    pub fn handle(
        &mut self,
        command: &TypedCommand,
        budget: Duration,
        out: &mut Vec<u8>,
    ) -> Result<Done<()>, GuestError> {
        let start = out.len();
        let prepared = self.prepare(command, budget, out)?;
        let done = self.commit(prepared);
        if matches!(done, Done::Store(_)) {
            out.truncate(start);
        }
        Ok(done)
    }

    /// Runs a coverage command to get one page of results, and commits the command's writes.
    pub fn coverage(
        &mut self,
        command: &TypedCommand,
        cursor: Option<&[u8]>,
        budget: Duration,
    ) -> Result<Done<CoveragePage>, GuestError> {
        let prepared = self.prepare_page(command, cursor, budget)?;
        Ok(self.commit(prepared))
    }

    /// Commits the writes of the command that was prepared last, unless the guest refused it.
    pub fn commit<T>(&mut self, prepared: Prepared<T>) -> Done<T> {
        if let Some(error) = self.state().interference.damage.take() {
            self.state().roll_back();
            return Done::Store(*error);
        }
        let result = match prepared {
            Ok(result) => result,
            Err((code, message)) => return Done::Refused { code, message },
        };
        let (state, begun) = (self.store.data_mut(), Instant::now());
        let committed = state.commit();
        state.txn.values.has_waited(begun.elapsed());
        committed.map_or_else(Done::Store, |commit| Done::Ok(result, commit))
    }

    /// Like [`handle`](Self::handle), but does not commit the command's writes.
    pub fn prepare(
        &mut self,
        command: &TypedCommand,
        budget: Duration,
        out: &mut Vec<u8>,
    ) -> Result<Prepared<()>, GuestError> {
        self.state().roll_back();
        self.prepare_next(command, budget, out)
    }

    /// Like [`prepare`](Self::prepare), but the command sees and extends the previous command's
    /// uncommitted writes.
    pub fn prepare_next(
        &mut self,
        command: &TypedCommand,
        budget: Duration,
        out: &mut Vec<u8>,
    ) -> Result<Prepared<()>, GuestError> {
        command.with_ref(|command| self.run(&command, budget, out))
    }

    /// Whether a workflow has exceeded its time limit since this was last asked. Its command has
    /// succeeded all the same, by marking the workflow as stuck.
    #[doc(hidden)]
    pub fn take_workflow_timeout(&mut self) -> bool {
        (self.workflows.as_mut()).is_some_and(|one| std::mem::take(&mut one.has_timed_out))
    }

    /// Like [`prepare_next`](Self::prepare_next), but borrows the command.
    #[doc(hidden)]
    pub fn run(
        &mut self,
        command: &CommandRef<'_>,
        budget: Duration,
        out: &mut Vec<u8>,
    ) -> Result<Prepared<()>, GuestError> {
        let is_confined = self.begin(command, budget);
        if let Err(refusal) = self.state().enter_database() {
            return Ok(Err(refusal));
        }
        if let Some(workflows) = &mut self.workflows
            && workflow::serves(self.store.data().guest().manifest(), command.name)
        {
            usage::note(Usage::VOLATILE);
            return workflows.serve((self.store.data_mut(), command), budget, out);
        }
        if self.has_queues && self.store.data().guest().is_queue_command(command.name) {
            usage::note(Usage::VOLATILE);
            return Ok(crate::queue::serve(self.state(), command, out));
        }
        self.state().txn.confinement.set_active(is_confined);
        let result = match self.lists_tables && command.name == direct::COMMAND {
            true => self.read_table(command, budget, out),
            false => match self.translate(command) {
                None => self.run_in_guest(command, budget, out),
                Some(args) => command.with_args(&args, |one| self.run_in_guest(one, budget, out)),
            },
        };
        self.state().txn.confinement.set_active(false);
        result
    }

    /// A command's arguments with the guest's names for renamed fields, if they have others.
    #[inline]
    fn translate(&self, command: &CommandRef<'_>) -> Option<Vec<Vec<u8>>> {
        (self.store.data().guest().renames()?).arguments(command.name, command.args)
    }

    /// Runs `TABLE.READ`, without the guest if that is possible.
    #[inline(never)]
    fn read_table(
        &mut self,
        command: &CommandRef<'_>,
        budget: Duration,
        out: &mut Vec<u8>,
    ) -> Result<Prepared<()>, GuestError> {
        if let [index, table, request] = command.args
            && *table == index_entity::TABLE.as_bytes()
        {
            return self.state().read_index((index, request), out);
        }
        if let Some(prepared) = self.state().read_table(command.args, out) {
            return Ok(prepared);
        }
        let result = self.run_in_guest(command, budget, out);
        self.state().learn_table(command.args);
        result
    }

    /// Calls the guest in a shared instance if there is one, and else in this one.
    #[inline]
    fn run_in_guest(
        &mut self,
        command: &CommandRef<'_>,
        budget: Duration,
        out: &mut Vec<u8>,
    ) -> Result<Prepared<()>, GuestError> {
        let Some((pool, mut shared)) = self.pool.as_ref().and_then(|one| Some((one, one.lend()?)))
        else {
            return self.call_handler(command, budget, out);
        };
        self.store.data_mut().trade(shared.instance.state());
        let result = shared.instance.call_handler(command, budget, out);
        self.store.data_mut().trade(shared.instance.state());
        if result.is_ok() {
            self.borrowed_bytes = shared.instance.memory_bytes();
            pool.take_back(shared);
        }
        result
    }

    #[inline]
    fn call_handler(
        &mut self,
        command: &CommandRef<'_>,
        budget: Duration,
        out: &mut Vec<u8>,
    ) -> Result<Prepared<()>, GuestError> {
        if let Some(exports) = &self.guest.text
            && let Some(fields) = text::command(command)
        {
            let reply = call(&mut self.store, budget, 1, |store| {
                exports.vnode_host_text().call_handle(store, &fields)
            })?;
            return write_text_reply(&reply, self.store.data(), out);
        }
        let command = Lowered::new(command, self.store.data(), &self.node);
        let (answer,) = call(&mut self.store, budget, 1, |store| {
            self.handlers.command.call(store, (command,))
        })?;
        let nodes = match answer {
            Ok(nodes) => nodes,
            Err(error) => return refused(self.store.data(), &error),
        };
        reply::encode(&nodes, Some(1), self.store.data().reply_bytes_max(), out)?;
        Ok(Ok(()))
    }

    /// Like [`coverage`](Self::coverage), but does not commit.
    pub fn prepare_page(
        &mut self,
        command: &TypedCommand,
        cursor: Option<&[u8]>,
        budget: Duration,
    ) -> Result<Prepared<CoveragePage>, GuestError> {
        command.with_ref(|command| self.run_page(&command, cursor, budget))
    }

    /// Like [`prepare_page`](Self::prepare_page), but takes a borrowed command.
    #[doc(hidden)]
    pub fn run_page(
        &mut self,
        command: &CommandRef<'_>,
        cursor: Option<&[u8]>,
        budget: Duration,
    ) -> Result<Prepared<CoveragePage>, GuestError> {
        self.state().roll_back();
        self.begin(command, budget);
        if let Err(refusal) = self.state().enter_database() {
            return Ok(Err(refusal));
        }
        if workflow::serves(self.store.data().guest().manifest(), command.name) {
            return Workflows::list((self.store.data_mut(), command), cursor);
        }
        match self.translate(command) {
            None => self.call_page_handler(command, cursor, budget),
            Some(args) => {
                command.with_args(&args, |one| self.call_page_handler(one, cursor, budget))
            }
        }
    }

    fn call_page_handler(
        &mut self,
        command: &CommandRef<'_>,
        cursor: Option<&[u8]>,
        budget: Duration,
    ) -> Result<Prepared<CoveragePage>, GuestError> {
        self.store.data_mut().random.begin_page(cursor);
        let command = Lowered::new(command, self.store.data(), &self.node);
        let (answer,) = call(&mut self.store, budget, 1, |store| {
            self.handlers.page.call(store, (command, cursor))
        })?;
        let state = self.store.data_mut();
        let page = match answer {
            Ok(page) => page,
            Err(error) => return refused(state, &error),
        };
        let mut items = Vec::new();
        let count = reply::encode(
            &page.items,
            None,
            // A coverage page may be larger than a single reply: it holds the keys and values of a
            // whole scan page, plus encoding overhead.
            state.limits().reply_bytes_max.saturating_mul(4),
            &mut items,
        )?;
        if count == 0 && page.next.is_some() && page.next.as_deref() == cursor {
            let why = "an empty page of a coverage command must advance the cursor";
            return Err(GuestError::Contract(why.into()));
        }
        Ok(Ok(CoveragePage {
            items,
            count,
            next: page.next,
            version: state.guest().descriptor().version.clone(),
        }))
    }

    /// Runs `calls` on behalf of the user `caller`. The guest sees that user as the sender of the
    /// commands.
    pub fn with_caller<T>(
        &mut self,
        caller: Option<&Arc<str>>,
        calls: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let state = self.state();
        (state.databases.selected, state.caller) = match caller.and_then(|one| split_database(one))
        {
            Some((database, user)) => (database, user.map(Arc::from)),
            None => (0, caller.cloned()),
        };
        let result = calls(self);
        let state = self.state();
        (
            state.databases.selected,
            state.databases.current,
            state.caller,
        ) = (0, 0, None);
        result
    }

    /// Prepares the state for a command, and returns whether to confine the command to its tags.
    fn begin(&mut self, command: &CommandRef<'_>, budget: Duration) -> bool {
        let state = self.store.data_mut();
        state.allow(budget);
        // Seeds `wasi:random` with the request id. The command then gets the same random bytes as
        // if it ran first in a batch.
        state.begin_next(Scope {
            seed: command.request_id,
            ..command.scope
        });
        let effects = self.uses_effects.then_some(&mut state.deferrals);
        state.txn.record_tags(command, effects)
    }
}

/// Calls the guest within the time `budget`, and captures its output. `commands` is the number of
/// commands in the call.
fn call<R>(
    store: &mut Store<VnodeState>,
    budget: Duration,
    commands: usize,
    call: impl FnOnce(&mut Store<VnodeState>) -> wasmtime::Result<R>,
) -> Result<R, GuestError> {
    budget::check_at_next_tick(store);
    store.data_mut().txn.values.renew_budget(budget);
    store.data_mut().output.begin(commands);
    let answer = call(store);
    let output = &mut store.data_mut().output;
    let answer = answer.map_err(|error| GuestError::from_wasmtime(&error, output.take_stderr()));
    output.end();
    answer
}

/// Converts an error that the guest returned. The error is sent to a client, so it is sanitized to
/// a valid one-line error.
fn refused<T>(state: &VnodeState, error: &contract::Error) -> Result<Prepared<T>, GuestError> {
    Ok(Err(state.secrets().refusal(&error.code, &error.message)))
}

/// Validates a reply of the interface `text`, and appends it to `out` unless it is an error.
fn write_text_reply(
    reply: &str,
    state: &VnodeState,
    out: &mut Vec<u8>,
) -> Result<Prepared<()>, GuestError> {
    if let Some(error) = reply.strip_prefix('-') {
        let (code, message) = error.split_once(' ').unwrap_or((error, ""));
        return Ok(Err(state.secrets().refusal(code, message)));
    }
    let (start, bytes_max) = (out.len(), state.reply_bytes_max());
    text::reply(reply, out)?;
    let resp = out.get(start..).unwrap_or_default();
    if resp.len() > bytes_max {
        let why = format!("the reply is larger than {bytes_max} bytes (reply_bytes_max)");
        return Err(GuestError::TooBig(why));
    }
    let limits = ReplyLimits {
        bytes_max,
        ..ReplyLimits::default()
    };
    // Reject a RESP3 error here. Passed on as a reply, it would not discard the command's writes.
    match wire::check(resp, &limits) {
        Ok(()) if !resp.starts_with(b"-") => Ok(Ok(())),
        Ok(()) => Err(GuestError::Contract("a reply must not be an error".into())),
        Err(error) => Err(GuestError::Contract(error.to_string())),
    }
}
