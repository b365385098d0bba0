//! What one connection is: who is behind it and how it wants its replies.
//!
//! Plain data that the listener owns and that [`super::builtin`] reads and changes. Never holds the socket.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Protocol;
use super::catalog::Target;
use super::facts::Details;

/// One connection, as [`super::builtin::dispatch`] needs it.
#[derive(Clone, Debug)]
pub struct Session {
    /// What CLIENT LIST shows of it.
    pub client: ClientInfo,
    /// Whether it may run commands; starts true where no password is set.
    pub authenticated: bool,
    /// What its last `WAIT` counted.
    pub replicas: u8,
    /// What comes until EXEC or DISCARD belongs to a transaction.
    pub follows_multi: bool,
    /// The user that it has logged in as.
    pub user: Option<Arc<str>>,
    /// The users of the other clients by id, for the next `CLIENT LIST` or `CLIENT KILL`.
    pub other_users: BTreeMap<u64, Arc<str>>,
    /// It has asked for the hash slots, or sent `READONLY` or `READWRITE`.
    #[doc(hidden)]
    pub is_slot_aware: bool,
    pub(super) replies: Replies,
    pub(super) info_details: Option<Box<Details>>,
}

/// What CLIENT LIST shows of one connection.
#[derive(Clone, Debug)]
pub struct ClientInfo {
    /// Unique on the node.
    pub id: u64,
    /// The client's address and port.
    pub addr: String,
    /// Our address and port.
    pub laddr: String,
    /// Set by CLIENT SETNAME or HELLO; empty when not.
    pub name: String,
    /// Set by CLIENT SETINFO; empty when not.
    pub lib_name: String,
    /// Set by CLIENT SETINFO; empty when not.
    pub lib_ver: String,
    /// What it speaks.
    pub protocol: Protocol,
    /// When it connected, milliseconds since 1970.
    pub created_ms: u64,
    /// When its last command arrived, milliseconds since 1970.
    pub active_ms: u64,
    /// Its last command.
    pub last: Option<Target>,
    /// Set by CLIENT NO-EVICT. Kept for clients that ask; we evict nobody.
    pub no_evict: bool,
    /// Set by CLIENT NO-TOUCH. Kept for clients that ask; nothing here ages by reads.
    pub no_touch: bool,
}

/// Which replies go out: CLIENT REPLY.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Replies {
    All,
    None,
    /// All but those of so many commands, the present one counted.
    AllBut(u8),
}

impl Session {
    /// A connection that has just been accepted.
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
            is_slot_aware: false,
            replies: Replies::All,
            info_details: None,
        }
    }

    /// What it speaks now.
    pub fn protocol(&self) -> Protocol {
        self.client.protocol
    }

    /// The user of the client with this id, which may be this one.
    pub(super) fn user_of(&self, id: u64) -> &str {
        let user = match id == self.client.id {
            true => self.user.as_ref(),
            false => self.other_users.get(&id),
        };
        user.map_or("default", |user| user)
    }

    /// Supplies what the next `INFO` shows besides the [`Facts`](super::facts::Facts).
    pub fn set_info_details(&mut self, details: Details) {
        self.info_details = Some(Box::new(details));
    }

    /// Whether the reply to the command just dispatched goes out. Call it once for each command, right after
    /// `dispatch`; where it says no, drop the command's reply.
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

    /// Back to what it was when it connected: RESET.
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
    }
}
