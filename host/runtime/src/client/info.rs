//! Node-wide facts that built-in commands report and that the server supplies to the data plane.

use vnode_protocol::resp::facts::{Counters, Facts};
use vnode_protocol::resp::session::ClientInfo;
use vnode_protocol::resp::value::Value;

use crate::registry::command_table::CommandTable;

/// Identifies one run of a node.
pub struct Identity<'a> {
    /// The node's name.
    pub node: &'a str,
    /// An id that changes with each start.
    pub run_id: &'a str,
    /// The operating system's process id.
    pub process_id: u32,
    /// The port of the RESP listener.
    pub tcp_port: u16,
}

/// The source of node-wide facts, implemented by the server.
pub trait NodeInfo: Send + Sync {
    /// Identifies this run.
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
}

impl dyn NodeInfo {
    /// Runs a built-in command, which computes only the facts that it needs.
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
