//! The control plane of a vnode host: one map of members and partitions on which all nodes agree, and who of them is up.
//!
//! It knows nothing of guests, commands or rows: what it asks of the vnodes of its node is the trait [`Vnodes`]. So the simulator
//! runs this crate as it is, over a network and a clock of its own (feature `sim`).
//!
//! - [`cluster`] is the node in its cluster: the place to start.
//! - [`raft`] agrees on the order of the events of the cluster map, and keeps them on disk.
//! - [`stream`] is a connection between nodes, plain or with TLS; [`tls`] is whom a node trusts for that.
//! - [`wire`], [`hello`], [`link`], `keeper`, [`peers`] carry requests between nodes; `ask` is what they say.
//! - [`liveness`] tells who is up as seen here; [`damping`] keeps its answer calm.
//! - `dead` marks the members that have been down for so long that others take their places.
//! - [`driver`] does what follows from the map: views, voters, handing partitions over, going.
//! - [`join`] makes this node a member of another cluster; `returning` is what a member asks that was away; `handover` moves partitions.
//! - [`recovery`] goes on with one node when the majority of the voters is lost for good.
//! - `standing` is what the node is to its cluster, on disk; [`events`] is the feed for those who watch.
//! - [`features`] tracks which formats every member understands, for rolling upgrades.
//! - [`mod@failpoint`] ends the node where a test wants it to, or has something fail there.
//! - [`task`] stops the node when a task that it needs panics.
//! - [`directory`] creates directories durably.
//! - [`net`] is the network: the machine's or the simulator's.
//!
//! Only the consensus changes the map. Everybody else proposes, and reads snapshots (`vnode_ring::View`).
#![forbid(unsafe_code)]

mod ask;
pub mod cluster;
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
mod keeper;
pub mod link;
pub mod liveness;
pub mod net;
pub mod peers;
pub mod raft;
pub mod recovery;
mod returning;
#[doc(hidden)]
pub mod simulation;
mod standing;
pub mod stream;
pub mod task;
pub mod tls;
pub mod wire;

pub use cluster::{Cluster, ClusterError, Founding, Greeter, ProposeError, Vnodes};
pub use failpoint::{failpoint, fails};
pub use features::FeatureLevel;
