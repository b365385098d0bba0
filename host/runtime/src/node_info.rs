//! Information about the node that built-in commands report. The server supplies it to the data
//! plane.

use std::pin::Pin;

use vnode_protocol::resp::facts::{Counters, Facts};
use vnode_protocol::resp::session::ClientInfo;
use vnode_protocol::resp::value::Value;

use crate::registry::command_table::CommandTable;

/// Identifies a node and its current process.
pub struct Identity<'a> {
    /// The node's name.
    pub node: &'a str,
    /// An id that changes each time the node starts.
    pub run_id: &'a str,
    /// The operating system's process id.
    pub process_id: u32,
    /// The port of the RESP listener.
    pub tcp_port: u16,
}

/// The result of [`NodeInfo::configure`].
#[doc(hidden)]
pub type Configuring<'a> = Pin<Box<dyn Future<Output = Result<(), String>> + 'a>>;

/// Provides information about the node. The server implements this trait.
pub trait NodeInfo: Send + Sync {
    /// Identifies this node and its current process.
    fn identity(&self) -> Identity<'_>;

    /// Allocates the id of a new client.
    fn next_client(&self) -> u64;

    /// Seconds since the node started.
    fn uptime_seconds(&self) -> u64;

    /// Names and values for `CONFIG GET`.
    fn settings(&self) -> Vec<(String, String)>;

    /// The counters that `INFO` reports.
    fn counters(&self, commands: &CommandTable) -> Counters;

    /// The reply to `VNODE.STATUS`.
    fn status(&self) -> Value;

    /// Sets keys of a service's configuration, and waits until every live node uses them.
    #[doc(hidden)]
    fn configure<'a>(
        &'a self,
        service: &'a str,
        changes: Vec<(String, String)>,
    ) -> Configuring<'a> {
        drop(changes);
        Box::pin(async move { Err(format!("this node cannot change {service}")) })
    }
}

impl dyn NodeInfo {
    /// Calls `run`, a built-in command, with the node's [`Facts`]. The expensive fields are
    /// computed only if the command uses them.
    pub fn with_facts<T>(
        &self,
        commands: &CommandTable,
        now_ms: u64,
        clients: &[ClientInfo],
        run: impl FnOnce(&Facts<'_>) -> T,
    ) -> T {
        let identity = self.identity();
        run(&Facts {
            node: identity.node,
            version: env!("CARGO_PKG_VERSION"),
            run_id: identity.run_id,
            process_id: identity.process_id,
            tcp_port: identity.tcp_port,
            now_us: now_ms.saturating_mul(1000),
            uptime_seconds: &|| self.uptime_seconds(),
            catalog: commands.catalog(),
            password: None,
            settings: &|| self.settings(),
            clients: &|| clients.to_vec(),
            counters: &|| self.counters(commands),
        })
    }
}
