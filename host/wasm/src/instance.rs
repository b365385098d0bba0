//! One instance of a guest: the calls of the contract, each under its deadline.
//!
//! After any trap or deadline the instance is useless; the caller takes the state back out and starts another one
//! around it, which costs microseconds.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode_store::{Commit, StoreError};
use wasmtime::Store;

use super::bindings::exports::vnode::host::vnode as exported;
use super::bindings::vnode::host::types as contract;
use super::engine::ticks;
use super::state::{Scope, VnodeState};
use super::{GuestBacktrace, GuestError, bindings, optional_exports, reply};

/// One command for the typed interface.
#[derive(Clone, Debug)]
pub struct TypedCommand {
    /// As the descriptor spells it.
    pub name: String,
    /// Arguments after the name.
    pub args: Vec<Vec<u8>>,
    /// Name of this command in the cluster.
    pub request_id: u64,
    /// Whether this vnode stands in for another.
    pub fallback: bool,
    /// What it may touch, its time and its chance.
    pub scope: Scope,
}

/// How a command ended that did not trap.
#[derive(Debug)]
pub enum Done<T> {
    /// It is committed.
    Ok(T, Option<Commit>),
    /// The guest refused it; nothing is kept.
    Refused {
        /// First word of the client's error.
        code: String,
        /// The rest.
        message: String,
    },
    /// Its writes could not be stored; nothing is kept.
    Store(StoreError),
}

/// The result of a command whose writes are not committed yet, or the code and message with which
/// the guest refused it.
pub type Prepared<T> = Result<T, (String, String)>;

/// One page of a coverage command.
#[derive(Debug)]
pub struct CoveragePage {
    /// RESP3 values back to back.
    pub items: Vec<u8>,
    /// How many.
    pub count: usize,
    /// Where to go on.
    pub next: Option<Vec<u8>>,
    /// The version of the guest that made it.
    pub version: String,
}

/// What a guest that listens is told besides its commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hook {
    /// Its rows are about to be sent to that node. It may refuse for now.
    HandoffStarting(String),
    /// That node owns the partition now.
    HandoffFinished(String),
    /// It stays the owner; nothing goes to that node.
    HandoffCancelled(String),
    /// Its rows were removed here.
    Deleted,
}

/// A running guest around its vnode's state.
pub struct Instance {
    store: Store<VnodeState>,
    guest: Bound,
}

/// The exports of one instance.
pub(super) struct Bound {
    pub(super) vnode: bindings::GuestEffects,
    pub(super) batch: Option<optional_exports::BatchExport>,
    /// The batch interface may be given the commands of any vnode.
    pub(super) serves_any: bool,
    pub(super) lifecycle: Option<optional_exports::LifecycleExport>,
}

impl Instance {
    /// Instantiates the guest and runs its `init`, which has the time of a command. The state comes back when that fails.
    pub fn start(state: VnodeState) -> Result<Instance, Box<(VnodeState, GuestError)>> {
        let budget = state.limits().command_budget;
        Instance::start_within(state, budget)
    }

    /// The same within another time.
    pub fn start_within(
        mut state: VnodeState,
        budget: Duration,
    ) -> Result<Instance, Box<(VnodeState, GuestError)>> {
        let guest = state.guest().clone();
        // What a command that trapped has left behind is none of the new instance's business.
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
        store.data_mut().said.begin(1);
        store.set_epoch_deadline(ticks(budget));
        let mut start = || -> wasmtime::Result<Result<Bound, String>> {
            let instance = guest.pre().instantiate(&mut store)?;
            let bound = guest.bind(&mut store, &instance)?;
            let vnode = bound.vnode.vnode_host_vnode();
            let answer = vnode.call_init(&mut store, &identity)?;
            Ok(answer.map(|()| bound))
        };
        let started = start();
        let said = &mut store.data_mut().said;
        let started =
            started.map_err(|error| GuestError::from_wasmtime(&error, said.take_stderr()));
        said.end();
        match started {
            Ok(Ok(guest)) => Ok(Instance { store, guest }),
            Ok(Err(refused)) => {
                let error = GuestError::Trap {
                    why: format!("init refused: {}", super::one_line(&refused)),
                    frames: GuestBacktrace::default(),
                };
                Err(Box::new((store.into_data(), error)))
            }
            Err(error) => Err(Box::new((store.into_data(), error))),
        }
    }

    /// The rows and limits around the guest.
    #[inline]
    pub fn state(&mut self) -> &mut VnodeState {
        self.store.data_mut()
    }

    /// The rows alone.
    #[inline]
    pub fn rows(&self) -> &dyn vnode_store::Store {
        self.store.data().replica().store()
    }

    /// Ends the instance and keeps its state.
    pub fn into_state(self) -> VnodeState {
        let mut state = self.store.into_data();
        state.rest();
        state
    }

    /// Linear memory of the guest, bytes.
    pub fn memory_bytes(&self) -> usize {
        self.store.data().memory.memory_bytes()
    }

    /// Whether the guest has the batch interface.
    pub fn has_batch(&self) -> bool {
        self.guest.batch.is_some()
    }

    /// Whether an instance of this guest can run what came for the batch interface of another one.
    pub fn serves_any(&self) -> bool {
        self.guest.serves_any
    }

