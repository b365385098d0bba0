//! Special handling of Redis Cluster clients, on a ring with hash slots.
//!
//! A connection is *slot-aware* once it has sent a command that only cluster clients send. Its
//! commands are then redirected to the node that serves their key, and its coverage reads see only
//! this node's slots. All other connections are served as if this node had every key.

use std::time::Duration;

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_protocol::resp::session::Session;
use vnode_ring::{HashId, PartitionId, slot};

use crate::Runtime;
use crate::client::{Task, slots};
use crate::registry::command_table::CommandTable;
use crate::router::route;

/// How long after a routing change nodes may still disagree about which node serves a slot. No
/// client is redirected during this time, since redirects could loop.
const ROUTES_AGREE_WITHIN: Duration = Duration::from_secs(1);

/// The client libraries that resend a whole pipeline, to all nodes, after one `CLUSTERDOWN` error.
/// They fetch the slot map on a separate connection, so they can only be recognised by library
/// name.
const RESEND_PIPELINES: [&str; 2] = ["redis-py", "valkey-py"];

fn has_slots(runtime: &Runtime) -> bool {
    runtime.view().ring().hash() == HashId::Slots
}

/// Rewrites `CLUSTERDOWN` as `TRYAGAIN` for a cluster client. Such a client takes `CLUSTERDOWN` to
/// mean that no node has run anything, whereas here only one range is unavailable.
#[inline]
pub(super) fn reword(runtime: &Runtime, session: &Session, reply: &[u8]) -> Option<Vec<u8>> {
    let reason = reply.strip_prefix(b"-CLUSTERDOWN ")?;
    let is_used = |library: &&str| session.client.lib_name.starts_with(library);
    let is_cluster_client = session.is_slot_aware || RESEND_PIPELINES.iter().any(is_used);
    (is_cluster_client && has_slots(runtime)).then(|| [b"-TRYAGAIN ", reason].concat())
}

impl Task {
    /// Whether the client expects this node to serve only its own slots.
    #[inline]
    pub(super) fn is_slot_aware(&self) -> bool {
        self.connection.state.borrow().session.is_slot_aware
            && self.executor.borrow().view.ring().hash() == HashId::Slots
    }

    /// Returns the `MOVED` error for a command whose slot is on another node. Returns `None` while
    /// the routing is changing or a member is down. The command is then forwarded, which is always
    /// correct.
    pub(super) fn redirection(
        &self,
        (table, target): (&CommandTable, GuestCommand),
        words: &CommandArgs,
        range: PartitionId,
    ) -> Option<Failure> {
        let executor = self.executor.borrow();
        let view = &executor.view;
        let service = slots::routed_service(&self.runtime, view)?;
        let runner = slots::runner_of(view, service, range)?;
        let is_elsewhere = Some(runner) != view.my_position()
            && usize::from(service.index) == target.service
            && !executor.outbound.is_broken(runner.into())
            && !executor.outbound.is_stopping(runner.into())
            && executor.routes.changed_at.elapsed() >= ROUTES_AGREE_WITHIN
            && view.nodes().iter().all(|node| view.is_up(node));
        let node = view
            .nodes()
            .get(usize::from(runner))
            .filter(|_| is_elsewhere)?;
        let slot = slot(route::keys(table, target, table.spec(target)?, words).next()?);
        // Redirect only if the command's range is determined by the slot of its first key. Any
        // other command may run on any node.
        (slots::range_of(view, slot) == range || service.placement.hash == HashId::Single)
            .then_some(())?;
        let (host, port) = slots::client_address(&view.map().members().get(node)?.card.addresses);
        Some(Failure::Refused {
            code: "MOVED".into(),
            message: format!("{slot} {host}:{port}"),
        })
    }
}
