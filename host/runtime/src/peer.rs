//! Communication with other nodes.
//!
//! Commands and rows are sent over data links, each of which belongs to one executor. `outbound`
//! and [`inbound`] implement the two ends, and `frame` defines the wire format. The executor has
//! the tasks that act on what a link receives. Everything else is an [`rpc`] on the control link.

mod admission;
#[doc(hidden)]
pub mod epochs;
pub(crate) mod frame;
pub mod health;
pub mod inbound;
pub mod net;
pub(crate) mod outbound;
#[doc(hidden)]
pub mod restarts;
pub mod rpc;

use vnode_ring::{NodeName, View};

/// The other members that are up.
#[doc(hidden)]
pub fn peers_up(view: &View) -> impl Iterator<Item = &NodeName> {
    view.nodes()
        .iter()
        .filter(|node| *node != view.me() && view.is_up(node))
}
