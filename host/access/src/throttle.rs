//! Limits failed logins by client address.
//!
//! One user's failures at one address lock out neither other users nor other addresses. A wider
//! limit per address stops a client that tries one password on many users.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use tokio::time::Instant;
use vnode_ring::rate::Debt;

/// The limit for one user at one address: the number of failed logins allowed in a burst, and the
/// time after which one failure is forgotten.
const PER_USER: (u32, Duration) = (10, Duration::from_secs(3));
const PER_ADDRESS: (u32, Duration) = (100, Duration::from_millis(300));
/// Maximum number of tracked clients. Beyond it, the entry that would expire first is evicted.
const ENTRIES_MAX: usize = 4096;

/// A rate limit key: the client address, plus the user name if the limit is per user.
type Key = (IpAddr, Option<String>);

/// A rate limiter for failed logins.
#[derive(Default)]
pub(crate) struct Throttle(BTreeMap<Key, Debt<Instant>>);

impl Throttle {
    /// How long this client has to wait before its next attempt, if at all.
    pub(crate) fn wait(&self, address: IpAddr, user: &str, now: Instant) -> Option<Duration> {
        let waits = limits(address, user).map(|(key, (burst, interval))| {
            let debt = self.0.get(&key).map(|debt| debt.at(now));
            debt.unwrap_or_default()
                .saturating_sub(interval * (burst - 1))
        });
        waits.into_iter().max().filter(|wait| !wait.is_zero())
    }

    /// Counts a failure.
    pub(crate) fn fail(&mut self, address: IpAddr, user: &str, now: Instant) {
        for (key, (_, interval)) in limits(address, user) {
            self.0.entry(key).or_default().charge(interval, now);
        }
        while self.0.len() > ENTRIES_MAX
            && let Some(first) = self.0.values().min().copied()
        {
            self.0.retain(|_, debt| debt.at(now) > first.at(now));
        }
    }
}

fn limits(address: IpAddr, user: &str) -> [(Key, (u32, Duration)); 2] {
    // Throttle IPv6 addresses by their /64 prefix, because one client usually controls a whole /64.
    let address = match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    };
    [
        ((address, Some(user.to_owned())), PER_USER),
        ((address, None), PER_ADDRESS),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn failed_logins_temporarily_throttle_one_user_at_one_address() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        for _ in 0..10 {
            assert_eq!(throttle.wait(ip("fd00::1"), "ada", now), None);
            throttle.fail(ip("fd00::1"), "ada", now);
        }
        assert_eq!(throttle.wait(ip("fd00::2"), "ada", now), Some(PER_USER.1));
        assert_eq!(throttle.wait(ip("fd00::1"), "ada", now + PER_USER.1), None);
        assert_eq!(throttle.wait(ip("fd00::1"), "bob", now), None);
        assert_eq!(throttle.wait(ip("fd01::1"), "ada", now), None);
    }

    #[test]
    fn failed_logins_for_many_users_throttle_the_client_address() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        for user in 0..100 {
            throttle.fail(ip("10.0.0.1"), &user.to_string(), now);
        }
        assert!(throttle.wait(ip("::ffff:10.0.0.1"), "ada", now).is_some());
    }

    #[test]
    fn failed_logins_from_many_addresses_neither_exhaust_memory_nor_evict_a_throttled_client() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        for _ in 0..10 {
            throttle.fail(ip("10.0.0.1"), "ada", now);
        }
        for address in 0..10_000_u32 {
            throttle.fail(address.to_be_bytes().into(), "ada", now);
        }
        assert!(throttle.0.len() <= ENTRIES_MAX);
        assert!(throttle.wait(ip("10.0.0.1"), "ada", now).is_some());
    }
}
