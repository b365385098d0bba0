//! A vnode: one partition of one service, with one guest instance that runs its commands serially.
//! The runtime's scheduler chooses the thread.
//! This crate is internal to the host. Its API may change in any release, except for the items that
//! releases up to 0.1.3 have documented.
//!
//! A command passes through these modules:
//!
//! 1. [`request`] defines the request that carries the command, and `op` a typed view of the
//!    request.
//! 2. `admission` decides how the command runs, and `vnode` dispatches it.
//! 3. `batch` runs many commands in one guest [`call`]. `turn` runs many typed commands in one
//!    commit. `typed` runs a single command: a [`transaction`], or a command with an [`origin`] or
//!    an idempotency token. `contained` limits the commands that keep timing out.
//! 4. `commit` counts the commands of a commit, and `replication` holds their replies.
//!
//! The [`Vnode`] owns these parts:
//!
//! - `runner` holds the guest's instance and the rows. [`guest_version`] describes the version that
//!   it runs, and [`service`] holds the state that the vnodes of a service share.
//! - `trial` runs a second version, for a rollout's [`guard`] or a shadow's [`comparison`].
//! - `replication` drives the replication of a [`strong`] range.
//! - [`cold`] keeps executors from waiting for the disk.
//! - `order` keeps a connection's commands in order while some of them wait outside the vnode.
//!
//! Some requests run no guest code. `rows` serves other replicas, in the formats of [`replica`] and
//! [`tag`]. `serial` serves [`tasks`], [`backup`]s, watches and token reservations.
//!
//! **Invariants.** A vnode is on one thread at a time, so its commands are serial. No write is
//! visible before its batch is applied. After a trap or a timeout, the instance is dropped and the
//! vnode's state is kept. None of the commands in the failed call was applied, so each vnode that
//! shared the call retries its own commands.

mod admission;
pub mod args;
#[doc(hidden)]
pub mod atomic;
pub mod backup;
mod batch;
pub mod call;
pub mod caller;
pub mod cold;
mod commit;
pub mod comparison;
mod compat;
mod contained;
mod dry_run;
mod excerpt;
pub mod failure;
mod field_names;
mod figures;
mod files;
mod frames;
#[cfg(test)]
mod golden;
pub mod guard;
pub mod guest_version;
#[doc(hidden)]
pub mod history;
mod index_update;
mod job;
#[doc(hidden)]
pub mod memory_budget;
#[cfg(test)]
mod module_order;
mod op;
#[doc(hidden)]
pub mod order;
pub mod origin;
mod outcome;
mod participant;
#[doc(hidden)]
pub mod procedure;
#[doc(hidden)]
pub mod procedure_pool;
#[doc(hidden)]
pub mod replay;
pub mod replica;
mod replication;
pub mod request;
#[doc(hidden)]
pub mod retry;
mod rooms;
mod rows;
#[doc(hidden)]
pub mod runaways;
mod runner;
pub mod seeds;
mod serial;
pub mod service;
mod shared_instances;
#[doc(hidden)]
pub mod spans;
mod stats;
mod stored_reply;
#[doc(hidden)]
pub mod streaks;
pub mod strong;
pub mod tag;
pub mod tasks;
mod touched;
pub mod trace;
pub mod transaction;
mod trial;
mod turn;
mod typed;
mod vnode;

pub use vnode_wasm::random::seed;

pub use self::batch::Call;
pub use self::commit::{refuse_late, refuse_shed};
pub use self::figures::Figures;
#[doc(hidden)]
pub use self::op::Serial;
pub use self::vnode::{Ran, Vnode};
