//! An executor's own copy of its routing state: the view, and the tables that belong to that view.
//!
//! The copy changes only when the executor adopts a view, so routing takes no lock.

use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::watch;
use tokio::time::Instant;
use vnode::request::Request;
use vnode_protocol::descriptor::CommandSpec;
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_ring::service::Mode;
use vnode_ring::strong::MemberId;
use vnode_ring::{Holder, PartitionId, View};

use crate::Runtime;
use crate::peer::frame::ServiceNames;
use crate::peer::outbound::OutboundLinks;
use crate::registry::command_table::CommandTable;
use crate::router::decision::{Situation, StrongRange};
use crate::strong::leaderless::Leaderless;
use crate::strong::primaries::Primaries;

/// The routing state of one executor.
pub(crate) struct Routes {
    runtime: Arc<Runtime>,
    executor: usize,
    views: watch::Receiver<Arc<View>>,
    view: Arc<View>,
    primaries: Primaries,
    /// A per-thread copy of the command table, so that threads do not share its reference count.
    command_table: Rc<CommandTable>,
    command_table_source: Arc<CommandTable>,
    service_names: Vec<ServiceNames>,
    version: u64,
    changed_at: Instant,
}

impl Routes {
    /// Creates the routes for an executor that has not adopted a view yet.
    pub(crate) fn new(runtime: &Arc<Runtime>, executor: usize) -> Routes {
        let mut views = runtime.router.views();
        views.mark_changed();
        let (view, command_table_source) = (runtime.view(), runtime.registry.command_table());
        Routes {
            runtime: Arc::clone(runtime),
            executor,
            views,
            primaries: primaries(runtime, &view),
            view,
            command_table: Rc::new(CommandTable::clone(&command_table_source)),
            command_table_source,
            service_names: service_names(runtime),
            version: 0,
            changed_at: Instant::now(),
        }
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    /// The index of the executor.
    pub(crate) fn executor(&self) -> usize {
        self.executor
    }

    pub(crate) fn view(&self) -> &Arc<View> {
        &self.view
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.view.map().epoch()
    }

    /// Returns a receiver that is notified of each view that this executor has not adopted yet.
    pub(crate) fn views(&self) -> watch::Receiver<Arc<View>> {
        self.views.clone()
    }

    /// Whether a newer view has been published.
    pub(crate) fn is_outdated(&self) -> bool {
        self.views.has_changed().unwrap_or(false)
    }

    /// Switches to the newest view. Returns the previous one.
    pub(crate) fn adopt_view(&mut self) -> Arc<View> {
        let newest = Arc::clone(&self.views.borrow_and_update());
        self.primaries = primaries(&self.runtime, &newest);
        self.note_change();
        std::mem::replace(&mut self.view, newest)
    }

    /// Switches to the newest command table. Returns whether the service names have changed.
    pub(crate) fn adopt_command_table(&mut self) -> bool {
        let newest = self.runtime.registry.command_table();
        let size = self.view.ring().size();
        if Arc::ptr_eq(&newest, &self.command_table_source)
            && self.command_table.ring_size() == size
        {
            return false;
        }
        self.command_table = Rc::new(CommandTable::clone(&newest).at_size(size));
        self.command_table_source = newest;
        let previous = std::mem::replace(&mut self.service_names, service_names(&self.runtime));
        previous != self.service_names
    }

    /// Records an event that may change which node a key's commands are routed to: a new view, a
    /// link that has reconnected, or a vnode that has stopped being a primary.
    pub(crate) fn note_change(&mut self) {
        self.version += 1;
        self.changed_at = Instant::now();
    }

    /// A counter that increases with each [change of the routes](Routes::note_change).
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn changed_at(&self) -> Instant {
        self.changed_at
    }

    /// The commands that clients may call.
    pub(crate) fn command_table(&self) -> Rc<CommandTable> {
        Rc::clone(&self.command_table)
    }

    /// Like [`Routes::command_table`], but borrows the table instead of incrementing its reference
    /// count.
    pub(crate) fn commands(&self) -> &CommandTable {
        &self.command_table
    }

    /// The specification of a request's command.
    pub(crate) fn spec_of(&self, request: &Request) -> Option<&CommandSpec> {
        self.command_table.spec(GuestCommand {
            service: request.service.into(),
            command: request.command.into(),
        })
    }

    /// This node's service and command names. Peers use them to translate this node's service and
    /// command indexes to their own.
    pub(crate) fn service_names(&self) -> &[ServiceNames] {
        &self.service_names
    }

    /// Whether the request's partition numbers belong to the view's ring.
    pub(crate) fn is_on_ring(&self, request: &Request) -> bool {
        let size = self.view.ring().size();
        size.contains(request.range) && size.contains(request.partition)
    }

    /// Whether a range is being handed off or resized. During that time, forwarding may reorder
    /// commands.
    pub(crate) fn is_moving(&self, range: PartitionId, n: u16) -> bool {
        let map = self.view.map();
        let moves = |holder: &Holder| map.transfers().contains_key(&holder.partition);
        map.resize().is_some()
            || !map.transfers().is_empty() && self.view.holders(range, n).iter().any(moves)
    }

    /// Whether a request must run on a primary, that is, whether it is a command of a non-causal
    /// service.
    #[inline]
    pub(crate) fn needs_primary(&self, request: &Request) -> bool {
        let service = self.runtime.service_at(request.service.into());
        service.is_some_and(|service| service.mode() != Mode::Causal) && request.work.runs()
    }

    /// Returns the node that is the primary for a strong request, as an index into the view. `None`
    /// if the primary is down.
    #[inline]
    pub(crate) fn primary_of(&self, request: &Request) -> Option<u16> {
        let name = || Some(self.runtime.service_at(request.service.into())?.name());
        self.primaries
            .of(&self.view, (request.service, request.range), name)
    }

    /// A member's position in the view; `None` if the member is down.
    pub(crate) fn position_of(&self, member: MemberId) -> Option<u16> {
        self.primaries.position_of(member)
    }

    /// Gathers what is needed to [route](super::decision::route) a request.
    #[inline]
    pub(crate) fn situation<'a>(
        &'a self,
        links: &'a OutboundLinks,
        waiting: &Leaderless,
        request: &Request,
    ) -> Situation<'a, impl Fn(u16) -> bool + use<'a>> {
        Situation {
            view: &self.view,
            executor: self.executor,
            strong: self.needs_primary(request).then(|| StrongRange {
                primary: self.primary_of(request),
                has_waiting: waiting.has_range_of(request),
            }),
            is_link_broken: move |node: u16| links.is_broken(node.into()),
        }
    }
}

fn primaries(runtime: &Runtime, view: &View) -> Primaries {
    Primaries::new(view, runtime.registry.all().map(|service| service.name()))
}

/// Lists this node's service names, each with its command names, in index order.
pub(crate) fn service_names(runtime: &Runtime) -> Vec<ServiceNames> {
    let names = runtime.registry.all().map(|service| {
        let commands = service.commands().into_iter();
        (
            service.storage_name().to_owned(),
            commands.map(|command| command.name).collect(),
        )
    });
    names.collect()
}
