//! Decides when a command has to wait for the earlier ones of its connection.
//!
//! A vnode keeps the order of the commands that reach it by one route with one read quorum
//! (`vnode::order`). The connection covers the rest: changes of route or quorum, and commands that
//! may be routed again after they were sent.

use std::collections::BTreeMap;

/// Maximum keys tracked per connection. At the limit, it waits until all its commands are answered.
const TRACKED_KEYS_MAX: usize = 64 * 1024;

/// How a command uses its key.
#[derive(Clone, Copy, Default)]
pub(crate) struct KeyUse {
    /// The command must not be in flight together with another command on the same key.
    pub(crate) is_exclusive: bool,
    pub(crate) read_quorum: u8,
    /// The command has more than one key.
    pub(crate) several: bool,
}

/// Tracks a connection's in-flight commands that later commands could overtake.
#[derive(Default)]
pub(crate) struct KeyOrder {
    /// By the hash of the key.
    keys: BTreeMap<u64, KeyUse>,
    /// The key hash of the latest command, unless an earlier command has the same key.
    only_one: Option<u64>,
    /// Some tracked command has several keys.
    several: bool,
    /// The version of the routes by which the commands in flight were sent.
    routes: Option<u64>,
}

impl KeyOrder {
    /// Whether a command on that key has to wait until those before it are answered.
    pub(crate) fn blocks(&self, hash: u64, next: KeyUse) -> bool {
        let meets = self.keys.get(&hash).is_some_and(|earlier| {
            earlier.is_exclusive || next.is_exclusive || earlier.read_quorum != next.read_quorum
        });
        let full = self.keys.len() >= TRACKED_KEYS_MAX;
        meets || self.several || full || (next.several && !self.keys.is_empty())
    }

    /// Whether the routes have changed since the in-flight commands were sent. If so, the next
    /// command must wait for them, since they may have gone to another node.
    pub(crate) fn changes_routes(&mut self, version: u64) -> bool {
        *self.routes.get_or_insert(version) != version
    }

    /// Whether the most recently added command is the only tracked one on that key.
    pub(crate) fn is_only_one(&self, hash: u64) -> bool {
        self.only_one == Some(hash)
    }

    /// Tracks a command that is not blocked.
    pub(crate) fn add(&mut self, hash: u64, next: KeyUse) {
        self.only_one = self.keys.insert(hash, next).is_none().then_some(hash);
        self.several |= next.several;
    }

    /// Resets the tracking, once every command has been answered.
    pub(crate) fn clear(&mut self) {
        self.keys.clear();
        self.only_one = None;
        self.several = false;
        self.routes = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_block_once_the_tracked_key_limit_is_reached() {
        let mut key_order = KeyOrder::default();
        let sent = (0..).take_while(|key| {
            let goes = !key_order.blocks(*key, KeyUse::default());
            if goes {
                key_order.add(*key, KeyUse::default());
            }
            goes
        });
        assert_eq!(sent.count(), TRACKED_KEYS_MAX);
        key_order.clear();
        assert!(!key_order.blocks(0, KeyUse::default()));
    }

    #[test]
    fn only_reads_with_the_same_quorum_and_route_overlap_on_a_key() {
        let using = |is_exclusive, read_quorum| KeyUse {
            is_exclusive,
            read_quorum,
            several: false,
        };
        let mut key_order = KeyOrder::default();
        key_order.add(1, using(false, 2));
        assert!(!key_order.blocks(1, using(false, 2)) && !key_order.blocks(2, using(true, 1)));
        assert!(key_order.blocks(1, using(true, 2)) && key_order.blocks(1, using(false, 1)));
        let changes = [7, 7, 8].map(|version| key_order.changes_routes(version));
        assert_eq!(changes, [false, false, true]);
    }
}
