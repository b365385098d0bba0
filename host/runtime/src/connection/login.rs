//! The login of one connection, which follows changes to the user accounts.

use std::sync::Arc;

use vnode_access::{AccessControl, Caller};
use vnode_protocol::resp::session::Session;
use vnode_ring::access::Users;

/// The login of one connection.
#[derive(Default)]
pub(crate) struct Login {
    /// The version of the user list that the other fields were checked against.
    version: Option<u64>,
    is_required: bool,
    caller: Option<Caller>,
}

impl Login {
    /// Creates the login state for a user whose password has been verified. The login has not yet
    /// been checked against the cluster's user list.
    pub(crate) fn of(caller: Caller) -> Login {
        Login {
            version: None,
            is_required: true,
            caller: Some(caller),
        }
    }

    /// Rechecks the login against the current users. Returns false if the connection must close.
    #[inline]
    pub(crate) fn refresh(&mut self, access: &AccessControl, session: &mut Session) -> bool {
        let version = Some(access.version());
        self.version == version || self.follow(version, &access.users(), session)
    }

    #[cold]
    fn follow(&mut self, version: Option<u64>, users: &Users, session: &mut Session) -> bool {
        let was_open = self.version.is_some() && !self.is_required;
        let holds = match &self.caller {
            Some(caller) => caller.is_current(users),
            None => users.is_empty() || !was_open,
        };
        (self.version, self.is_required) = (version, !users.is_empty());
        self.caller.take_if(|_| !holds);
        session.authenticated = !self.is_required || self.caller.is_some();
        holds
    }

    /// Whether commands need a login.
    #[inline]
    pub(crate) fn is_required(&self) -> bool {
        self.is_required
    }

    /// The user's name.
    #[inline]
    pub(crate) fn name(&self) -> Option<&Arc<str>> {
        self.caller.as_ref().map(Caller::name)
    }

    /// The user who has logged in.
    #[inline]
    pub(crate) fn caller(&self) -> Option<&Caller> {
        self.caller.as_ref()
    }

    pub(crate) fn log_out(&mut self) {
        self.caller = None;
    }
}
