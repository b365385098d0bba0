//! Access control on one node: turns credentials into a [`Caller`], against which every listener
//! checks permissions.
//! This crate is internal to the host. Its API may change in any release, except for the items that
//! releases up to 0.1.3 have documented.
//!
//! The users and the permission rules are in [`vnode_ring::access`]. This crate adds the impure
//! parts: hashing and generating secrets (`secret`), limiting failed logins (`throttle`), the
//! dashboard's sessions (`sessions`), and notifying open connections when the users change.

#[doc(hidden)]
pub mod app;
mod caller;
mod credentials;
#[doc(hidden)]
pub mod lanes;
mod login;
pub mod secret;
mod sessions;
mod throttle;
mod turns;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::watch;
use vnode_ring::access::Users;
pub use vnode_ring::access::{Resource, Role};

pub use self::caller::{Caller, Forbidden};
pub use self::credentials::Credentials;
pub use self::login::LoginError;
use self::login::Logins;
pub use self::sessions::Sessions;

/// The tracing target of audit log lines.
pub const AUDIT: &str = "audit";

/// This node's copy of the cluster's users, and its login state.
pub struct AccessControl {
    users: watch::Sender<Users>,
    version: AtomicU64,
    logins: Logins,
    /// Limits the work on the passwords of end users.
    #[doc(hidden)]
    pub passwords: app::passwords::Passwords,
    /// The keys that encrypt secrets and stored replies.
    #[doc(hidden)]
    pub keyring: Arc<app::keyring::Keyring>,
    /// The dashboard's login sessions.
    pub sessions: Sessions,
    /// Login and authorization counters, for metrics.
    pub counts: Counts,
}

/// Login and authorization counters since the node started.
#[derive(Default)]
pub struct Counts {
    /// Number of successful logins.
    pub accepted: AtomicU64,
    /// Number of logins with wrong credentials.
    pub failed: AtomicU64,
    /// Number of logins rejected without checking the credentials, because of too many earlier
    /// failures.
    pub throttled: AtomicU64,
    /// Number of requests denied because the user lacked permission.
    pub denied: AtomicU64,
}

impl AccessControl {
    /// Creates the access control for these users.
    pub fn new(users: Users) -> AccessControl {
        AccessControl {
            users: watch::Sender::new(users),
            version: AtomicU64::new(0),
            logins: Logins::default(),
            passwords: app::passwords::Passwords::default(),
            keyring: Arc::default(),
            sessions: Sessions::default(),
            counts: Counts::default(),
        }
    }

    /// Adopts the users of a new cluster map. Returns whether they have changed.
    pub fn follow(&self, users: &Users) -> bool {
        if *self.users.borrow() == *users {
            return false;
        }
        self.users.send_replace(users.clone());
        self.version.fetch_add(1, Ordering::Release);
        true
    }

    /// A counter that increases after each change to the users. It is cheap enough to read for
    /// every command.
    #[inline]
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// The current users.
    pub fn users(&self) -> Users {
        self.users.borrow().clone()
    }

    /// The current rights of a user who has logged in earlier, for work that runs on its behalf.
    #[doc(hidden)]
    pub fn caller(&self, name: &str) -> Option<Caller> {
        Some(Caller::new(name, self.users.borrow().get(name)?, None))
    }

    /// Whether clients must log in.
    pub fn is_on(&self) -> bool {
        !self.users.borrow().is_empty()
    }

    /// Subscribes to changes of the users.
    pub fn watch(&self) -> watch::Receiver<Users> {
        self.users.subscribe()
    }

    /// Waits until the caller's login is no longer valid. If `caller` is `None` (an anonymous
    /// client), waits until the cluster has at least one user.
    pub async fn revoked(&self, caller: Option<&Caller>) {
        let is_revoked = |users: &Users| match caller {
            Some(caller) => !caller.is_current(users),
            None => !users.is_empty(),
        };
        // Ignore the result: waiting cannot fail, because `self` holds the channel's sender.
        drop(self.watch().wait_for(is_revoked).await);
    }

    /// Checks that a caller may act as `role` on a resource.
    ///
    /// # Errors
    /// The error names the permission that the caller lacks.
    #[inline]
    pub fn authorize(
        &self,
        caller: &Caller,
        role: Role,
        resource: Resource<'_>,
    ) -> Result<(), Forbidden> {
        caller.grant().allows(role, resource).map_err(|denied| {
            self.counts.denied.fetch_add(1, Ordering::Relaxed);
            Forbidden::new(caller, denied)
        })
    }
}
