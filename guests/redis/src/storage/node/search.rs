//! Finds an entry or a link in one node.
//!
//! Entries vary in length, so a search reads them in order. It starts at the node's bookmark unless
//! the target lies before that.

use std::cmp::Ordering;
use std::ops::Range;

use super::{Entry, Link, Node};
use crate::storage::codec::Reader;

/// How an entry is looked up.
#[derive(Clone, Copy)]
pub(crate) enum Target<'a> {
    /// Looks up an entry by its index in the tree.
    Rank(usize),
    /// Looks up an entry by key, in a sorted tree.
    Key(&'a [u8]),
    /// Looks up an entry by key, in a tree that is a single unsorted leaf. A new entry is appended.
    Unsorted(&'a [u8]),
}

/// The result of looking up an entry in a leaf.
pub(crate) struct Place<'a> {
    /// The entry's byte range. For a missing entry, an empty range at its insertion point.
    pub(crate) span: Range<usize>,
    pub(crate) rank: usize,
    pub(crate) entry: Option<Entry<'a>>,
}

/// The start of an entry, or the end of the node.
#[derive(Clone, Copy, Default)]
pub(super) struct Position {
    pub(super) offset: usize,
    /// The number of leaf entries before it, at or below the node.
    rank: usize,
}

impl Node {
    /// Looks for `target` in a leaf.
    pub(crate) fn find(&self, target: Target) -> Place<'_> {
        let gap = |offset, rank| Place {
            span: offset..offset,
            rank,
            entry: None,
        };
        let position = match target {
            Target::Rank(rank) if rank >= self.count => None,
            Target::Unsorted(key) => self.seek_unsorted(key),
            _ => Some(self.seek(target, |_| 1)),
        };
        let found = position.and_then(|at| Some((at.rank, self.entry_at(at.offset)?)));
        let Some((rank, (span, entry))) = found else {
            return gap(self.size(), self.count);
        };
        let order = match target {
            Target::Key(key) => compare(entry.key, key),
            Target::Rank(_) | Target::Unsorted(_) => Ordering::Equal,
        };
        match order {
            Ordering::Less => gap(span.end, rank + 1),
            Ordering::Equal => Place {
                span,
                rank,
                entry: Some(entry),
            },
            Ordering::Greater => gap(span.start, rank),
        }
    }

    /// The link to the child in which `target` belongs.
    pub(crate) fn link_to(&self, target: Target) -> Option<Link> {
        let Position { offset, rank } =
            self.seek(target, |value| Reader(value).size().unwrap_or(0));
        self.link_at(offset, rank)
    }

    fn seek_unsorted(&self, key: &[u8]) -> Option<Position> {
        let mut entries = self.spans().zip(0..);
        let ((span, _), rank) = entries.find(|((_, entry), _)| compare(entry.key, key).is_eq())?;
        Some(Position {
            offset: span.start,
            rank,
        })
    }

    /// The last entry that is not after `target`, or else the first. `weight` gives the number of
    /// leaf entries that a value stands for.
    fn seek(&self, target: Target, weight: impl Fn(&[u8]) -> usize) -> Position {
        match target {
            Target::Rank(wanted) => self.last_where(weight, |_, rank| rank <= wanted),
            Target::Key(wanted) | Target::Unsorted(wanted) => {
                self.last_where(weight, |key, _| compare(key, wanted).is_le())
            }
        }
    }

    /// The last entry whose key and rank pass `accepts`, or else the first.
    fn last_where(
        &self,
        weight: impl Fn(&[u8]) -> usize,
        accepts: impl Fn(&[u8], usize) -> bool,
    ) -> Position {
        let mut last = self.bookmark.get();
        if last.offset > 0
            && self.entry_at(last.offset).is_none_or(|(_, entry)| !accepts(entry.key, last.rank))
        {
            last = Position::default();
        }
        let mut reader = Reader(self.bytes.get(last.offset..).unwrap_or_default());
        // The first key needs no check.
        reader.bytes();
        while let Some(value) = reader.bytes() {
            let (offset, rank) = (self.size() - reader.0.len(), last.rank + weight(value));
            match reader.bytes() {
                Some(key) if accepts(key, rank) => last = Position { offset, rank },
                _ => break,
            }
        }
        self.bookmark.set(last);
        last
    }
}

/// Compares keys like `Ord`, but eight bytes at a time and without a call.
#[inline(always)]
pub(super) fn compare(mut a: &[u8], mut b: &[u8]) -> Ordering {
    if let (Some(x), Some(y)) = (a.first(), b.first())
        && x != y
    {
        return x.cmp(y);
    }
    while let (Some((x, a_rest)), Some((y, b_rest))) =
        (a.split_first_chunk(), b.split_first_chunk())
    {
        let (x, y) = (u64::from_le_bytes(*x), u64::from_le_bytes(*y));
        if x != y {
            // WebAssembly cannot swap bytes in one instruction, so mask the first that differs.
            let byte = 0xff << ((x ^ y).trailing_zeros() & !7);
            return (x & byte).cmp(&(y & byte));
        }
        (a, b) = (a_rest, b_rest);
    }
    a.iter().cmp(b)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        vec(any::<u8>(), 0..20)
    }

    proptest! {
        #[test]
        fn keys_compare_like_slices(shared in bytes(), ends in [bytes(), bytes()]) {
            let [a, b] = ends.map(|end| [shared.clone(), end].concat());
            prop_assert_eq!(compare(&a, &b), a.cmp(&b));
        }

        #[test]
        fn search_does_not_depend_on_earlier_searches(
            steps in vec(([0..30_u8, 0..30, 0..30], bytes()), 1..50),
        ) {
            let mut leaf = Node::default();
            for ([changed, earlier, wanted], value) in steps {
                let span = leaf.find(Target::Key(&[changed])).span;
                leaf.find(Target::Key(&[earlier]));
                let entry = Entry { key: &[changed], value: &value };
                leaf.splice(span, &Node::leaf((value.len() > 5).then_some(entry)));
                let rank = leaf.entries().filter(|entry| entry.key < &[wanted]).count();
                prop_assert_eq!(leaf.find(Target::Key(&[wanted])).rank, rank);
            }
        }
    }
}
