//! The pure core of a vnode host: key placement, partition ownership and the merging of replicas.
//! This crate is internal to the host. Its API may change in any release, except for the items that
//! releases up to 0.1.3 have documented.
//!
//! Everything here is deterministic. The crate reads no clock, draws no random number, does no I/O,
//! starts no thread and iterates in a fixed order, so every node computes the same result from the
//! same ring and simulations are reproducible. Callers pass in the time and the set of nodes that
//! are up.
//!
//! - [`index`]: key hashing, ring sizes, partition ids and their hash ranges; [`etf`] reproduces
//!   Erlang's placement.
//! - [`ring`]: node names, and the owner of every partition at one epoch.
//! - [`preflist`](mod@preflist): the vnodes that hold a key's replicas, with fallbacks for owners
//!   that are down.
//! - [`claim`](mod@claim): assigns partitions to nodes, and reports how safe the result is.
//! - [`member`] and [`map`]: membership, staged changes, plans and commits, as one state machine.
//! - [`rollout`]: the stages in which a service moves to another guest version, or rolls back.
//! - [`access`]: the users of a cluster and the permission check.
//! - [`view`]: one node's snapshot of the cluster, and command routing.
//! - [`quorum`]: decides when a quorum is met or has become unreachable.
//! - [`strong`]: the primary-follower protocol of strong services.
//! - [`split`]: doubles and halves a ring while every key stays on its nodes.
//! - [`tree`]: hash trees that find the differences between two replicas of a range.
//! - [`coverage`]: the vnodes that together hold every key once.
//! - [`backoff`]: the growing pause between the attempts of anything that is retried.
//! - [`object`]: causal objects, whose merge keeps concurrent writes, and their encoding.
//!
//! Start with [`Ring`], then [`preflist()`]; [`Object`] is independent of both.
#![forbid(unsafe_code)]

pub mod access;
#[doc(hidden)]
pub mod atomic;
pub mod backoff;
pub mod claim;
pub mod coverage;
pub mod etf;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
pub mod hash;
pub mod index;
pub mod map;
pub mod member;
pub mod object;
pub mod preflist;
mod private;
pub mod quorum;
#[doc(hidden)]
pub mod rate;
pub mod ring;
pub mod rollout;
pub mod service;
pub mod split;
pub mod strong;
pub mod tree;
pub mod view;

pub use claim::{ClaimError, Claimer, Cure, Safety, Spread, claim, safety};
pub use coverage::{
    CoverageError, CoveragePlan, CoverageVnode, coverage_plan, partial_coverage_plan,
};
pub use hash::{BITS_BELOW_SLOT, HashId, KeyHash, slot};
pub use index::{IndexError, PartitionId, RingSize};
#[doc(hidden)]
pub use map::MapChange;
pub use map::change::{Change, Staged};
pub use map::limits::TransferLimits;
pub use map::plan::{Move, NotPlanId, Plan, PlanId};
pub use map::resize::{Resize, ResizeError, ResizeEvent, ResizeStage};
pub use map::{ClusterId, ClusterMap, MapError, MapEvent, NotClusterId, Transfer};
pub use member::{Addresses, Card, GuestCard, Member, MemberStatus, WEIGHT};
pub use object::{
    Actor, CONTEXT_ACTORS_MAX, ClientContext, Content, Context, Dot, FIRST_SCHEMA, Hlc, Life,
    Merged, Object, ObjectError, ObjectRef, VERSIONS_MAX, Version, VersionRef, encode_successor,
    merge_encoded,
};
pub use preflist::{Replica, ReplicaKind, preflist, preflist_from, primaries};
#[doc(hidden)]
pub use private::{database_key, database_order_row, database_row, is_database_order};
pub use private::{is_private, private_hash, private_prefix};
pub use quorum::{Answer, Collector, Outcome, Quorum, QuorumError, Requirement, Shortage};
pub use ring::{NodeName, Ring, RingError};
#[allow(deprecated, reason = "the released name")]
pub use rollout::Terms;
pub use rollout::{
    Order, Release, Rollout, RolloutError, RolloutEvent, RolloutOptions, Stage, Versions,
};
pub use split::Split;
pub use tree::{LEAVES, Leaves, Tree, TreeError, TreeRow};
pub use view::{Holder, Place, REPLICAS_MAX, Role, View};
