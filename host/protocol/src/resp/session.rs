//! Per-connection state: the client's identity and reply settings.
//!
//! Plain data that the listener owns and that [`super::builtin`] reads and changes. It does not
//! hold the socket.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Protocol;
use super::catalog::Target;
use super::facts::{Details, ErrorStats, ServerStats};

/// The connection state that [`super::builtin::dispatch`] needs.
#[derive(Clone, Debug)]
pub struct Session {
    /// The fields that CLIENT LIST shows.
    pub client: ClientInfo,
    /// Whether the client may run commands; initially true if no password is set.
    pub authenticated: bool,
    /// The number of replicas reported by the client's last `WAIT`.
    pub replicas: u8,
    /// Whether a transaction is open: commands are queued until EXEC or DISCARD.
    pub follows_multi: bool,
    /// The user that the client has logged in as.
    pub user: Option<Arc<str>>,
    /// The user names of the other connections, by connection id. The node supplies them before a
    /// `CLIENT LIST` or `CLIENT KILL` runs.
    pub other_users: BTreeMap<u64, Arc<str>>,
    /// The connections that are subscribed, by connection id. The node supplies them before a
    /// `CLIENT` command runs.
    #[doc(hidden)]
    pub subscribers: BTreeMap<u64, Subscriber>,
    /// Whether the client has asked for the hash slots, or sent `READONLY` or `READWRITE`.
    #[doc(hidden)]
    pub is_slot_aware: bool,
    /// The database that the client has selected.
    #[doc(hidden)]
    pub database: u8,
    /// The databases of the other connections, by connection id; supplied like `other_users`.
    #[doc(hidden)]
    pub other_databases: BTreeMap<u64, u8>,
    /// The statistics of the server guests, which the node supplies before an `INFO` runs.
    #[doc(hidden)]
    pub server_stats: Option<Box<ServerStats>>,
    /// The node's error replies; supplied like `server_stats`.
    #[doc(hidden)]
    pub error_stats: Option<Box<ErrorStats>>,
    /// What the last built-in needs from the node. Its reply applies only if no node takes this.
    #[doc(hidden)]
    pub request: Option<Box<NodeRequest>>,
    pub(super) replies: Replies,
    pub(super) info_details: Option<Box<Details>>,
}

/// A built-in command with valid arguments that only the node can execute.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeRequest {
    /// `CONFIG SET`, with the names and values of declared settings.
    Configure(Vec<(String, String)>),
    /// `CONFIG RESETSTAT`
    ResetStats,
    /// `CLIENT UNBLOCK`
    Unblock(u64, Unblock),
    /// `PUBSUB`. The flag is set for sharded channels.
    Census(Census, bool),
}

/// How `CLIENT UNBLOCK` ends a blocked command.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unblock {
    /// As if its timeout had passed.
    Timeout,
    /// With the error `UNBLOCKED`.
    Error,
}

/// What `PUBSUB` asks about the subscriptions of the cluster.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Census {
    /// The channels that match a pattern.
    Channels(Vec<u8>),
    /// The number of subscribers of each of these channels.
    Subscribers(Vec<Vec<u8>>),
    /// The number of distinct patterns.
    Patterns,
}

/// What CLIENT LIST shows of one connection.
#[derive(Clone, Debug)]
pub struct ClientInfo {
    /// The connection id, unique on the node.
    pub id: u64,
    /// The client's address and port.
    pub addr: String,
    /// The local address and port.
    pub laddr: String,
    /// The name set by CLIENT SETNAME or HELLO; empty if unset.
    pub name: String,
    /// The library name set by CLIENT SETINFO; empty if unset.
    pub lib_name: String,
    /// The library version set by CLIENT SETINFO; empty if unset.
    pub lib_ver: String,
    /// The connection's RESP version.
    pub protocol: Protocol,
    /// When the client connected, in Unix milliseconds.
    pub created_ms: u64,
    /// When the client's last command arrived, in Unix milliseconds.
    pub active_ms: u64,
    /// The client's last command.
    pub last: Option<Target>,
    /// Set by CLIENT NO-EVICT. The flag is reported but has no effect, because connections are
    /// never evicted.
    pub no_evict: bool,
    /// Set by CLIENT NO-TOUCH. The flag is reported but has no effect, because keys have no LRU
    /// age.
    pub no_touch: bool,
}

/// What CLIENT LIST shows of a connection's subscription.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default)]
pub struct Subscriber {
    /// The number of subscribed channels.
    pub channels: usize,
    /// The number of subscribed shard channels.
    pub shard_channels: usize,
    /// The number of subscribed patterns.
    pub patterns: usize,
    /// The size of the publications that wait for the client.
    pub queued_bytes: usize,
}

/// Which replies are sent, as set by CLIENT REPLY.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Replies {
    All,
    None,
    /// Skips the replies of this many commands, counting the current one.
    AllBut(u8),
}

impl Session {
    /// The state of a newly accepted connection.
    pub fn new(id: u64, addr: String, laddr: String, now_ms: u64) -> Self {
        Self {
            client: ClientInfo {
                id,
                addr,
                laddr,
                name: String::new(),
                lib_name: String::new(),
                lib_ver: String::new(),
                protocol: Protocol::default(),
                created_ms: now_ms,
                active_ms: now_ms,
                last: None,
                no_evict: false,
                no_touch: false,
            },
            authenticated: true,
            replicas: 0,
            follows_multi: false,
            user: None,
            other_users: BTreeMap::new(),
            subscribers: BTreeMap::new(),
            is_slot_aware: false,
            database: 0,
            other_databases: BTreeMap::new(),
            server_stats: None,
            error_stats: None,
            request: None,
            replies: Replies::All,
            info_details: None,
        }
    }

    /// The connection's current RESP version.
    pub fn protocol(&self) -> Protocol {
        self.client.protocol
    }

    /// The user name of the connection with this id, which may be the session's own connection.
    pub(super) fn user_of(&self, id: u64) -> &str {
        let user = match id == self.client.id {
            true => self.user.as_ref(),
            false => self.other_users.get(&id),
        };
        user.map_or("default", |user| user)
    }

    pub(super) fn database_of(&self, id: u64) -> u8 {
        match id == self.client.id {
            true => self.database,
            false => self.other_databases.get(&id).copied().unwrap_or(0),
        }
    }

    /// Supplies the details that the next `INFO` shows in addition to the
    /// [`Facts`](super::facts::Facts).
    pub fn set_info_details(&mut self, details: Details) {
        self.info_details = Some(Box::new(details));
    }

    /// Whether to send the reply to the command just dispatched. Call it once per command, right
    /// after `dispatch`, and drop the reply if it returns false.
    pub fn sends_reply(&mut self) -> bool {
        match self.replies {
            Replies::All => true,
            Replies::None => false,
            Replies::AllBut(commands) => {
                self.replies = match commands.saturating_sub(1) {
                    0 => Replies::All,
                    left => Replies::AllBut(left),
                };
                false
            }
        }
    }

    /// Restores the initial state of the connection, for RESET.
    pub(super) fn reset(&mut self, authenticated: bool) {
        self.client.name.clear();
        self.client.protocol = Protocol::default();
        self.client.no_evict = false;
        self.client.no_touch = false;
        self.replies = Replies::All;
        self.authenticated = authenticated;
        self.follows_multi = false;
        self.user = None;
        self.is_slot_aware = false;
        self.database = 0;
    }
}
