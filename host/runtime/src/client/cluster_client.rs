//! Special handling of Redis Cluster clients, on a ring with hash slots.
//!
//! A connection is *slot-aware* once it has sent a command that only cluster clients send. Its
//! commands are then redirected to the node that serves their key, and its coverage reads see only
//! this node's slots. All other connections are served as if this node had every key.

use std::time::Duration;

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_ring::{HashId, PartitionId, slot};

use crate::client::Task;
use crate::registry::command_table::CommandTable;
use crate::router::slots;

/// How long after a routing change nodes may still disagree about which node serves a slot. No
/// client is redirected during this time, since redirects could loop.
const ROUTES_AGREE_WITHIN: Duration = Duration::from_secs(1);

impl Task {
    /// Whether the client expects this node to serve only its own slots.
    #[inline]
    pub(super) fn is_slot_aware(&self) -> bool {
        self.connection.state.borrow().session.is_slot_aware
            && self.executor.borrow().routes().view().ring().hash() == HashId::Slots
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
        let view = executor.routes().view();
        let service = slots::routed_service(&self.runtime, view)?;
        let runner = slots::runner_of(view, service, range)?;
        let is_elsewhere = Some(runner) != view.my_position()
            && usize::from(service.index) == target.service
            && executor.is_reachable(runner.into())
            && executor.routes().changed_at().elapsed() >= ROUTES_AGREE_WITHIN
            && view.nodes().iter().all(|node| view.is_up(node));
        let node = view
            .nodes()
            .get(usize::from(runner))
            .filter(|_| is_elsewhere)?;
        let slot = slot(table.keys(target, table.spec(target)?, words).next()?);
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
