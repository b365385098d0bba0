//! Decides when a command has to wait for the earlier commands of its connection.
//!
//! A vnode preserves the order of commands that reach it by the same route with the same read
//! quorum (`vnode::order`). The connection must preserve the order in the other cases: when the
//! route or the quorum changes, and when a command may be rerouted after it was sent.

use std::collections::BTreeMap;

/// Maximum keys tracked per connection. At the limit, the connection waits until all its commands
/// are answered.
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
    /// How the in-flight commands use each key, by the hash of the key.
    keys: BTreeMap<u64, KeyUse>,
    /// The key hash of the latest tracked command, if no other tracked command uses that key.
    only_one: Option<u64>,
    /// Whether some tracked command has several keys.
    several: bool,
    /// The routing table version that was used to send the in-flight commands.
    routes: Option<u64>,
}

impl KeyOrder {
    /// Whether the next command, whose key has this hash, must wait until the earlier commands are
    /// answered.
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

    /// Whether the most recently added command is the only tracked command with the key hash
    /// `hash`.
    pub(crate) fn is_only_one(&self, hash: u64) -> bool {
        self.only_one == Some(hash)
    }

    /// Records how a command uses its key. Call this for a command that does not have to wait for
    /// an earlier command.
    pub(crate) fn add(&mut self, hash: u64, next: KeyUse) {
        self.only_one = self.keys.insert(hash, next).is_none().then_some(hash);
        self.several |= next.several;
    }

    /// Forgets all tracked keys and routes. Call this once every command has been answered.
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
    fn next_command_waits_once_a_connection_tracks_the_maximum_number_of_keys() {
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
    fn command_waits_for_earlier_conflicting_commands_on_the_same_key() {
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
