//! The rights that users have lost. The workflows that they had started keep them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::ClusterMap;
use crate::access::{Grant, USERS_MAX};

/// The rights that a user had before being changed or removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FormerGrant {
    /// The user's name.
    pub user: String,
    /// The rights.
    pub grant: Grant,
    /// When the user lost them.
    pub until_ms: u64,
}

/// The latest [`USERS_MAX`] former grants, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FormerGrants(Arc<Vec<FormerGrant>>);

impl FormerGrants {
    /// Adds a grant, or moves the end of the user's newest one if that is the same.
    pub(super) fn keep(&mut self, user: String, grant: Grant, until_ms: u64) {
        let all = Arc::make_mut(&mut self.0);
        let newest = all.iter().rposition(|one| one.user == user);
        if let Some(at) = newest.filter(|at| all.get(*at).is_some_and(|one| one.grant == grant)) {
            all.remove(at);
        }
        all.push(FormerGrant {
            user,
            grant,
            until_ms,
        });
        all.drain(..all.len().saturating_sub(USERS_MAX));
    }
}

impl ClusterMap {
    /// The former grants of a user, newest first.
    #[doc(hidden)]
    pub fn former_grants(&self, user: &str) -> impl Iterator<Item = &FormerGrant> {
        let all = self.extended.level4.former_grants.0.iter().rev();
        all.filter(move |one| one.user == user)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Role;

    #[test]
    fn a_repeated_grant_gets_the_new_time_and_the_oldest_ones_make_room() {
        let mut grants = FormerGrants::default();
        for (role, until_ms) in [
            (Role::Write, 3),
            (Role::Read, 5),
            (Role::Write, 9),
            (Role::Write, 7),
        ] {
            grants.keep("ada".into(), Grant::unlimited(role), until_ms);
        }
        assert!(grants.0.iter().map(|one| one.until_ms).eq([3, 5, 7]));
        for nth in 1..USERS_MAX {
            grants.keep(nth.to_string(), Grant::unlimited(Role::Read), 8);
        }
        assert_eq!((grants.0.len(), grants.0[0].until_ms), (USERS_MAX, 7));
    }
}
