//! The ring: which node owns which partition, at one epoch.
//!
//! Defines node names and the ring's invariant: exactly one owner per partition. Choosing owners
//! and tracking liveness happen elsewhere. See `preflist.rs` and `coverage.rs` for queries on a
//! ring.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::hash::HashId;

use crate::index::{PartitionId, RingSize};

/// Why a node name or a ring was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RingError {
    /// A node name is empty or too long.
    #[error(
        "node name has {found} characters, but must have 1 to {}",
        NodeName::CHARS_MAX
    )]
    NameLength {
        /// The name's length.
        found: usize,
    },
    /// A node name has a character that would be confusing in a path, a table or a log.
    #[error(
        "node name has the invalid character {found:?} at position {at}; use visible ASCII except \
         slashes, backslashes and quotes"
    )]
    NameCharacter {
        /// The first forbidden character.
        found: char,
        /// The character's byte offset.
        at: usize,
    },
    /// The number of owners differs from the number of partitions.
    #[error(
        "the ring is corrupt: it has {size} partitions but {owners} owner entries; fetch it from \
         another node"
    )]
    OwnerCount {
        /// The ring size.
        size: RingSize,
        /// The number of owner entries.
        owners: usize,
    },
}

/// The name that identifies a node, such as `a@10.0.0.1:7100`. The name may look like an address,
/// but it is not used as one.
///
/// A name has 1 to 128 visible ASCII characters, excluding slashes, backslashes and quotes. Clones
/// share the text.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct NodeName(Arc<str>);

impl NodeName {
    /// The longest name, in characters.
    pub const CHARS_MAX: usize = 128;

    /// Validates a node name.
    ///
    /// # Errors
    /// Fails on a forbidden character or an invalid length.
    pub fn new(name: &str) -> Result<NodeName, RingError> {
        let allowed = |c: char| c.is_ascii_graphic() && !matches!(c, '/' | '\\' | '"' | '\'' | '`');
        if let Some((at, found)) = name.char_indices().find(|&(_, c)| !allowed(c)) {
            return Err(RingError::NameCharacter { found, at });
        }
        if name.is_empty() || name.len() > Self::CHARS_MAX {
            return Err(RingError::NameLength { found: name.len() });
        }
        Ok(NodeName(name.into()))
    }

    /// The name's text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl FromStr for NodeName {
    type Err = RingError;

    fn from_str(name: &str) -> Result<NodeName, RingError> {
        NodeName::new(name)
    }
}

impl TryFrom<String> for NodeName {
    type Error = RingError;

    fn try_from(name: String) -> Result<NodeName, RingError> {
        NodeName::new(&name)
    }
}

impl From<NodeName> for String {
    fn from(name: NodeName) -> String {
        name.as_str().to_owned()
    }
}

/// The owner of each partition, and the hash function that maps keys to partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Parts")]
pub struct Ring {
    size: RingSize,
    hash: HashId,
    /// One owner per partition, in ring order.
    owners: Vec<NodeName>,
    epoch: u64,
}

impl Ring {
    /// The first ring of a cluster: one node owns everything, at epoch 1.
    #[must_use]
    pub fn single(node: NodeName, size: RingSize, hash: HashId) -> Ring {
        let owners = vec![node; size.get().into()];
        Ring {
            size,
            hash,
            owners,
            epoch: 1,
        }
    }

    /// Creates a ring with the given owners, one for each partition in ring order.
    ///
    /// # Errors
    /// Fails if the number of owners differs from the ring size.
    pub fn new(
        size: RingSize,
        hash: HashId,
        owners: Vec<NodeName>,
        epoch: u64,
    ) -> Result<Ring, RingError> {
        if owners.len() != usize::from(size.get()) {
            let owners = owners.len();
            return Err(RingError::OwnerCount { size, owners });
        }
        Ok(Ring {
            size,
            hash,
            owners,
            epoch,
        })
    }

    /// The number of partitions.
    #[must_use]
    pub fn size(&self) -> RingSize {
        self.size
    }

    /// How keys are hashed.
    #[must_use]
    pub fn hash(&self) -> HashId {
        self.hash
    }

    /// The version of this ring; grows with every change of ownership.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// All owners, in ring order.
    #[must_use]
    pub fn owners(&self) -> &[NodeName] {
        &self.owners
    }

    /// The owner of a partition.
    ///
    /// # Panics
    /// If the partition is not on this ring. Validate untrusted ids with [`RingSize::partition`].
    #[must_use]
    pub fn owner(&self, partition: PartitionId) -> &NodeName {
        let owner = self.owners.get(usize::from(partition.number()));
        match owner.filter(|_| self.size.contains(partition)) {
            Some(owner) => owner,
            None => unreachable!(
                "partition {partition} is not on this ring of {} partitions",
                self.size
            ),
        }
    }

    /// Whether a node owns a partition; always false for a partition of another ring.
    #[must_use]
    pub fn is_owner(&self, node: &NodeName, partition: PartitionId) -> bool {
        self.size.contains(partition) && self.owner(partition) == node
    }

    /// Changes the owner of a partition, but not the epoch.
    pub(crate) fn set_owner(&mut self, partition: PartitionId, owner: NodeName) {
        if let Some(place) = self.owners.get_mut(usize::from(partition.number())) {
            *place = owner;
        }
    }

    pub(crate) fn set_epoch(&mut self, epoch: u64) {
        self.epoch = epoch;
    }

