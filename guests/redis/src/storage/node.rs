//! One B+tree node. It is searched and edited directly in its serialized form.
//!
//! A node is a sequence of key-value entries. Each entry of a branch node links to a child. Its key
//! is the separator between that child and the previous child. Its value holds the child's page
//! number and the number of entries in the child's subtree. The key of the first link is ignored.

mod search;

use std::cell::Cell;
use std::ops::Range;

pub(crate) use self::search::Target;
use self::search::{Position, compare};
use super::codec::{Reader, number_len, put_bytes, put_number};

/// The size in bytes above which a tree node is split, if it has enough entries.
pub(super) const PAGE_BYTES: usize = 1536;
/// The size of the trailer that ends a stored node. The trailer holds the node's entry count and
/// height.
const TRAILER_BYTES: usize = 5;

#[derive(Clone, Copy)]
pub(crate) struct Entry<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
}

/// A branch's reference to a child.
#[derive(Clone)]
pub(super) struct Link {
    pub(super) span: Range<usize>,
    pub(super) page: u64,
    /// The ranks of the entries in the child's subtree, relative to the parent's subtree.
    pub(super) ranks: Range<usize>,
}

impl Link {
    /// Converts a lookup in the parent branch into the equivalent lookup in this child, by making a
    /// rank relative to the child.
    pub(super) fn narrow<'a>(&self, target: Target<'a>) -> Target<'a> {
        match target {
            Target::Rank(rank) => Target::Rank(rank - self.ranks.start),
            by_key => by_key,
        }
    }
}

#[derive(Clone, Default)]
pub(super) struct Node {
    /// The node's height in the tree; 0 for a leaf.
    pub(super) height: u8,
    /// The number of entries in all leaves at or below this node.
    pub(super) count: usize,
    /// Whether this tree node differs from its stored form.
    pub(super) is_dirty: bool,
    bytes: Vec<u8>,
    /// Where the last search ended. A command often looks an entry up and then changes it.
    bookmark: Cell<Position>,
}

impl Node {
    pub(super) fn new(height: u8) -> Self {
        Self {
            height,
            is_dirty: true,
            ..Self::default()
        }
    }

