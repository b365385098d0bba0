//! The control plane of a vnode host: the cluster map of members and partitions on which all nodes
//! agree, and failure detection.
//! This crate is internal to the host. Its API may change in any release, except for the items that
//! releases up to 0.1.3 have documented.
//!
//! It knows nothing of guests, commands or rows, and reaches its node's vnodes only through the
//! trait [`Vnodes`]. The simulator therefore runs this crate unchanged, on a simulated network and
//! clock (feature `sim`).
//!
//! - [`cluster`] is this node's handle to its cluster. Start here.
//! - [`raft`] orders the events of the cluster map and stores them on disk.
//! - [`stream`] is a connection between nodes, plain or TLS; [`tls`] holds the certificates.
//! - [`wire`], [`hello`], [`link`], `reconnect` and [`peers`] carry RPCs between nodes; `rpc`
//!   defines the messages.
//! - [`liveness`] detects which nodes are up; [`damping`] suppresses flapping.
//! - `dead` marks members that have been down for so long that other nodes replace them.
//! - [`driver`] reacts to the map: it publishes views, changes voters, hands off partitions and
//!   leaves the cluster.
//! - [`join`] joins another cluster; `returning` catches up after an absence; `handover` commits
//!   ownership changes.
//! - [`recovery`] restarts the cluster from one node after a majority of voters is permanently
//!   lost.
//! - `standing` persists the node's membership state; [`events`] is the event feed for operators.
//! - [`features`] tracks which formats every member understands, for rolling upgrades.
//! - [`mod@failpoint`] lets tests crash the node or inject a failure at named points.
//! - [`task`] stops the node when a task that it needs panics; `worker` runs all other tasks.
//! - `damage` detects and repairs damaged files; `watermark` shows that a log was cut short.
//! - [`directory`] creates directories durably.
//! - [`net`] selects the real or the simulated network.
//!
//! Only Raft changes the map. All other code proposes events and reads snapshots
//! (`vnode_ring::View`).
#![forbid(unsafe_code)]

pub mod cluster;
#[doc(hidden)]
pub mod damage;
pub mod damping;
#[doc(hidden)]
pub mod dead;
pub mod directory;
pub mod driver;
pub mod events;
pub mod failpoint;
pub mod features;
mod handover;
pub mod hello;
pub mod join;
pub mod link;
pub mod liveness;
pub mod net;
pub mod peers;
pub mod raft;
mod reconnect;
pub mod recovery;
mod returning;
mod rpc;
#[doc(hidden)]
pub mod simulation;
mod standing;
pub mod stream;
mod succession;
pub mod task;
pub mod tls;
#[doc(hidden)]
pub mod watermark;
pub mod wire;
#[doc(hidden)]
pub mod worker;

#[allow(deprecated, reason = "the released name")]
pub use cluster::Greeter;
pub use cluster::{Cluster, ClusterError, DataLinkDialer, Founding, ProposeError, Vnodes};
pub use failpoint::{failpoint, fails};
pub use features::FeatureLevel;
