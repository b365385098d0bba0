//! The node information that built-in commands read.
//!
//! Cheap values are plain fields. Expensive values are closures, which are called only by the
//! commands that need them. A command cannot change the node through these values. It can only
//! request a change by returning [`super::builtin::Next`].

use std::collections::BTreeMap;

use super::catalog::Catalog;
use super::session::ClientInfo;

/// Checks whether a user name and a password match.
pub type PasswordCheck<'a> = dyn Fn(&[u8], &[u8]) -> bool + 'a;

/// A snapshot of the node, cheap enough to build for each request.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    /// Name of the node.
    pub node: &'a str,
    /// Version of the host.
    pub version: &'a str,
    /// A random id that changes on every start of the process.
    pub run_id: &'a str,
    /// The operating system's process id.
    pub process_id: u32,
    /// Port of the RESP listener.
    pub tcp_port: u16,
    /// Wall clock, microseconds since 1970.
    pub now_us: u64,
    /// Seconds since the process started.
    pub uptime_seconds: &'a dyn Fn() -> u64,
    /// All commands.
    pub catalog: &'a Catalog,
    /// Verifies a user name and password; `None` if access control is off.
    pub password: Option<&'a PasswordCheck<'a>>,
    /// Settings for CONFIG GET, as names and values.
    pub settings: &'a dyn Fn() -> Vec<(String, String)>,
    /// All connections for CLIENT LIST and CLIENT KILL, in order of their ids.
    pub clients: &'a dyn Fn() -> Vec<ClientInfo>,
    /// Counters for INFO.
    pub counters: &'a dyn Fn() -> Counters,
}

impl Facts<'_> {
    /// Wall clock, milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        self.now_us / 1000
    }
}

/// The counters that INFO shows.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    /// Number of open RESP connections.
    pub clients: usize,
    /// Maximum number of RESP connections.
    pub clients_max: usize,
    /// Resident memory of the process.
    pub memory_bytes: u64,
    /// Peak resident memory of the process.
    pub memory_peak_bytes: u64,
    /// Number of RESP connections accepted since the node started.
    pub connections_total: u64,
    /// Number of RESP connections refused because of `clients_max`.
    pub connections_rejected_total: u64,
    /// Number of RESP commands received since the node started.
    pub commands_total: u64,
    /// Number of commands in the last second.
    pub commands_per_second: u64,
    /// Bytes received from RESP clients.
    pub input_bytes_total: u64,
    /// Bytes sent to RESP clients.
    pub output_bytes_total: u64,
    /// Number of error replies sent.
    pub errors_total: u64,
    /// The counters of each command.
    pub commands: Vec<CommandCounters>,
    /// The cluster as this node sees it.
    pub cluster: ClusterCounters,
    /// The counters of each service.
    pub guests: Vec<GuestCounters>,
}

/// One command's counters.
#[derive(Clone, Debug, Default)]
pub struct CommandCounters {
    /// The command's name in lower case.
    pub name: String,
    /// Number of calls.
    pub calls: u64,
    /// Total time of the calls, in microseconds.
    pub usec: u64,
    /// Number of calls refused before they ran.
    pub rejected: u64,
    /// Number of calls answered with an error.
    pub failed: u64,
}

/// The cluster as this node sees it.
#[derive(Clone, Debug, Default)]
pub struct ClusterCounters {
    /// Whether this node knows of a claimant (the Raft leader). Electing one needs a majority of
    /// the voters.
    pub ring_ready: bool,
    /// Number of partitions in the ring.
    pub ring_size: u32,
    /// Epoch of the ring.
    pub epoch: u64,
    /// Number of members with the status `valid`.
    pub members_valid: usize,
    /// Number of members that are reachable.
    pub members_up: usize,
    /// Number of partitions that this node owns.
    pub partitions_primary: usize,
    /// Number of partitions for which this node is a fallback.
    pub partitions_fallback: usize,
    /// Number of transfers to or from this node.
    pub transfers_running: u64,
}

/// One service's counters.
#[derive(Clone, Debug, Default)]
pub struct GuestCounters {
    /// Name of the service.
    pub name: String,
    /// Version of the guest.
    pub version: String,
    /// Digest of the component, hexadecimal.
    pub digest: String,
    /// Number of vnodes that this node owns.
    pub vnodes: usize,
    /// Number of guest traps since the node started.
    pub traps_total: u64,
    /// Number of guest restarts on this node's vnodes.
    pub restarts_total: u64,
    /// Number of keys on this node, if known.
    pub keys: Option<u64>,
}

/// Data for INFO that is gathered before the command runs, because some of it must be collected
/// asynchronously.
#[derive(Clone, Debug, Default)]
pub struct Details {
    /// Number of blocking commands that are waiting for a write to their tag.
    pub blocked_clients: u64,
    /// Whether the node's disk refuses writes.
    pub has_disk_failed: bool,
    /// How each service is replicated.
    pub copies: Vec<ServiceCopies>,
    /// The key counts of the whole cluster. If this is `None`, INFO shows the local
    /// [`GuestCounters::keys`].
    pub keyspace: Option<KeyspaceDetails>,
    /// Whether the ring hashes keys to Redis Cluster hash slots.
    pub has_slots: bool,
}

/// How one service is replicated.
#[derive(Clone, Debug)]
pub struct ServiceCopies {
    /// Name of the service.
    pub name: String,
    /// Whether the service is strong rather than causal.
    pub is_strong: bool,
    /// Number of replicas that each key should have.
    pub n: u32,
    /// The minimum, over all ranges, of the number of live nodes that hold a replica.
    pub min_nodes: usize,
}

/// The key counts of the whole cluster.
#[derive(Clone, Debug, Default)]
pub struct KeyspaceDetails {
    /// The key counts of each service.
    pub services: Vec<ServiceKeys>,
    /// Number of keys with an expiry time.
    pub expires: u64,
    /// The mean time to live of the expiring keys.
    pub avg_ttl_ms: u64,
}

/// The key count of one service.
#[derive(Clone, Debug)]
pub struct ServiceKeys {
    /// Name of the service.
    pub name: String,
    /// Number of keys, not counting replicas.
    pub keys: u64,
    /// Number of ranges whose keys were counted only partly or not at all.
    pub uncounted_ranges: u64,
}

/// The error replies to a node's RESP clients since its last `CONFIG RESETSTAT`.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct ErrorStats {
    /// All errors, including those whose code is not listed.
    pub total: u64,
    /// The errors by their first word.
    pub by_code: BTreeMap<String, u64>,
}

/// The cluster's statistics of the guests that stand in for a data server.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct ServerStats {
    /// Lookups by read-only commands that found their key.
    pub hits: u64,
    /// Lookups by read-only commands that did not.
    pub misses: u64,
    /// Keys that were deleted to make room.
    pub evicted: u64,
    /// Keys that were freed after their deadline.
    pub expired: u64,
    /// The size of one copy of the rows.
    pub stored_bytes: u64,
    /// The keys, the expiring keys and their mean time to live, in the databases other than 0.
    pub databases: BTreeMap<u8, [u64; 3]>,
    /// This node's counters at its last `CONFIG RESETSTAT`.
    pub baseline: Counters,
}
