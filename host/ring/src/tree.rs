//! Hash trees: find where two replicas of a range differ, without sending all of its rows.
//!
//! A tree covers one range of one vnode. It is updated on every write, and can be built by a scan
//! while writes continue. This module does no I/O.
//!
//! Replicas compare roots, then leaves, then list the rows of the differing leaves, as in Dynamo
//! (DeCandia and others 2007, §4.7) and riak's `hashtree`. Unlike in riak, a leaf is the XOR of one
//! hash per row (the incremental hash of Bellare and Micciancio, 1997). A write therefore updates
//! the tree in constant time, and nothing needs rehashing later. This detects lost and corrupted
//! rows, but not an attacker who picks hashes that cancel out.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::index::{PartitionId, RingSize};
use crate::object::ObjectRef;

/// How many leaves a tree has. Part of the wire format.
pub const LEAVES: u16 = 1 << LEAF_BITS;

const LEAF_BITS: u32 = 10;
const LEAF_BYTES: usize = size_of::<u64>();
const FORMAT: u8 = 2;
const ENCODED_BYTES: usize = 1 + LEAVES as usize * LEAF_BYTES;

/// Why encoded leaves could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TreeError {
    /// The input has the wrong length.
    #[error(
        "cannot read the leaves of a hash tree: found {found} bytes instead of {ENCODED_BYTES}; \
         request the leaves again"
    )]
    Length {
        /// The input's length in bytes.
        found: usize,
    },
    /// The input starts with a format version that this build does not support.
    #[error(
        "cannot read the leaves of a hash tree: they have format {found}, but this build reads \
         format {FORMAT}; use a build that supports format {found}"
    )]
    UnknownFormat {
        /// The format number in the input.
        found: u8,
    },
}

/// The data that a tree needs about one row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TreeRow {
    /// The row's [`ObjectRef::digest`]. Rows with different keys must have different digests.
    pub digest: u64,
    /// Whether the object has a live value.
    pub live: bool,
}

impl From<&ObjectRef<'_>> for TreeRow {
    fn from(object: &ObjectRef<'_>) -> TreeRow {
        TreeRow {
            digest: object.digest(),
            live: object.is_live(),
        }
    }
}

/// The leaves of a range's hash tree, as replicas exchange them: [`LEAVES`] hashes, each covering
/// an equal part of the range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaves(Box<[u64]>);

impl Leaves {
    /// The leaf hashes for an empty range: all zero.
    fn empty() -> Leaves {
        Leaves(vec![0; LEAVES.into()].into())
    }

    /// The root hash: the XOR of all leaves. The leaves need no further hashing, because each row's
    /// key hash already determines which leaf it is in.
    #[must_use]
    pub fn root(&self) -> u64 {
        self.0.iter().fold(0, |root, leaf| root ^ leaf)
    }

    /// The indices of the leaves that differ between two replicas of a range, in ascending order.
    /// [`Tree::leaf_range`] gives the hashes that each leaf covers.
    #[must_use]
    pub fn differing(&self, other: &Leaves) -> Vec<u16> {
        let pairs = (0..).zip(self.0.iter().zip(&other.0));
        let differing = pairs.filter(|(_, (ours, theirs))| ours != theirs);
        differing.map(|(leaf, _)| leaf).collect()
    }

    /// Appends the format number and the leaves, each as 8 bytes little-endian.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.reserve(ENCODED_BYTES);
        out.push(FORMAT);
        out.extend(self.0.iter().flat_map(|leaf| leaf.to_le_bytes()));
    }

    /// Reads bytes made by [`Leaves::encode`].
    ///
    /// # Errors
    /// Refuses other formats and lengths, before anything is allocated.
    pub fn decode(bytes: &[u8]) -> Result<Leaves, TreeError> {
        let found = bytes.len();
        let (&format, leaves) = bytes.split_first().ok_or(TreeError::Length { found })?;
        if format != FORMAT {
            return Err(TreeError::UnknownFormat { found: format });
        }
        if found != ENCODED_BYTES {
            return Err(TreeError::Length { found });
        }
        let (leaves, _) = leaves.as_chunks();
        Ok(Leaves(
            leaves
                .iter()
                .map(|leaf| u64::from_le_bytes(*leaf))
                .collect(),
        ))
    }
}

