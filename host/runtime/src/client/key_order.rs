//! What keeps the commands of one connection on the same key in order, where some run later than they were sent off.

use std::collections::BTreeMap;

/// So many keys are remembered of a connection; then it is waited until all its commands are answered.
const LOOKING_KEYS_MAX: usize = 64 * 1024;

/// Commands of a connection that may run later than they were sent off. A command that comes after one of them must not overtake
/// it on the same key.
#[derive(Default)]
pub(crate) struct KeyOrder {
    /// By the hash of the key, and whether the command writes.
    keys: BTreeMap<u64, bool>,
    /// The key of the last one, unless an earlier one has it too.
    only_one: Option<u64>,
    /// One of them has several keys.
    several: bool,
    /// The epoch at which those of strong services were routed.
    epoch: Option<u64>,
}

impl KeyOrder {
    /// Whether a command on that key has to wait until those before it are answered.
    pub(crate) fn blocks(&self, hash: u64, writes: bool, several: bool) -> bool {
        let earlier = self.keys.get(&hash);
        let meets = earlier.is_some_and(|wrote| *wrote || writes);
        let full = self.keys.len() >= LOOKING_KEYS_MAX;
        meets || self.several || full || (several && !self.keys.is_empty())
    }

    /// Whether a strong command that is routed at `epoch` has to wait for those before it, which
    /// may be on their way from an earlier primary.
    pub(crate) fn crosses_epoch(&mut self, epoch: u64) -> bool {
        *self.epoch.get_or_insert(epoch) != epoch
    }

    /// Whether the command that was remembered last is the only one on that key.
    pub(crate) fn is_only_one(&self, hash: u64) -> bool {
        self.only_one == Some(hash)
    }

    /// Remembers a command.
    pub(crate) fn add(&mut self, hash: u64, writes: bool, several: bool) {
        let before = self.keys.len();
        *self.keys.entry(hash).or_default() |= writes;
        self.only_one = (self.keys.len() > before).then_some(hash);
        self.several |= several;
    }

    /// Every command has been answered.
    pub(crate) fn clear(&mut self) {
        self.keys.clear();
        self.only_one = None;
        self.several = false;
        self.epoch = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_never_pauses_is_paused_before_too_many_of_its_keys_are_remembered() {
        let mut key_order = KeyOrder::default();
        let sent = (0..).take_while(|key| {
            let goes = !key_order.blocks(*key, false, false);
            if goes {
                key_order.add(*key, false, false);
            }
            goes
        });
        assert_eq!(sent.count(), LOOKING_KEYS_MAX);
        key_order.clear();
        assert!(!key_order.blocks(0, true, true));
    }
}
