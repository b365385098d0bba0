//! Confines a command to the tags of its own keys.
//!
//! Whether another tag shares the command's range depends on its hash and on the ring size. A check
//! of the range alone would let a guest's mistake commit for a few keys and fail for the others.

use vnode_ring::HashId;

use super::VnodeState;
use crate::CommandRef;

/// The tags that the running command may access.
#[derive(Default)]
pub(super) struct Confinement {
    is_active: bool,
    /// The hashes of the tags, sorted.
    tags: Vec<u64>,
}

impl VnodeState {
    /// Confines a command that has just begun. With single placement every key stays accessible.
    pub(crate) fn confine(&mut self, command: &CommandRef<'_>) {
        if self.placement.hash == HashId::Single {
            return;
        }
        let guest = self.values.guest();
        let Some(spec) = command.spec(guest.descriptor()) else {
            return;
        };
        let prefix = spec.keys.as_ref().map_or("", |keys| &keys.prefix);
        let word = |position| command.word(position);
        let syntax = guest.syntax(&spec.name);
        let tags = &mut self.confinement.tags;
        tags.clear();
        for key in syntax.keys(spec, command.args.len() + 1, word) {
            tags.push(match prefix {
                "" => self.last_tag.of(&self.placement, key),
                _ => self.placement.hash_of(&[prefix.as_bytes(), key].concat()),
            });
        }
        tags.sort_unstable();
        self.confinement.is_active = true;
    }

    /// Allows access to every tag of the range.
    #[inline]
    pub(crate) fn lift_confinement(&mut self) {
        self.confinement.is_active = false;
    }

    /// Whether the running command may access the tag with this hash, which is in its range.
    #[inline]
    pub(super) fn may_access_tag(&self, hash: u64) -> bool {
        let Confinement { is_active, tags } = &self.confinement;
        !is_active || tags.binary_search(&hash).is_ok() || hash == self.range_hash()
    }
}
