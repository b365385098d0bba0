//! Decides when a command has to wait for the earlier ones of its connection.
//!
//! A vnode keeps the order of the commands that reach it by one route with one read quorum
//! (`vnode::order`). The connection covers the rest: changes of route or quorum, and commands that
//! may be routed again after they were sent.

use std::collections::BTreeMap;

/// So many keys are remembered of a connection; then it is waited until all its commands are answered.
const LOOKING_KEYS_MAX: usize = 64 * 1024;

/// How a command uses its key.
#[derive(Clone, Copy, Default)]
pub(crate) struct KeyUse {
    /// It may not be in flight together with another command on that key.
    pub(crate) is_exclusive: bool,
    pub(crate) read_quorum: u8,
    /// It has further keys.
    pub(crate) several: bool,
}

/// The commands of a connection that may run later than they were sent off.
#[derive(Default)]
pub(crate) struct KeyOrder {
    /// By the hash of the key.
    keys: BTreeMap<u64, KeyUse>,
    /// The key of the last one, unless an earlier one has it too.
    only_one: Option<u64>,
    /// One of them has several keys.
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
        let full = self.keys.len() >= LOOKING_KEYS_MAX;
        meets || self.several || full || (next.several && !self.keys.is_empty())
    }

    /// Whether a command that is sent by this version of the routes has to wait for those before
    /// it, which may have gone to another node.
    pub(crate) fn changes_routes(&mut self, version: u64) -> bool {
        *self.routes.get_or_insert(version) != version
    }

    /// Whether the command that was remembered last is the only one on that key.
    pub(crate) fn is_only_one(&self, hash: u64) -> bool {
        self.only_one == Some(hash)
    }

    /// Remembers a command that nothing blocks.
    pub(crate) fn add(&mut self, hash: u64, next: KeyUse) {
        self.only_one = self.keys.insert(hash, next).is_none().then_some(hash);
        self.several |= next.several;
    }

    /// Every command has been answered.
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
    fn a_client_that_never_pauses_is_paused_before_too_many_of_its_keys_are_remembered() {
        let mut key_order = KeyOrder::default();
        let sent = (0..).take_while(|key| {
            let goes = !key_order.blocks(*key, KeyUse::default());
            if goes {
                key_order.add(*key, KeyUse::default());
            }
            goes
        });
        assert_eq!(sent.count(), LOOKING_KEYS_MAX);
        key_order.clear();
        assert!(!key_order.blocks(0, KeyUse::default()));
    }

    #[test]
    fn only_reads_with_one_quorum_and_route_are_in_flight_together() {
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