/// The hash tree of one range of one vnode.
///
/// A tree is either complete or being built. While it is being built, a scan supplies rows in
/// ascending order of hash and key. A write updates the tree only if the scan has already passed
/// its row; otherwise the scan will read the new row later. A slow scan therefore never blocks
/// writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tree {
    /// The first hash of the range.
    first: u64,
    /// The number of low bits in a hash that do not affect which leaf it belongs to.
    leaf_shift: u32,
    leaves: Leaves,
    /// The number of live rows. It is negative only if a caller reported the change of a row that
    /// never existed.
    live: i64,
    progress: Progress,
}

/// The build progress of a hash tree: how much of its range has been scanned.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Progress {
    /// The tree is being built. `upto` is the last hash and row scanned, or `None` before the scan
    /// starts.
    Building {
        upto: Option<(u64, Through)>,
    },
    Complete,
}

/// How far the scan has progressed among the rows that share one hash.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Through {
    Key(Vec<u8>),
    /// All rows with the hash have been scanned.
    All,
}

impl Tree {
    /// Creates the complete hash tree of an empty range. The range is identified by the partition
    /// of its first replica, on a ring of `size`.
    #[must_use]
    pub fn new(size: RingSize, range: PartitionId) -> Tree {
        Tree::with(size, range, Progress::Complete)
    }

    /// Creates an incomplete tree for a scan to fill. Call [`Tree::advance`] and [`Tree::scanned`]
    /// for each page of rows, then [`Tree::finish`].
    #[must_use]
    pub fn building(size: RingSize, range: PartitionId) -> Tree {
        Tree::with(size, range, Progress::Building { upto: None })
    }

    fn with(size: RingSize, range: PartitionId, progress: Progress) -> Tree {
        let (first, last) = size.hash_range(range);
        // A range's width is a power of two, at least 2^52, and its first hash is a multiple of
        // that width.
        let range_bits = (last - first).count_ones();
        Tree {
            first,
            leaf_shift: range_bits.saturating_sub(LEAF_BITS),
            leaves: Leaves::empty(),
            live: 0,
            progress,
        }
    }

