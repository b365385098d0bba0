//! A vnode: one partition of one service, with one guest instance that runs its commands serially.
//! The runtime's scheduler chooses the thread.
//!
//! A command passes through these modules:
//!
//! 1. [`request`] is its envelope, and `op` the typed view of it.
//! 2. `admission` decides how it runs, and `vnode` hands it on.
//! 3. `batch` runs many commands in one guest [`call`]. `turn` runs many typed commands in one
//!    commit, and `typed` runs one alone: a [`transaction`], or one with an [`origin`] or a token.
//! 4. `commit` counts the commands of a commit, and `replication` holds their replies.
//!
//! The [`Vnode`] owns these parts:
//!
//! - `runner` has the guest's instance and the rows. [`guest_version`] is the version that it runs,
//!   and [`service`] is what the vnodes of a service share.
//! - `trial` runs a second version, for a rollout's [`guard`] or a shadow's [`comparison`].
//! - `replication` drives the copy of a [`strong`] range.
//! - [`cold`] keeps executors from waiting for the disk.
//! - `order` keeps a connection's commands in order while some have left the vnode.
//!
//! Some requests run no guest code: `rows` serves other replicas, in the formats of [`replica`] and
//! [`tag`], and `serial` serves [`tasks`], [`backup`]s, watches and token reservations.
//!
//! **Invariants.** A vnode is on one thread at a time, so its commands are serial. No write is
//! visible before its batch is applied. After a trap or a timeout the instance is dropped and its
//! state is kept. None of the commands in that call was applied, so each vnode retries its own.

mod admission;
pub mod args;
pub mod backup;
mod batch;
pub mod call;
pub mod caller;
pub mod cold;
mod commit;
pub mod comparison;
mod compat;
mod dry_run;
pub mod failure;
mod figures;
mod frames;
#[cfg(test)]
mod golden;
pub mod guard;
pub mod guest_version;
mod job;
#[cfg(test)]
mod layers;
mod op;
#[doc(hidden)]
pub mod order;
pub mod origin;
mod outcome;
pub mod replica;
mod replication;
pub mod request;
mod rows;
mod runner;
pub mod seeds;
mod serial;
pub mod service;
mod shared_instances;
mod stats;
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
pub use self::commit::refuse_late;
pub use self::figures::Figures;
pub use self::vnode::{Ran, Vnode};
