//! The users of a cluster and what each may do. They are part of the cluster map.
//!
//! Passwords and tokens appear here only as hashes, which the `access` crate makes and verifies.

mod grant;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::grant::{Denied, Grant, Resource, Role};

/// The maximum number of users in a cluster.
pub const USERS_MAX: usize = 1024;
/// The maximum number of tokens that one user can have.
pub const TOKENS_MAX: usize = 16;
/// The maximum length of a user name, in bytes.
pub const NAME_BYTES_MAX: usize = 64;

/// The hash of a password or a token. Its `Debug` output hides the hash.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretHash(pub String);

impl fmt::Debug for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretHash(..)")
    }
}

/// One user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// The user's permissions.
    pub grant: Grant,
    /// The password hash, in PHC string format.
    pub password: SecretHash,
    /// Hashes of the user's tokens, oldest first.
    pub tokens: Vec<SecretHash>,
}

/// The users by name. Access control is on while any user exists; at least one is then an admin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Users(Arc<BTreeMap<String, Arc<User>>>);

/// A change to one user. The variant order is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UserEvent {
    /// Creates the user.
    Added(Grant, SecretHash),
    /// Replaces the user's grant, password, or both. The user's tokens stay valid.
    Changed(Option<Grant>, Option<SecretHash>),
    /// Removes the user.
    Removed {
        /// Allows removing the last user, which turns access control off.
        may_be_last: bool,
    },
    /// Adds a token.
    TokenIssued(SecretHash),
    /// Removes all tokens but the newest `keep`.
    TokensRevoked {
        /// The number of tokens to keep.
        keep: u8,
    },
}

/// Why a change to a user is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum UserError {
    /// The name or the grant is not valid.
    #[error("{0}")]
    Invalid(String),
    /// There is no such user.
    #[error("there is no user {0}")]
    Unknown(String),
    /// A user with this name already exists.
    #[error("the user {0} exists already")]
    Exists(String),
    /// The change would leave the cluster without an admin.
    #[error("the first user must be an admin, and a cluster with users must keep one admin")]
    NoAdmin,
    /// Removing the last user would turn access control off.
    #[error("{0} is the last user; removing it would turn access control off")]
    Last(String),
    /// The cluster has [`USERS_MAX`] users.
    #[error("a cluster has at most {USERS_MAX} users")]
    TooManyUsers,
    /// The user has [`TOKENS_MAX`] tokens.
    #[error("user {0} already has the maximum of {TOKENS_MAX} tokens")]
    TooManyTokens(String),
}

/// Checks the name of a user, which appears unquoted in logs, URLs and tokens.
///
/// # Errors
/// [`UserError::Invalid`], with a message that describes valid names.
pub fn check_name(name: &str) -> Result<(), UserError> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._@-".contains(c);
    let is_valid = name.len() <= NAME_BYTES_MAX
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(is_allowed);
    is_valid.then_some(()).ok_or_else(|| {
        UserError::Invalid(format!(
            "a user name must have 1 to {NAME_BYTES_MAX} letters, digits, `.`, `_`, `@` or `-`, \
             and start with a letter or a digit"
        ))
    })
}

impl Users {
    /// Whether access control is off.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Looks up a user by name, case-sensitively.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Arc<User>> {
        self.0.get(name)
    }

    /// All users, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &User)> {
        self.0.iter().map(|(name, user)| (name.as_str(), &**user))
    }

    /// Returns the users with `event` applied.
    ///
    /// # Errors
    /// See [`UserError`].
    pub fn after(&self, name: &str, event: &UserEvent) -> Result<Users, UserError> {
        check_name(name)?;
        let mut users = BTreeMap::clone(&self.0);
        let old = users.remove(name).map(Arc::unwrap_or_clone);
        match (changed(name, old, event)?, event) {
            (Some(user), _) => {
                user.grant.check().map_err(UserError::Invalid)?;
                users.insert(name.to_owned(), Arc::new(user));
            }
            (None, UserEvent::Removed { may_be_last: false }) if users.is_empty() => {
                return Err(UserError::Last(name.to_owned()));
            }
            (None, _) => {}
        }
        if users.len() > USERS_MAX {
            return Err(UserError::TooManyUsers);
        }
        match users.is_empty() || users.values().any(|user| user.grant.role == Role::Admin) {
            true => Ok(Users(Arc::new(users))),
            false => Err(UserError::NoAdmin),
        }
    }
}

