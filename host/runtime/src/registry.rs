//! The services of a node and the commands that clients may call.

pub mod command_table;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use vnode::request::Consistency;
use vnode::service::{Ended, Service};
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_ring::ClusterMap;

use self::command_table::CommandTable;
use crate::Runtime;

/// Owns the services and their current [`CommandTable`].
pub struct ServiceRegistry {
    services: Vec<Arc<Service>>,
    command_table: RwLock<Arc<CommandTable>>,
    request_timeout: Duration,
}

impl ServiceRegistry {
    pub(crate) fn new(
        services: Vec<Arc<Service>>,
        map: &ClusterMap,
        request_timeout: Duration,
    ) -> ServiceRegistry {
        ServiceRegistry {
            command_table: RwLock::new(Arc::new(CommandTable::new(&services, map))),
            services,
            request_timeout,
        }
    }

    /// The services, ordered by their index.
    pub fn services(&self) -> &[Arc<Service>] {
        &self.services
    }

    /// Finds a service by name, ignoring case.
    pub fn service(&self, name: &str) -> Option<&Arc<Service>> {
        let mut services = self.services.iter();
        services.find(|service| service.name().eq_ignore_ascii_case(name))
    }

    /// The commands that clients may call now.
    pub fn command_table(&self) -> Arc<CommandTable> {
        Arc::clone(&self.command_table.read())
    }

    /// The quorums and timeout of a command, unless its client overrides them.
    pub fn consistency(&self, table: &CommandTable, target: GuestCommand) -> Consistency {
        let own = table.consistency(target);
        own.unwrap_or_else(|| Consistency::single(self.request_timeout))
    }

    /// Counts a reply that a client of this node gets.
    pub fn count_answer(&self, target: GuestCommand, ended: Ended) {
        if let Some(service) = self.services.get(target.service) {
            service.traffic.counters(target.command, None).count(ended);
        }
    }
}

/// Rebuilds the command table for the guest versions in `map`, and has the executors adopt it.
pub fn refresh_commands(runtime: &Runtime, map: &ClusterMap) {
    let registry = &runtime.registry;
    let table = Arc::new(CommandTable::new(&registry.services, map));
    *registry.command_table.write() = table;
    runtime.router.republish();
}