    pub(super) fn leaf<'a>(entries: impl IntoIterator<Item = Entry<'a>>) -> Self {
        let mut leaf = Self::new(0);
        entries.into_iter().for_each(|entry| leaf.push(entry));
        leaf
    }

    pub(super) fn decode(mut bytes: Vec<u8>) -> Option<Self> {
        let (entries, &[count @ .., height]) = bytes.split_last_chunk::<TRAILER_BYTES>()?;
        bytes.truncate(entries.len());
        let count = u32::from_le_bytes(count) as usize;
        Some(Self {
            height,
            count,
            bytes,
            ..Self::default()
        })
    }

    pub(super) fn encode(mut self) -> Vec<u8> {
        self.bytes.extend(u32::try_from(self.count).unwrap_or(u32::MAX).to_le_bytes());
        self.bytes.push(self.height);
        self.bytes
    }

    pub(super) fn is_leaf(&self) -> bool {
        self.height == 0
    }

    pub(super) fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Iterates over the node's entries, each with its byte range in the node.
    fn spans(&self) -> impl Iterator<Item = (Range<usize>, Entry<'_>)> {
        self.spans_in(0..self.size())
    }

    fn spans_in(&self, span: Range<usize>) -> impl Iterator<Item = (Range<usize>, Entry<'_>)> {
        let end = span.end;
        let mut reader = Reader(self.bytes.get(span).unwrap_or_default());
        std::iter::from_fn(move || {
            let start = end - reader.0.len();
            let (key, value) = (reader.bytes()?, reader.bytes()?);
            Some((start..end - reader.0.len(), Entry { key, value }))
        })
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        self.spans().map(|(_, entry)| entry)
    }

    fn entry_at(&self, offset: usize) -> Option<(Range<usize>, Entry<'_>)> {
        self.spans_in(offset..self.size()).next()
    }

    /// Iterates over a leaf's entries, starting with the one of this rank.
    pub(super) fn entries_from(&self, rank: usize) -> impl Iterator<Item = Entry<'_>> {
        let start = self.find(Target::Rank(rank)).span.start;
        self.spans_in(start..self.size()).map(|(_, entry)| entry)
    }

    /// Iterates over a branch's links.
    pub(super) fn links(&self) -> impl Iterator<Item = Link> {
        std::iter::successors(self.link_at(0, 0), |link| self.link_after(link))
    }

    pub(super) fn link_after(&self, link: &Link) -> Option<Link> {
        self.link_at(link.span.end, link.ranks.end)
    }

    pub(super) fn link_before(&self, link: &Link) -> Option<Link> {
        self.link_to(Target::Rank(link.ranks.start.checked_sub(1)?))
    }

    /// The link that starts at `offset`. The earlier links have `before` leaf entries.
    pub(super) fn link_at(&self, offset: usize, before: usize) -> Option<Link> {
        let (span, entry) = self.entry_at(offset)?;
        let mut reader = Reader(entry.value);
        let (count, page) = (reader.size()?, reader.number()?);
        let ranks = before..before + count;
        Some(Link { span, page, ranks })
    }

    pub(super) fn separator(&self, link: &Link) -> &[u8] {
        self.entry_at(link.span.start).map_or(&[], |(_, entry)| entry.key)
    }

    /// The number of leaf entries that `entry` accounts for: 1 in a leaf, and the size of the
    /// child's subtree in a branch.
    fn weight(&self, entry: Entry) -> usize {
        if self.is_leaf() {
            1
        } else {
            Reader(entry.value).size().unwrap_or(0)
        }
    }

    fn push(&mut self, entry: Entry) {
        self.bytes.reserve(entry.key.len() + entry.value.len() + 2);
        put_bytes(&mut self.bytes, entry.key);
        put_bytes(&mut self.bytes, entry.value);
        self.count += self.weight(entry);
    }

    pub(super) fn push_link(&mut self, separator: &[u8], page: u64, count: usize) {
        put_bytes(&mut self.bytes, separator);
        self.bytes.extend(link_tail(page, count));
        self.count += count;
    }

    /// Replaces the entries in `span` with those of `new`.
    pub(super) fn splice(&mut self, span: Range<usize>, new: &Self) {
        let removed: usize = self.spans_in(span.clone()).map(|(_, old)| self.weight(old)).sum();
        self.overwrite(span, &new.bytes);
        self.count = self.count - removed + new.count;
    }

    /// Records that the child under `link` has `count` entries.
    pub(super) fn recount(&mut self, link: &Link, count: usize) {
        let tail = link_tail(link.page, count);
        let old = self.entry_at(link.span.start).map_or(0, |(_, old)| old.value.len());
        self.overwrite(link.span.end - old - 1..link.span.end, &tail);
        self.count = self.count - link.ranks.len() + count;
    }

    fn overwrite(&mut self, span: Range<usize>, new: &[u8]) {
        let (size, end) = (self.size(), span.start + new.len());
        if end > span.end {
            self.bytes.reserve_exact(end - span.end + TRAILER_BYTES);
            self.bytes.resize(size + end - span.end, 0);
        }
        if end != span.end {
            self.bytes.copy_within(span.end..size, end);
            self.bytes.truncate(size + end - span.end);
        }
        if let Some(place) = self.bytes.get_mut(span.start..end) {
            place.copy_from_slice(new);
        }
        if span.start < self.bookmark.get().offset {
            self.bookmark.take();
        }
        self.is_dirty = true;
    }

    pub(super) fn remove(&mut self, span: Range<usize>) {
        self.splice(span, &Self::default());
    }

    /// Sorts a leaf by key. Entries with equal keys keep their order.
    pub(super) fn sort(&mut self) {
        let mut entries: Vec<_> = self.entries().collect();
        if !entries.is_sorted_by(|a, b| compare(a.key, b.key).is_le()) {
            entries.sort_by(|a, b| compare(a.key, b.key));
            *self = Self::leaf(entries);
        }
        self.is_dirty = true;
    }

    /// The minimum number of entries in each half of a split. A branch needs two: if it could have
    /// a single child, long separator keys could make the tree's height linear in its size.
    fn entries_min(&self) -> usize {
        if self.is_leaf() { 1 } else { 2 }
    }

    pub(super) fn needs_split(&self) -> bool {
        self.size() > PAGE_BYTES && self.entries().nth(2 * self.entries_min() - 1).is_some()
    }

    /// Splits the B+tree node in half repeatedly, until every part is small enough. Calls `emit`
    /// with each part and its separator key.
    pub(super) fn split(mut self, separator: &[u8], emit: &mut impl FnMut(&[u8], Self)) {
        match self.split_off_half() {
            None => emit(separator, self),
            Some((middle, right)) => {
                self.split(separator, emit);
                right.split(&middle, emit);
            }
        }
    }

    fn split_off_half(&mut self) -> Option<(Vec<u8>, Self)> {
        if !self.needs_split() {
            return None;
        }
        let in_first_half =
            self.spans().take_while(|(span, _)| span.start + span.end < self.size());
        let len = if self.is_leaf() {
            self.count
        } else {
            self.entries().count()
        };
        let min = self.entries_min();
        let kept = in_first_half.count().clamp(min, len - min);
        let mut moved = self.spans().skip(kept - 1);
        let ((kept_span, last), (_, mut first)) = (moved.next()?, moved.next()?);
        let separator = match self.is_leaf() {
            true => shortest_separator(last.key, first.key).to_vec(),
            false => std::mem::take(&mut first.key).to_vec(),
        };
        let mut right = Self::new(self.height);
        if self.is_leaf() {
            drop(moved);
            (right.bytes, right.count) = (self.bytes.get(kept_span.end..)?.to_vec(), len - kept);
        } else {
            right.push(first);
            moved.for_each(|(_, entry)| right.push(entry));
        }
        self.bytes.truncate(kept_span.end);
        self.bytes.shrink_to(kept_span.end + TRAILER_BYTES);
        self.count -= right.count;
        self.bookmark.take();
        self.is_dirty = true;
        Some((separator, right))
    }

    /// Appends the entries of the right sibling `next`. `separator` is the key that separated the
    /// two nodes in their parent.
    pub(super) fn merge(&mut self, separator: &[u8], next: &Self) {
        for (span, mut entry) in next.spans() {
            if span.start == 0 && !self.is_leaf() {
                entry.key = separator;
            }
            self.push(entry);
        }
        self.is_dirty = true;
    }
}

/// What follows the key of a link: one byte for the length of its value, and the value.
fn link_tail(page: u64, count: usize) -> Vec<u8> {
    let mut tail = Vec::with_capacity(16);
    put_number(&mut tail, number_len(count as u64) + number_len(page));
    put_number(&mut tail, count as u64);
    put_number(&mut tail, page);
    tail
}

/// The shortest prefix of `right` that is greater than `left`.
fn shortest_separator<'a>(left: &[u8], right: &'a [u8]) -> &'a [u8] {
    let shared = left.iter().zip(right).take_while(|(a, b)| a == b).count();
    right.get(..=shared).unwrap_or(right)
}