/// Applies an event to one user. Returns `None` if it removes the user.
fn changed(name: &str, old: Option<User>, event: &UserEvent) -> Result<Option<User>, UserError> {
    let Some(mut user) = old else {
        return match event {
            UserEvent::Added(grant, password) => Ok(Some(User {
                grant: grant.clone(),
                password: password.clone(),
                tokens: Vec::new(),
            })),
            _ => Err(UserError::Unknown(name.to_owned())),
        };
    };
    match event {
        UserEvent::Added(..) => return Err(UserError::Exists(name.to_owned())),
        UserEvent::Removed { .. } => return Ok(None),
        UserEvent::Changed(grant, password) => {
            user.grant = grant.clone().unwrap_or(user.grant);
            user.password = password.clone().unwrap_or(user.password);
        }
        UserEvent::TokenIssued(_) if user.tokens.len() >= TOKENS_MAX => {
            return Err(UserError::TooManyTokens(name.to_owned()));
        }
        UserEvent::TokenIssued(token) => user.tokens.push(token.clone()),
        UserEvent::TokensRevoked { keep } => {
            let revoked = user.tokens.len().saturating_sub(usize::from(*keep));
            user.tokens.drain(..revoked);
        }
    }
    Ok(Some(user))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn hash(text: &str) -> SecretHash {
        SecretHash(text.into())
    }

    fn added(role: Role) -> UserEvent {
        UserEvent::Added(Grant::unlimited(role), hash("password"))
    }

    #[test]
    fn removing_the_last_user_must_be_allowed_explicitly() {
        let users = Users::default().after("ada", &added(Role::Admin)).unwrap();
        let remove = |may_be_last| users.after("ada", &UserEvent::Removed { may_be_last });
        assert_eq!(remove(false), Err(UserError::Last("ada".into())));
        assert_eq!(remove(true), Ok(Users::default()));
    }

    #[test]
    fn user_at_the_token_limit_gets_no_new_token_and_can_revoke_all_but_the_newest() {
        let mut users = Users::default().after("ada", &added(Role::Admin)).unwrap();
        let issue = |nth: usize| UserEvent::TokenIssued(hash(&nth.to_string()));
        for nth in 1..=TOKENS_MAX {
            users = users.after("ada", &issue(nth)).unwrap();
        }
        let refused = users.after("ada", &issue(0));
        assert_eq!(refused, Err(UserError::TooManyTokens("ada".into())));
        let users = users.after("ada", &UserEvent::TokensRevoked { keep: 1 });
        assert_eq!(users.unwrap().get("ada").unwrap().tokens, [hash("16")]);
    }

    #[test]
    fn user_names_that_would_need_quoting_are_rejected() {
        for name in [
            "",
            "-a",
            "..",
            "a b",
            "a:b",
            "a/b",
            "a\n",
            "é",
            &"a".repeat(65),
        ] {
            assert!(check_name(name).is_err(), "{name:?}");
        }
        assert_eq!(check_name("ada_1.x-y@example.org"), Ok(()));
    }

    #[test]
    fn debug_output_of_a_user_event_omits_the_password_hash() {
        let event = UserEvent::Added(Grant::unlimited(Role::Read), hash("$argon2id"));
        assert!(!format!("{event:?}").contains("argon2"));
    }

    proptest! {
        #[test]
        fn a_cluster_with_users_always_has_an_admin(
            steps in prop::collection::vec((0..3_u8, 0..3, 0..Role::ALL.len()), 0..40),
        ) {
            let mut users = Users::default();
            for (name, action, role) in steps {
                let event = match action {
                    0 => added(Role::ALL[role]),
                    1 => UserEvent::Changed(Some(Grant::unlimited(Role::ALL[role])), None),
                    _ => UserEvent::Removed { may_be_last: true },
                };
                users = users.after(&name.to_string(), &event).unwrap_or(users);
                let has_admin = users.iter().any(|(_, user)| user.grant.role == Role::Admin);
                prop_assert!(users.is_empty() || has_admin);
            }
        }
    }
}
