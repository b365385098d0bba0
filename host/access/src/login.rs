//! Checks login credentials. All listeners use this module to log their clients in.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use vnode_ring::access::{Role, SecretHash, User};

use crate::throttle::Throttle;
use crate::turns::Turns;
use crate::{AUDIT, AccessControl, Caller, Credentials, secret};

/// A failed login takes at least this long, which hides whether the user exists.
const FAILURE_TAKES: Duration = Duration::from_millis(200);

/// Why a login failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// The user name, the password or the token is wrong. The error text is the same as in Redis.
    #[error("invalid username-password pair or user is disabled.")]
    Wrong,
    /// The client has failed to log in too often, so its credentials were not checked.
    #[error("too many failed logins; retry in {seconds} s")]
    Throttled {
        /// Seconds until another login attempt is allowed.
        seconds: u64,
    },
}

#[derive(Default)]
pub(crate) struct Logins {
    state: Mutex<State>,
    turns: Turns,
}

#[derive(Default)]
struct State {
    throttle: Throttle,
    /// A cache of verified passwords. For each user it has the stored Argon2 hash and a fast hash
    /// of the matching password. HTTP clients send their password with every request, and Argon2
    /// alone would limit them to a few dozen requests per second.
    verified: BTreeMap<String, (SecretHash, SecretHash)>,
}

/// One attempt to log in.
struct Attempt<'a> {
    address: IpAddr,
    /// The user name for the audit log. It is empty if there is no such user, because the client
    /// may have sent a secret in place of the name.
    name: &'a str,
    user: Option<&'a Arc<User>>,
    secret: &'a [u8],
}

impl AccessControl {
    /// Checks the credentials of a client at `address`.
    ///
    /// # Errors
    /// See [`LoginError`].
    pub async fn log_in(
        &self,
        credentials: &Credentials,
        address: IpAddr,
    ) -> Result<Caller, LoginError> {
        let begun = Instant::now();
        let (outcome, name) = loop {
            let users = self.users();
            let user = users.get(credentials.user());
            let name = user.map_or("", |_| credentials.user());
            let attempt = Attempt {
                address,
                name,
                user,
                secret: credentials.secret(),
            };
            match self.logins.check(&attempt, credentials.user()).await {
                // The user was changed or removed while the login waited for its turn.
                Ok(caller) if !caller.is_current(&self.users()) => {}
                outcome => break (outcome, name),
            }
        };
        let count = match outcome {
            Ok(_) => &self.counts.accepted,
            Err(LoginError::Wrong) => &self.counts.failed,
            Err(LoginError::Throttled { .. }) => &self.counts.throttled,
        };
        count.fetch_add(1, Ordering::Relaxed);
        if matches!(outcome, Err(LoginError::Wrong)) {
            tracing::warn!(target: AUDIT, user = name, client = %address, "login failed");
            sleep_until(begun + FAILURE_TAKES).await;
        }
        outcome
    }
}

impl Logins {
    /// Checks one login attempt. Failures are counted under the `claimed` user name, so that
    /// unknown users are throttled like existing ones.
    async fn check(&self, attempt: &Attempt<'_>, claimed: &str) -> Result<Caller, LoginError> {
        if let Some(caller) = attempt.by_token() {
            // A valid token bypasses the login throttle, because tokens cannot be guessed.
            return Ok(caller);
        }
        let claimed = secret::digest(&[claimed.as_bytes()]).0;
        let judge = |is_right| self.state.lock().judge(attempt, &claimed, is_right);
        if let Some(outcome) = judge(None) {
            return outcome;
        }
        // Check again after each wait. A connection pool logs in many times at once, and an earlier
        // login may have filled the password cache or reached the limit on failures meanwhile.
        let first = self.turns.first_of(attempt.name).await;
        if let Some(outcome) = judge(None) {
            return outcome;
        }
        let is_admin = (attempt.user).is_some_and(|user| user.grant.role == Role::Admin);
        let turn = self.turns.take(first, is_admin).await;
        if let Some(outcome) = judge(None) {
            return outcome;
        }
        let (is_right, _turn) = attempt.verify(turn).await;
        judge(Some(is_right)).unwrap_or(Err(LoginError::Wrong))
    }
}

impl State {
    /// Decides whether a login attempt succeeds. Returns `None` if the password must first be
    /// verified with Argon2; the caller then calls again with that result in `is_right`.
    fn judge(
        &mut self,
        attempt: &Attempt<'_>,
        claimed: &str,
        is_right: Option<bool>,
    ) -> Option<Result<Caller, LoginError>> {
        let now = Instant::now();
        if let Some(wait) = self.throttle.wait(attempt.address, claimed, now) {
            let seconds = wait.as_secs() + 1;
            return Some(Err(LoginError::Throttled { seconds }));
        }
        if let Some(user) = attempt.user.filter(|_| attempt.may_be_password()) {
            let fast = secret::digest(&[user.password.0.as_bytes(), attempt.secret]);
            let known = self.verified.get(attempt.name);
            let known = known.filter(|(stored, _)| *stored == user.password);
            let matches = known.map(|(_, known)| *known == fast);
            if matches.or(is_right)? {
                if matches.is_none() {
                    self.remember(attempt.name, (user.password.clone(), fast));
                }
                return Some(Ok(Caller::new(attempt.name, user, None)));
            }
        }
        self.throttle.fail(attempt.address, claimed, now);
        Some(Err(LoginError::Wrong))
    }