    /// The partitions a node owns, in ring order.
    pub fn partitions_of(&self, node: &NodeName) -> impl Iterator<Item = PartitionId> {
        let owned = self.size.partitions().zip(&self.owners);
        owned
            .filter(move |(_, owner)| *owner == node)
            .map(|(partition, _)| partition)
    }

    /// The nodes that own at least one partition.
    #[must_use]
    pub fn nodes(&self) -> BTreeSet<&NodeName> {
        self.owners.iter().collect()
    }

    /// Assigns each owning node a short label for drawing the ring. The nodes are sorted by name
    /// and labelled a to z, then aa, ab and so on.
    #[must_use]
    pub fn letters(&self) -> BTreeMap<NodeName, String> {
        let nodes = self.nodes().into_iter().cloned();
        nodes.zip((0..).map(letters_of)).collect()
    }
}

/// Converts a number to letters, like spreadsheet columns: 0 is a, 25 is z, 26 is aa.
fn letters_of(mut number: u32) -> String {
    let mut letters = Vec::new();
    loop {
        letters.extend(char::from_digit(number % 26 + 10, 36));
        match (number / 26).checked_sub(1) {
            Some(rest) => number = rest,
            None => return letters.into_iter().rev().collect(),
        }
    }
}

/// The serialized form of a ring, whose invariant is not yet checked.
#[derive(Deserialize)]
struct Parts {
    size: RingSize,
    hash: HashId,
    owners: Vec<NodeName>,
    epoch: u64,
}

impl TryFrom<Parts> for Ring {
    type Error = RingError;

    fn try_from(parts: Parts) -> Result<Ring, RingError> {
        Ring::new(parts.size, parts.hash, parts.owners, parts.epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> NodeName {
        NodeName::new(text).unwrap()
    }

    fn size(partitions: u32) -> RingSize {
        RingSize::new(partitions).unwrap()
    }

    #[test]
    fn node_names_are_visible_ascii() {
        let longest = "n".repeat(128);
        for allowed in ["a", "a@10.0.0.1:7100", "[::1]:7100", longest.as_str()] {
            assert_eq!(name(allowed).to_string(), allowed);
        }
        for refused in [
            "a b", "a\n", "a/b", "a\\b", "a\"", "a'", "a`", "\u{e9}", "\u{7f}",
        ] {
            let error = NodeName::new(refused).unwrap_err();
            assert!(
                matches!(error, RingError::NameCharacter { .. }),
                "{refused:?}"
            );
        }
        let too_long = "n".repeat(129);
        for (refused, found) in [("", 0), (too_long.as_str(), 129)] {
            assert_eq!(NodeName::new(refused), Err(RingError::NameLength { found }));
        }
        assert_eq!(
            NodeName::new("a/b").unwrap_err().to_string(),
            "node name has the invalid character '/' at position 1; use visible ASCII except \
             slashes, backslashes and quotes"
        );
    }

    #[test]
    fn the_only_node_of_a_new_ring_owns_every_partition() {
        let ring = Ring::single(name("a"), size(8), HashId::V1);
        assert_eq!(ring.epoch(), 1);
        assert!(
            ring.size()
                .partitions()
                .all(|p| ring.owner(p) == &name("a"))
        );
        assert_eq!(ring.partitions_of(&name("a")).count(), 8);
        assert_eq!(ring.partitions_of(&name("b")).count(), 0);
    }

    #[test]
    fn a_ring_has_one_owner_for_each_partition() {
        let error = Ring::new(size(8), HashId::V1, vec![name("a"); 7], 1).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the ring is corrupt: it has 8 partitions but 7 owner entries; fetch it from another \
             node"
        );
    }

    #[test]
    #[should_panic(expected = "partition 8 is not on this ring of 8 partitions")]
    fn owner_lookup_panics_if_the_partition_number_is_out_of_range() {
        let ring = Ring::single(name("a"), size(8), HashId::V1);
        let _ = ring.owner(PartitionId::from_id(8));
    }

    #[test]
    fn node_letters_are_assigned_in_name_order_and_continue_with_aa_after_z() {
        let owners: Vec<NodeName> = (0..1024)
            .map(|i| name(&format!("n{:04}", i % 800)))
            .collect();
        let ring = Ring::new(size(1024), HashId::V1, owners, 1).unwrap();
        let letters = ring.letters();
        let table = [
            (0, "a"),
            (25, "z"),
            (26, "aa"),
            (27, "ab"),
            (701, "zz"),
            (702, "aaa"),
        ];
        for (node, expected) in table {
            assert_eq!(letters[&name(&format!("n{node:04}"))], expected);
        }
        assert_eq!(letters.len(), 800);
    }

    #[test]
    fn deserializing_a_ring_validates_it() {
        let config = bincode::config::standard();
        let ring = Ring::single(name("a"), size(8), HashId::EtfSha1);
        let bytes = bincode::serde::encode_to_vec(&ring, config).unwrap();
        let (read, _): (Ring, usize) = bincode::serde::decode_from_slice(&bytes, config).unwrap();
        assert_eq!(read, ring);
        let table = [
            (8_u32, vec!["a"; 7]),
            (9, vec!["a"; 9]),
            (8, vec!["a/b"; 8]),
        ];
        for (size, owners) in table {
            let parts = (size, 0_u32, owners, 1_u64);
            let bytes = bincode::serde::encode_to_vec(&parts, config).unwrap();
            let read: Result<(Ring, usize), _> = bincode::serde::decode_from_slice(&bytes, config);
            assert!(read.is_err());
        }
    }
}
