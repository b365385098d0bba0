//! Confines a command to the tags of its own keys, and of the rows that its scans return.
//!
//! Whether another tag shares the command's range depends on its hash and on the ring size. A check
//! of the range alone would let a guest's mistake commit for a few keys and fail for the others.

use std::collections::BTreeSet;

use vnode_protocol::descriptor::CommandKind;
use vnode_ring::HashId;

use super::Transaction;
use super::deferred::Deferrals;
use crate::{CommandRef, Refusal};

/// The tags that the running command may access, by their hashes.
#[derive(Default)]
pub(crate) struct Confinement {
    /// Whether the guest is running a command that is confined.
    is_active: bool,
    /// The tags of the command's keys, sorted.
    own: Vec<u64>,
    scanned: BTreeSet<u64>,
}

impl Confinement {
    /// Begins or ends the confinement to the recorded tags.
    #[inline]
    pub(crate) fn set_active(&mut self, is_confined: bool) {
        self.is_active = is_confined;
        if !self.scanned.is_empty() {
            self.scanned.clear();
        }
    }
}

impl Transaction {
    /// Records the tags of a command that has just begun. They determine what it may access, where
    /// its effects are stored, and which tags it may block on. Returns whether to confine it.
    /// `effects` is `None` for a guest that has none.
    pub(crate) fn record_tags(
        &mut self,
        command: &CommandRef<'_>,
        mut effects: Option<&mut Deferrals>,
    ) -> bool {
        let guest = self.values.guest();
        // A data server checks its scripts' keys itself, and evicts keys that it sampled earlier.
        let is_confined = self.placement.hash != HashId::Single && guest.server().is_none();
        if !is_confined && effects.is_none() {
            return false;
        }
        if let Some(effects) = &mut effects {
            effects.owner = None;
            effects.awaitable.clear();
        }
        let Some(spec) = command.spec(guest.descriptor()) else {
            return false;
        };
        let words = command.args.len() + 1;
        let word = |position| command.word(position);
        let keys = || guest.syntax(&spec.name).keys(spec, words, word);
        let mut hash = |key: &[u8]| self.last_tag.of(&self.placement, key);
        if is_confined {
            let prefix = spec.keys.as_ref().map_or("", |keys| &keys.prefix);
            self.confinement.own.clear();
            for key in keys() {
                self.confinement.own.push(match prefix {
                    "" => hash(key),
                    _ => hash(&[prefix.as_bytes(), key].concat()),
                });
            }
            self.confinement.own.sort_unstable();
        }
        if let Some(effects) = effects {
            let is_write = spec.kind == CommandKind::Write;
            if is_write {
                let fixed = spec.key_positions(words).next().and_then(word);
                effects.owner = fixed.or_else(|| keys().next()).map(&mut hash);
            }
            if (is_write || spec.kind == CommandKind::Read) && guest.may_wait(&spec.name) {
                effects.awaitable.extend(keys().map(hash));
            }
        }
        is_confined
    }

    /// Lets the running command use a key that its scan has returned.
    pub(crate) fn allow_scanned(&mut self, key: &[u8]) {
        if self.confinement.is_active {
            let hash = self.last_tag.of(&self.placement, key);
            self.confinement.scanned.insert(hash);
        }
    }

    pub(super) fn check_place(&self, hash: u64, key: &[u8]) -> Result<(), Refusal> {
        let there = self.replica.ring_size().range_of(hash);
        if there != self.scope.range || !self.may_access_tag(hash) {
            return Err(Refusal::OtherPlace {
                key: String::from_utf8_lossy(key).into_owned(),
                here: self.scope.range,
                there,
            });
        }
        Ok(())
    }

    /// The hash of the private rows that every command of the range can access.
    pub(crate) fn range_hash(&self) -> u64 {
        match self.placement.hash {
            HashId::Single => self.placement.hash_of(b""),
            _ => self.replica.ring_size().hash_range(self.scope.range).0,
        }
    }

    /// Whether the running command may access the tag with this hash, which is in its range.
    #[inline]
    fn may_access_tag(&self, hash: u64) -> bool {
        !self.confinement.is_active
            || self.confinement.own.binary_search(&hash).is_ok()
            || hash == self.range_hash()
            || self.confinement.scanned.contains(&hash)
    }
}