    fn remember(&mut self, name: &str, hashes: (SecretHash, SecretHash)) {
        // Entries of removed users stay in the cache. Clear it once it exceeds the maximum number
        // of users.
        if self.verified.len() > vnode_ring::access::USERS_MAX {
            self.verified.clear();
        }
        self.verified.insert(name.to_owned(), hashes);
    }
}

impl Attempt<'_> {
    fn by_token(&self) -> Option<Caller> {
        secret::user_of_token(self.secret)?;
        let (user, token) = (self.user?, secret::digest(&[self.secret]));
        let is_valid = user.tokens.contains(&token);
        is_valid.then(|| Caller::new(self.name, user, Some(token)))
    }

    fn may_be_password(&self) -> bool {
        self.secret.len() <= secret::PASSWORD_BYTES_MAX
            && secret::user_of_token(self.secret).is_none()
    }

    /// Verifies the password with Argon2 on the blocking pool. The lock guard `turn` is moved into
    /// the blocking task, so that the lock stays held even if the client disconnects.
    #[allow(
        clippy::disallowed_methods,
        reason = "this function never runs in the simulator, so it need not be deterministic"
    )]
    async fn verify<T: Send + 'static>(&self, turn: T) -> (bool, Option<T>) {
        let (user, password) = (self.user.cloned(), self.secret.to_vec());
        let verified = tokio::task::spawn_blocking(move || {
            let matches = |user: Arc<User>| secret::verify_password(&password, &user.password);
            (user.is_some_and(matches), Some(turn))
        });
        verified.await.unwrap_or((false, None))
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use vnode_ring::access::{Grant, UserEvent, Users};

    use super::*;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    fn change(access: &AccessControl, event: &UserEvent) {
        assert!(access.follow(&access.users().after("ada", event).unwrap()));
    }

    fn with_ada() -> AccessControl {
        let access = AccessControl::new(Users::default());
        let password = secret::hash_password(b"first").unwrap();
        change(
            &access,
            &UserEvent::Added(Grant::unlimited(Role::Admin), password),
        );
        access
    }

    async fn log_in(access: &AccessControl, secret: &str) -> Result<Caller, LoginError> {
        let credentials = Credentials::new(Some(b"ada"), secret.as_bytes());
        access.log_in(&credentials, HERE).await
    }

    #[tokio::test]
    async fn cached_password_is_rejected_after_the_password_is_changed() {
        let access = with_ada();
        let caller = log_in(&access, "first").await.unwrap();
        let password = secret::hash_password(b"second").unwrap();
        change(&access, &UserEvent::Changed(None, Some(password)));
        assert!(!caller.is_current(&access.users()));
        assert_eq!(
            log_in(&access, "first").await.unwrap_err(),
            LoginError::Wrong
        );
        assert!(log_in(&access, "second").await.is_ok());
    }

    #[tokio::test]
    async fn login_fails_if_the_password_changes_while_the_login_is_queued() {
        let access = with_ada();
        let earlier_login = access.logins.turns.first_of("ada").await;
        let change_password = async {
            let password = secret::hash_password(b"second").unwrap();
            change(&access, &UserEvent::Changed(None, Some(password)));
            drop(earlier_login);
        };
        let (outcome, ()) = tokio::join!(biased; log_in(&access, "first"), change_password);
        assert_eq!(outcome.unwrap_err(), LoginError::Wrong);
    }

    #[tokio::test]
    async fn throttled_client_cannot_log_in_with_a_correct_password_but_can_with_a_token() {
        let access = with_ada();
        let (token, hash) = secret::new_token("ada").unwrap();
        change(&access, &UserEvent::TokenIssued(hash));
        log_in(&access, "first").await.unwrap();
        let claimed = secret::digest(&[b"ada"]).0;
        for _ in 0..1000 {
            access
                .logins
                .state
                .lock()
                .throttle
                .fail(HERE, &claimed, Instant::now());
        }
        let refused = log_in(&access, "first").await;
        assert!(matches!(refused, Err(LoginError::Throttled { .. })));
        let caller = log_in(&access, &token).await.unwrap();
        change(&access, &UserEvent::TokensRevoked { keep: 0 });
        access.revoked(Some(&caller)).await;
    }
}
