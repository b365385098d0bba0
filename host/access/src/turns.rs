//! Decides whose password is verified next.
//!
//! Argon2 takes a core and 19 MiB for tens of milliseconds, so each of two queues verifies one
//! password at a time. One queue is for administrators, so that they can log in while the other
//! users' clients reconnect. Within a queue, users take turns: many clients of one user delay
//! another user by one verification.

use std::sync::Arc;

use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::lanes::{Lane, Lanes};

/// The queues of the logins that wait for Argon2. Each is a fair mutex.
#[derive(Default)]
pub(crate) struct Turns {
    /// Only the first login in a user's lane also waits in `admins` or `others`.
    by_user: Lanes,
    admins: Arc<Mutex<()>>,
    others: Arc<Mutex<()>>,
}

/// A guard that permits one password verification. Dropping it lets the next login proceed.
pub(crate) struct Turn {
    _shared: OwnedMutexGuard<()>,
    _user: Lane,
}

impl Turns {
    /// Waits until the earlier logins of a user have finished.
    pub(crate) async fn first_of(&self, user: &str) -> Lane {
        self.by_user.enter(user).await
    }

    /// Waits for this login's turn to verify its password. Admins have a separate queue from other
    /// users. Logins that entered the same queue earlier go first.
    pub(crate) async fn take(&self, first: Lane, is_admin: bool) -> Turn {
        let shared = if is_admin { &self.admins } else { &self.others };
        Turn {
            _shared: Arc::clone(shared).lock_owned().await,
            _user: first,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::{JoinSet, yield_now};

    use super::*;

    #[tokio::test]
    async fn password_checks_are_round_robin_across_users_and_administrators_have_a_separate_queue()
    {
        let turns = Arc::new(Turns::default());
        let running = turns.take(turns.first_of("app").await, false).await;
        let (order, mut logins) = (
            Arc::new(parking_lot::Mutex::new(Vec::new())),
            JoinSet::new(),
        );
        for user in ["app", "app", "app", "other", "admin"] {
            let (turns, order) = (Arc::clone(&turns), Arc::clone(&order));
            logins.spawn(async move {
                let _turn = turns
                    .take(turns.first_of(user).await, user == "admin")
                    .await;
                order.lock().push(user);
            });
        }
        while order.lock().is_empty() {
            yield_now().await;
        }
        drop(running);
        logins.join_all().await;
        assert_eq!(*order.lock(), ["admin", "other", "app", "app", "app"]);
    }
}