    /// Whether the tree covers all rows of its range.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.progress == Progress::Complete
    }

    /// The leaves; `None` while the tree is being built.
    #[must_use]
    pub fn leaves(&self) -> Option<&Leaves> {
        self.is_complete().then_some(&self.leaves)
    }

    /// The root hash, which is equal on replicas with equal rows; `None` while the tree is being
    /// built.
    #[must_use]
    pub fn root(&self) -> Option<u64> {
        self.leaves().map(Leaves::root)
    }

    /// How many rows have a live value; `None` while the tree is being built.
    #[must_use]
    pub fn live(&self) -> Option<u64> {
        let live = u64::try_from(self.live).unwrap_or_default();
        self.is_complete().then_some(live)
    }

    /// The inclusive range of hash prefixes that a leaf covers; `None` if there is no such leaf.
    #[must_use]
    pub fn leaf_range(&self, leaf: u16) -> Option<(u64, u64)> {
        if leaf >= LEAVES {
            return None;
        }
        let first = self.first + (u64::from(leaf) << self.leaf_shift);
        let width_less_one = (1 << self.leaf_shift) - 1;
        Some((first, first | width_less_one))
    }

    /// Records a write that changed the row of `key`, with hash prefix `hash`, from `old` to `new`;
    /// `None` means no row.
    ///
    /// Takes constant time. Rows outside the range, and rows that the scan has not reached, are
    /// ignored.
    pub fn update(&mut self, hash: u64, key: &[u8], old: Option<TreeRow>, new: Option<TreeRow>) {
        if self.counts(hash, key) {
            for row in [old, new].into_iter().flatten() {
                self.toggle(hash, row.digest);
            }
            let live = |row: Option<TreeRow>| i64::from(row.is_some_and(|row| row.live));
            self.live += live(new) - live(old);
        }
    }

    /// Moves the scan position to just after the row of `key`, or after all rows of `hash` if `key`
    /// is `None`. The position never moves backwards.
    ///
    /// From now on, writes to rows before this position update the tree. The caller must pass each
    /// newly covered row to [`Tree::scanned`] exactly once, as the row was at the time of this
    /// call. It may do so later, even after the row has changed. There are two ways to meet this
    /// rule:
    /// - Read a page and advance to its last row, with no write in between.
    /// - Advance to a chosen position (see [`Tree::leaf_range`]), take a snapshot, and read the
    ///   snapshot in the background.
    pub fn advance(&mut self, hash: u64, key: Option<&[u8]>) {
        if let Progress::Building { upto } = &mut self.progress {
            let through = key.map_or(Through::All, |key| Through::Key(key.to_vec()));
            let reached = Some((hash, through));
            if *upto < reached {
                *upto = reached;
            }
        }
    }

    /// Adds a row found by the scan; see [`Tree::advance`]. Rows outside the range are ignored.
    pub fn scanned(&mut self, hash: u64, row: TreeRow) {
        if self.leaf_of(hash).is_some() {
            self.toggle(hash, row.digest);
            self.live += i64::from(row.live);
        }
    }

    /// Marks the tree complete, once the scan has passed all rows of the range to
    /// [`Tree::scanned`].
    pub fn finish(&mut self) {
        self.progress = Progress::Complete;
    }

    /// The leaf of a hash prefix; `None` outside the range.
    fn leaf_of(&self, hash: u64) -> Option<usize> {
        let leaf = hash.checked_sub(self.first)? >> self.leaf_shift;
        let leaf = usize::try_from(leaf).ok()?;
        (leaf < LEAVES.into()).then_some(leaf)
    }

    /// The number of the leaf that covers a hash prefix; `None` outside the tree's range.
    #[doc(hidden)]
    #[must_use]
    pub fn leaf_number(&self, hash: u64) -> Option<u16> {
        self.leaf_of(hash)?.try_into().ok()
    }

    /// The leaf that an update with this hash prefix will change, so that callers can prefetch it.
    #[must_use]
    pub fn leaf(&self, hash: u64) -> Option<&u64> {
        self.leaves.0.get(self.leaf_of(hash)?)
    }

    /// Whether a write to this row must update the tree: the row is in the tree's range, and the
    /// scan has already passed it.
    fn counts(&self, hash: u64, key: &[u8]) -> bool {
        let scanned = match &self.progress {
            Progress::Complete => true,
            Progress::Building { upto: None } => false,
            Progress::Building {
                upto: Some((last, through)),
            } => match through {
                Through::Key(last_key) => (hash, key) <= (*last, last_key),
                Through::All => hash <= *last,
            },
        };
        scanned && self.leaf_of(hash).is_some()
    }

    /// Toggles a row in its leaf's hash: adds the row if absent, and removes it if present. The key
    /// is left out of the hash, because the digest includes dots and is therefore unique to the
    /// key.
    fn toggle(&mut self, hash: u64, digest: u64) {
        let leaf = self
            .leaf_of(hash)
            .and_then(|leaf| self.leaves.0.get_mut(leaf));
        if let Some(leaf) = leaf {
            *leaf ^= xxh3_64_with_seed(&hash.to_le_bytes(), digest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn size(partitions: u32) -> RingSize {
        RingSize::new(partitions).unwrap()
    }

    fn row(digest: u64) -> TreeRow {
        TreeRow { digest, live: true }
    }

    #[test]
    fn hash_tree_leaves_cover_the_range_without_gaps_and_each_row_updates_one_leaf() {
        for (partitions, range) in [(8, 0), (8, 1), (64, 28), (4096, 0), (4096, 4095)] {
            let (size, range) = (size(partitions), PartitionId::from_id(range));
            let mut tree = Tree::new(size, range);
            let (first, last) = size.hash_range(range);
            let mut next = Some(first);
            for leaf in 0..LEAVES {
                let (from, to) = tree.leaf_range(leaf).unwrap();
                assert_eq!(Some(from), next);
                next = to.checked_add(1);
                for hash in [from, to] {
                    let before = tree.leaves.clone();
                    tree.update(hash, b"k", None, Some(row(7)));
                    assert_eq!(tree.leaves.differing(&before), [leaf]);
                }
            }
            assert_eq!(next, last.checked_add(1), "the last leaf ends the range");
            assert_eq!(tree.leaf_range(LEAVES), None);

            let before = tree.clone();
            for outside in [first.wrapping_sub(1), last.wrapping_add(1)] {
                tree.update(outside, b"k", None, Some(row(7)));
                tree.scanned(outside, row(7));
            }
            assert_eq!(tree, before);
        }
    }

    #[test]
    fn undoing_a_write_restores_the_previous_hash_tree() {
        let mut tree = Tree::new(size(8), PartitionId::from_id(1));
        let empty = tree.clone();
        let dead = TreeRow {
            digest: 2,
            live: false,
        };
        tree.update(5, b"k", None, Some(row(1)));
        assert_eq!(tree.live(), Some(1));
        tree.update(5, b"k", Some(row(1)), Some(dead));
        assert_eq!(tree.live(), Some(0));
        assert_ne!(tree.root(), empty.root(), "a tombstone is a row");
        tree.update(5, b"k", Some(dead), None);
        assert_eq!(tree, empty);
    }

    #[test]
    fn tree_root_depends_on_both_the_key_hash_and_the_digest_of_a_row() {
        let root = |hash, digest| {
            let mut tree = Tree::new(size(8), PartitionId::from_id(1));
            tree.update(hash, b"k", None, Some(row(digest)));
            tree.root()
        };
        let roots = [root(1, 1), root(2, 1), root(1, 2), root(2, 2)];
        for (at, one) in roots.iter().enumerate() {
            assert!(roots[at + 1..].iter().all(|other| other != one));
        }
        // The root must never change, because nodes running different builds compare roots. The
        // expected value was computed independently.
        assert_eq!(root(1, 1), Some(0x8567_1091_eda7_5eb5));
    }

    #[test]
    fn hash_tree_leaves_with_a_wrong_format_or_length_are_rejected() {
        let mut tree = Tree::new(size(8), PartitionId::from_id(1));
        tree.update(5, b"k", None, Some(row(1)));
        let leaves = tree.leaves().unwrap();
        let mut bytes = Vec::new();
        leaves.encode(&mut bytes);
        assert_eq!(bytes.len(), 8193);
        assert_eq!(Leaves::decode(&bytes).as_ref(), Ok(leaves));

        let refusal = |bytes: &[u8]| Leaves::decode(bytes).unwrap_err();
        for length in [0, 1, 8192] {
            assert_eq!(
                refusal(&bytes[..length]),
                TreeError::Length { found: length }
            );
        }
        bytes.push(0);
        assert_eq!(
            refusal(&bytes).to_string(),
            "cannot read the leaves of a hash tree: found 8194 bytes instead of 8193; request the \
             leaves again"
        );
        bytes[0] = 1;
        assert_eq!(refusal(&bytes), TreeError::UnknownFormat { found: 1 });
    }

    #[test]
    fn an_incomplete_hash_tree_reports_no_root_row_count_or_leaves() {
        let mut tree = Tree::building(size(8), PartitionId::from_id(1));
        tree.advance(u64::MAX, None);
        assert_eq!(
            (tree.root(), tree.live(), tree.leaves()),
            (None, None, None)
        );
        tree.finish();
        assert_eq!(tree, Tree::new(size(8), PartitionId::from_id(1)));
    }
}
