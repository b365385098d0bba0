//! Which users of a service have had their tokens revoked, and up to what time.
//!
//! A user has one entry, however often their tokens are revoked. Entries only move forward, also in
//! a restore, so a token that is refused stays refused.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha1::{Digest, Sha1};

/// Beyond this number of users, the oldest revocation applies to everybody instead.
const USERS_MAX: usize = 16_384;

/// A hash of a user's id. It is cryptographic, so that nobody can choose a name that shares it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UserHash(u64);

impl UserHash {
    /// Hashes the id by which guests know a user.
    #[must_use]
    pub fn of(id: &str) -> UserHash {
        let digest: [u8; 20] = Sha1::digest(id.as_bytes()).into();
        UserHash(u64::from_le_bytes(
            digest.first_chunk().copied().unwrap_or_default(),
        ))
    }
}

/// A user, and the time from which a token or a procedure has its authority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// The user.
    pub user: UserHash,
    /// The time, in milliseconds since 1970; 0 if it is unknown.
    pub since_ms: u64,
}

/// The revocations of one service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocations {
    latest_ms: u64,
    /// The time up to which all tokens are refused. The entries of `users` are later.
    all_ms: u64,
    users: BTreeMap<UserHash, u64>,
}

impl Revocations {
    /// The time of the latest revocation, or 0.
    #[must_use]
    pub fn latest_ms(&self) -> u64 {
        self.latest_ms
    }

    /// The time up to which a user's tokens are refused, or 0.
    #[must_use]
    pub fn until_ms(&self, user: UserHash) -> u64 {
        self.users.get(&user).copied().unwrap_or(self.all_ms)
    }

    /// Whether a token is revoked.
    #[must_use]
    pub fn covers(&self, Authority { user, since_ms }: Authority) -> bool {
        self.until_ms(user) >= since_ms.max(1)
    }

    /// Revokes tokens up to `at_ms`. Each requester may then sign one for the next millisecond.
    /// That is revoked too if another revocation has overtaken the requester, or else the thief of
    /// a token could outlast its revocation by making one of their own.
    pub(super) fn revoke(&mut self, requests: &[Authority], at_ms: u64) {
        for &Authority { user, since_ms } in requests {
            let before_ms = self.until_ms(user);
            let is_overtaken = before_ms >= since_ms.min(at_ms).max(1);
            let until_ms = before_ms.max(at_ms).saturating_add(is_overtaken.into());
            self.users.insert(user, until_ms);
            self.latest_ms = self.latest_ms.max(until_ms);
        }
        self.trim();
    }

    /// Adds the revocations of `other`.
    pub(super) fn merge(&mut self, other: &Revocations) {
        for (user, until_ms) in &other.users {
            let own_ms = self.users.entry(*user).or_default();
            *own_ms = (*own_ms).max(*until_ms);
        }
        self.latest_ms = self.latest_ms.max(other.latest_ms);
        self.all_ms = self.all_ms.max(other.all_ms);
        self.trim();
    }

    fn trim(&mut self) {
        if let Some(last_dropped) = self.users.len().checked_sub(USERS_MAX + 1) {
            let mut times = Vec::from_iter(self.users.values().copied());
            self.all_ms = self.all_ms.max(*times.select_nth_unstable(last_dropped).1);
        }
        self.users.retain(|_, until_ms| *until_ms > self.all_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(id: &str, since_ms: u64) -> Authority {
        let user = UserHash::of(id);
        Authority { user, since_ms }
    }

    /// The revocations after requests, each with its user, its own time and that of its event.
    fn after(requests: &[(&str, u64, u64)]) -> Revocations {
        let mut all = Revocations::default();
        for &(id, since_ms, at_ms) in requests {
            all.revoke(&[token(id, since_ms)], at_ms);
        }
        all
    }

    #[test]
    fn the_hash_of_a_user_is_fixed() {
        assert_eq!(UserHash::of("abc"), UserHash(0x6a81_0647_363e_99a9));
    }

    #[test]
    fn a_revocation_covers_the_earlier_and_undated_tokens_of_only_its_user() {
        let all = after(&[("ada", 0, 10)]);
        let tokens = [("ada", 0), ("ada", 10), ("ada", 11), ("Ada", 1), ("bob", 0)];
        assert_eq!(
            tokens.map(|(id, since_ms)| all.covers(token(id, since_ms))),
            [true, true, false, false, false]
        );
    }

    #[test]
    fn of_two_overlapping_revocations_neither_keeps_its_new_token() {
        for (requests, are_revoked) in [
            ([("ada", 5, 10), ("ada", 6, 20)], [true, true]),
            ([("ada", 6, 20), ("ada", 5, 10)], [true, true]),
            ([("ada", 6, 20), ("ada", u64::MAX, 10)], [true, true]),
            ([("ada", 5, 10), ("ada", 11, 20)], [true, false]),
        ] {
            let all = after(&requests);
            let found = [11, 21].map(|since_ms| all.covers(token("ada", since_ms)));
            assert_eq!(found, are_revoked, "{requests:?}");
        }
    }

    #[test]
    fn one_user_cannot_fill_the_list_and_a_full_list_forgets_no_revocation() {
        let mut all = after(&[("ada", 1, 10), ("bob", 1, 20)]);
        all.revoke(&vec![token("bob", 21); 2 * USERS_MAX], 30);
        assert_eq!((all.users.len(), all.covers(token("eve", 1))), (2, false));

        let others = Vec::from_iter((1..USERS_MAX).map(|nth| token(&nth.to_string(), 1)));
        all.revoke(&others, 100_000);
        assert_eq!(all.users.len(), USERS_MAX);
        let tokens = [("ada", 10), ("eve", 10), ("eve", 11), ("bob", 30)];
        assert_eq!(
            tokens.map(|(id, since_ms)| all.covers(token(id, since_ms))),
            [true, true, false, true]
        );
    }

    #[test]
    fn a_merge_keeps_the_later_revocation_of_each_user() {
        let mut all = after(&[("ada", 1, 10), ("bob", 1, 40)]);
        all.merge(&after(&[("bob", 1, 20), ("ada", 1, 30), ("eve", 1, 50)]));
        let times = ["ada", "bob", "eve"].map(|id| all.until_ms(UserHash::of(id)));
        assert_eq!((times, all.latest_ms()), ([30, 40, 50], 50));
    }
}