    /// Tells a guest that listens that this instance ends in good order. A guest that fails at it ends all the same.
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
            tracing::warn!(%error, "guest failed in terminate");
        }
    }

    /// Tells a guest that listens what happens to its vnode. The inner error is its refusal, which only [`Hook::HandoffStarting`]
    /// can meet with.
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
        let heard = call(&mut self.store, budget, 1, |store| match hook {
            Hook::HandoffStarting(node) => exports.call_handoff_starting(store, node),
            Hook::HandoffFinished(node) => exports.call_handoff_finished(store, node).map(Ok),
            Hook::HandoffCancelled(node) => exports.call_handoff_cancelled(store, node).map(Ok),
            Hook::Deleted => exports.call_deleted(store).map(Ok),
        });
        heard.map(|answer| answer.map_err(|why| super::one_line(&why)))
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

    /// Runs one command within `budget` and commits what it wrote. The reply is one RESP3 value, appended to `out`.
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

    /// Runs one page of a coverage command and commits what it wrote.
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
        let result = match prepared {
            Ok(result) => result,
            Err((code, message)) => return Done::Refused { code, message },
        };
        let (state, begun) = (self.store.data_mut(), Instant::now());
        let committed = state.commit();
        state.has_waited(begun.elapsed());
        committed.map_or_else(Done::Store, |commit| Done::Ok(result, commit))
    }

    /// [`handle`](Self::handle) without the commit.
    pub fn prepare(
        &mut self,
        command: &TypedCommand,
        budget: Duration,
        out: &mut Vec<u8>,
    ) -> Result<Prepared<()>, GuestError> {
        self.state().roll_back();
        self.prepare_next(command, budget, out)
    }

    /// The same for a command that sees the uncommitted writes of the last one, and adds to them.
    pub fn prepare_next(
        &mut self,
        command: &TypedCommand,
        budget: Duration,
        out: &mut Vec<u8>,
    ) -> Result<Prepared<()>, GuestError> {
        let request = self.begin(command, budget);
        let exports = self.guest.vnode.vnode_host_vnode();
        let answer = call(&mut self.store, budget, 1, |store| {
            exports.call_handle(store, &request)
        })?;
        let nodes = match answer {
            Ok(nodes) => nodes,
            Err(error) => return refused(error),
        };
        reply::encode(&nodes, Some(1), self.store.data().reply_bytes_max(), out)?;
        Ok(Ok(()))
    }

    /// [`coverage`](Self::coverage) without the commit.
    pub fn prepare_page(
        &mut self,
        command: &TypedCommand,
        cursor: Option<&[u8]>,
        budget: Duration,
    ) -> Result<Prepared<CoveragePage>, GuestError> {
        self.state().roll_back();
        let request = self.begin(command, budget);
        self.store.data_mut().random.begin_page(cursor);
        let exports = self.guest.vnode.vnode_host_vnode();
        let answer = call(&mut self.store, budget, 1, |store| {
            exports.call_handle_coverage(store, &request, cursor)
        })?;
        let state = self.store.data_mut();
        let page = match answer {
            Ok(page) => page,
            Err(error) => return refused(error),
        };
        let mut items = Vec::new();
        let count = reply::encode(
            &page.items,
            None,
            // A page carries keys and values up to the bound of one scan, and what encoding adds to them.
            state.limits().reply_bytes_max.saturating_mul(4),
            &mut items,
        )?;
        if count == 0 && page.next.is_some() && page.next.as_deref() == cursor {
            let why = "a page without items goes on where it began";
            return Err(GuestError::Contract(why.into()));
        }
        Ok(Ok(CoveragePage {
            items,
            count,
            next: page.next,
            version: state.guest().descriptor().version.clone(),
        }))
    }

    /// Makes calls in which the guest sees `caller` as the sender of its commands.
    pub fn with_caller<T>(
        &mut self,
        caller: Option<&Arc<str>>,
        calls: impl FnOnce(&mut Self) -> T,
    ) -> T {
        self.state().caller = caller.cloned();
        let result = calls(self);
        self.state().caller = None;
        result
    }

    fn begin(&mut self, command: &TypedCommand, budget: Duration) -> contract::Command {
        let state = self.store.data_mut();
        state.allow(budget);
        // The same stream as in a batch that begins with this command.
        state.begin_next(Scope {
            seed: command.request_id,
            ..command.scope
        });
        if state.guest().uses_effects() {
            state.allow_effects(command);
        }
        contract::Command {
            name: command.name.clone(),
            args: command.args.clone(),
            context: contract::Context {
                now_ms: command.scope.now_ms,
                seed: command.scope.seed,
                request_id: command.request_id,
                partition: u32::from(state.partition().number()),
                node: state.node().to_owned(),
                replica: if command.fallback {
                    contract::ReplicaKind::Fallback
                } else {
                    contract::ReplicaKind::Primary
                },
            },
        }
    }
}

/// Calls the guest, which has `budget` to run so many commands.
fn call<R>(
    store: &mut Store<VnodeState>,
    budget: Duration,
    commands: usize,
    call: impl FnOnce(&mut Store<VnodeState>) -> wasmtime::Result<R>,
) -> Result<R, GuestError> {
    store.set_epoch_deadline(ticks(budget));
    store.data_mut().said.begin(commands);
    let answer = call(store);
    let said = &mut store.data_mut().said;
    let answer = answer.map_err(|error| GuestError::from_wasmtime(&error, said.take_stderr()));
    said.end();
    answer
}

/// The guest's own refusal. Its words reach a client, so they are made to fit one line and a known shape.
fn refused<T>(error: contract::Error) -> Result<Prepared<T>, GuestError> {
    Ok(Err(super::sanitize_refusal(&error.code, &error.message)))
}
