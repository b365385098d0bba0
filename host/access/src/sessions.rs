//! The dashboard's login sessions. They live in this node's memory, so a restart ends them.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Caller;
use crate::secret::{self, SecretError};

/// Maximum sessions per user. A new session beyond it evicts the oldest.
const PER_USER_MAX: usize = 32;

/// The open sessions. Maps the hash of each session id to the session's user and expiry time.
#[derive(Default)]
pub struct Sessions(Mutex<BTreeMap<String, (Caller, Instant)>>);

impl Sessions {
    /// How long a session lasts.
    pub const LIFETIME: Duration = Duration::from_hours(12);

    /// Starts a session and returns its id, which is a secret.
    ///
    /// # Errors
    /// Fails if the operating system's random number generator fails.
    pub fn open(&self, caller: Caller) -> Result<String, SecretError> {
        let (id, now) = (secret::random_text()?, Instant::now());
        let mut sessions = self.0.lock();
        sessions.retain(|_, (_, deadline)| now < *deadline);
        let own = sessions
            .iter()
            .filter(|(_, (other, _))| other.name() == caller.name());
        if own.clone().count() >= PER_USER_MAX
            && let Some((oldest, _)) = own.min_by_key(|(_, (_, deadline))| *deadline)
        {
            let oldest = oldest.clone();
            sessions.remove(&oldest);
        }
        sessions.insert(key(&id), (caller, now + Self::LIFETIME));
        Ok(id)
    }

    /// The logged-in user of a session, unless the session has expired. The user's permissions or
    /// password may have changed since the login.
    pub fn caller(&self, id: &str) -> Option<Caller> {
        let (caller, deadline) = self.0.lock().get(&key(id)).cloned()?;
        (Instant::now() < deadline).then_some(caller)
    }

    /// Ends a session.
    pub fn close(&self, id: &str) {
        self.0.lock().remove(&key(id));
    }
}

fn key(id: &str) -> String {
    secret::digest(&[id.as_bytes()]).0
}
