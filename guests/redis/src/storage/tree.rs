//! A counted B+tree. Each child link stores the number of entries in its subtree, so lookups by key
//! and by rank both take logarithmic time.
//!
//! A list is a tree whose keys are all empty, and which is only addressed by rank.

use std::ops::{ControlFlow, Range};
use std::{iter, mem};

use guest_sdk::Result;

use super::codec::corrupt;
use super::node::{Entry, Link, Node, PAGE_BYTES, Target};
use super::pages::Pages;

/// A tree of up to this many bytes is stored as a single leaf in the collection's head row.
const INLINE_BYTES: usize = 4096;
/// A node that shrinks below this size is merged with a neighbour, if both fit on one page.
const SPARSE_BYTES: usize = PAGE_BYTES / 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Forward,
    Backward,
}

impl Direction {
    /// Converts `positions` to absolute ranks. `positions` are offsets into `ranks`, counted from
    /// its start for `Forward` and from its end for `Backward`.
    pub(crate) fn select(self, ranks: Range<usize>, positions: Range<usize>) -> Range<usize> {
        match self {
            Self::Forward => ranks.start + positions.start..ranks.start + positions.end,
            Self::Backward => ranks.end - positions.end..ranks.end - positions.start,
        }
    }

    /// Returns the ranks of the first `count` entries when iterating in this direction. `len` is
    /// the total number of entries.
    pub(crate) fn first(self, count: usize, len: usize) -> Range<usize> {
        self.select(0..len, 0..count.min(len))
    }
}

pub(crate) struct Tree<'a> {
    pub(super) root: &'a mut Node,
    pub(super) pages: &'a mut Pages,
}

impl<'a> Tree<'a> {
    pub(crate) fn len(&self) -> usize {
        self.root.count
    }

    /// Whether the whole tree is a single leaf, which is stored in the collection's main row
    /// instead of in separate pages.
    pub(crate) fn is_inline(&self) -> bool {
        self.root.is_leaf()
    }

    /// Looks up `target`. Returns its rank and entry, or the rank at which it would be inserted if
    /// it is missing.
    fn locate(self, mut target: Target) -> Result<(usize, Option<Entry<'a>>)> {
        let (mut page, mut before) = (None, 0);
        for _ in 0..self.root.height {
            let branch = page.map_or(Ok(&*self.root), |page| self.pages.get(page))?;
            let link = branch.link_to(target).ok_or_else(corrupt)?;
            (page, before, target) = (
                Some(link.page),
                before + link.ranks.start,
                link.narrow(target),
            );
        }
        let leaf = match page {
            Some(page) => self.pages.get(page)?,
            None => self.root,
        };
        let place = leaf.find(target);
        Ok((before + place.rank, place.entry))
    }

    pub(crate) fn get(self, target: Target) -> Result<Option<Entry<'a>>> {
        Ok(self.locate(target)?.1)
    }

    /// The entry at `rank`, which must exist.
    pub(crate) fn at(self, rank: usize) -> Result<Entry<'a>> {
        self.get(Target::Rank(rank))?.ok_or_else(corrupt)
    }

    /// The number of entries whose key is less than `key`.
    pub(crate) fn rank(self, key: &[u8]) -> Result<usize> {
        Ok(self.locate(Target::Key(key))?.0)
    }

    /// Calls `visit` on the entries with these ranks, and stops early if `visit` returns `Break`.
    pub(crate) fn walk(
        &self,
        ranks: Range<usize>,
        direction: Direction,
        mut visit: impl FnMut(Entry) -> ControlFlow<()>,
    ) -> Result<()> {
        walk(self.pages, self.root, ranks, direction, &mut visit).map(drop)
    }

    /// Applies `convert` to the entries whose positions in sort order are in `ranks`, and collects
    /// the results.
    pub(crate) fn collect<T>(
        &mut self,
        ranks: Range<usize>,
        direction: Direction,
        mut convert: impl FnMut(Entry) -> T,
    ) -> Result<Vec<T>> {
        // Unlike a walk, a lookup keeps its pages, so a pop reads them only once.
        if ranks.len() == 1 {
            let Tree { root, pages } = self;
            let entry = Tree { root, pages }.get(Target::Rank(ranks.start))?;
            return Ok(Vec::from_iter(entry.map(convert)));
        }
        let mut all = Vec::new();
        self.walk(ranks, direction, |entry| {
            all.push(convert(entry));
            ControlFlow::Continue(())
        })?;
        Ok(all)
    }

    /// Replaces the entry at `target`, or inserts a new one. Returns true if it inserted the entry.
    pub(crate) fn put(&mut self, target: Target, entry: Entry) -> Result<bool> {
        self.edit(target, |leaf, span| {
            leaf.splice(span.clone(), &Node::leaf([entry]));
            span.is_empty()
        })
    }

    /// Like [`put`](Self::put), in a tree that is sorted by key.
    pub(crate) fn set(&mut self, key: &[u8], value: &[u8]) -> Result<bool> {
        self.put(Target::Key(key), Entry { key, value })
    }

    /// Inserts entries before the one with this rank.
    pub(crate) fn insert<'e>(
        &mut self,
        rank: usize,
        entries: impl IntoIterator<Item = Entry<'e>>,
    ) -> Result<()> {
        let new = Node::leaf(entries);
        if new.count == 0 {
            return Ok(());
        }
        self.edit(Target::Rank(rank), |leaf, span| {
            leaf.splice(span.start..span.start, &new)
        })
    }

    /// Removes the entry at `target`. Returns whether there was one.
    pub(crate) fn remove(&mut self, target: Target) -> Result<bool> {
        self.edit(target, |leaf, span| {
            let exists = !span.is_empty();
            if exists {
                leaf.remove(span);
            }
            exists
        })
    }

    /// Removes the entries with these ranks. Leaves that are removed entirely are not read.
    pub(crate) fn remove_range(&mut self, ranks: Range<usize>) -> Result<()> {
        if ranks.is_empty() {
            return Ok(());
        }
        remove_range(self.pages, self.root, ranks)?;
        self.settle_root()
    }

    fn edit<R>(
        &mut self,
        target: Target,
        change: impl FnOnce(&mut Node, Range<usize>) -> R,
    ) -> Result<R> {
        let result = edit(self.pages, self.root, target, change)?;
        self.settle_root()?;
        Ok(result)
    }

    /// Adjusts the tree's height after an edit. Adds a level while the root is too large for the
    /// head row, and removes a level while the root has a single child.
    fn settle_root(&mut self) -> Result<()> {
        if self.root.is_leaf() && self.root.size() > INLINE_BYTES {
            self.root.sort();
            self.add_level();
        }
        while !self.root.is_leaf() && self.root.needs_split() {
            self.add_level();
        }
        while !self.root.is_leaf() {
            match self.root.link_at(0, 0) {
                None => *self.root = Node::new(0),
                Some(link) if link.ranks.len() < self.root.count => break,
                Some(link) if self.pages.get(link.page)?.size() > PAGE_BYTES => break,
                Some(link) => {
                    *self.root = self.pages.take(link.page)?;
                    self.root.is_dirty = true;
                    self.pages.free(link.page);
                }
            }
        }
        Ok(())
    }

    fn add_level(&mut self) {
        let old = mem::replace(self.root, Node::new(self.root.height + 1));
        old.split(&[], &mut |separator, part| {
            let count = part.count;
            self.root.push_link(separator, self.pages.add(part), count);
        });
    }

    /// Estimates the bytes in the tree's pages by sampling entries in the middle.
    pub(super) fn page_bytes(&mut self) -> Result<u64> {
        const SAMPLES: usize = 16;
        if self.is_inline() {
            return Ok(0);
        }
        let ranks = self.len() / 2..self.len().min(self.len() / 2 + SAMPLES);
        let size = |entry: Entry| (entry.key.len() + entry.value.len() + 2) as u64;
        let sizes = self.collect(ranks, Direction::Forward, size)?;
        Ok(sizes.iter().sum::<u64>() * self.len() as u64 / sizes.len().max(1) as u64)
    }
}

fn walk(
    pages: &Pages,
    node: &Node,
    ranks: Range<usize>,
    direction: Direction,
    visit: &mut dyn FnMut(Entry) -> ControlFlow<()>,
) -> Result<ControlFlow<()>> {
    if node.is_leaf() {
        let mut entries = node.entries_from(ranks.start).take(ranks.len());
        return Ok(match direction {
            Direction::Forward => entries.try_for_each(visit),
            Direction::Backward => {
                entries.collect::<Vec<_>>().into_iter().rev().try_for_each(visit)
            }
        });
    }
    let first = node.link_to(Target::Rank(ranks.start));
    let links = iter::successors(first, |link| node.link_after(link));
    let links = links.take_while(|link| link.ranks.start < ranks.end);
    let mut links: Vec<_> = links.filter(|link| !within(link, &ranks).is_empty()).collect();
    if direction == Direction::Backward {
        links.reverse();
    }
    for link in links {
        let ranks = within(&link, &ranks);
        if pages
            .peek(link.page, |child| {
                walk(pages, child, ranks, direction, visit)
            })?
            .is_break()
        {
            return Ok(ControlFlow::Break(()));
        }
    }
    Ok(ControlFlow::Continue(()))
}

/// Returns the part of the index range `ranks` that lies in the subtree under `link`, relative to
/// the start of that subtree.
fn within(link: &Link, ranks: &Range<usize>) -> Range<usize> {
    let inside = |rank: usize| rank.clamp(link.ranks.start, link.ranks.end) - link.ranks.start;
    inside(ranks.start)..inside(ranks.end)
}

/// Calls `change` on the leaf in which `target` belongs, then rebalances the tree on the path back
/// up to `node`.
fn edit<R>(
    pages: &mut Pages,
    node: &mut Node,
    target: Target,
    change: impl FnOnce(&mut Node, Range<usize>) -> R,
) -> Result<R> {
    if node.is_leaf() {
        let span = node.find(target).span;
        return Ok(change(node, span));
    }
    let link = node.link_to(target).ok_or_else(corrupt)?;
    let mut child = pages.take(link.page)?;
    let result = edit(pages, &mut child, link.narrow(target), change)?;
    settle(pages, node, &link, child)?;
    Ok(result)
}

fn remove_range(pages: &mut Pages, node: &mut Node, mut ranks: Range<usize>) -> Result<()> {
    if node.is_leaf() {
        let offset = |rank| node.find(Target::Rank(rank)).span.start;
        node.remove(offset(ranks.start)..offset(ranks.end));
        return Ok(());
    }
    ranks.end = ranks.end.min(node.count);
    while !ranks.is_empty() {
        let link = node.link_to(Target::Rank(ranks.start)).ok_or_else(corrupt)?;
        let part = within(&link, &ranks);
        ranks.end -= part.len();
        if part.len() == link.ranks.len() {
            free(pages, link.page, node.height - 1)?;
            node.remove(link.span);
        } else {
            let mut child = pages.take(link.page)?;
            remove_range(pages, &mut child, part)?;
            settle(pages, node, &link, child)?;
        }
    }
    Ok(())
}

/// Frees a page and all pages below it.
fn free(pages: &mut Pages, page: u64, height: u8) -> Result<()> {
    if height > 0 {
        for link in pages.take(page)?.links() {
            free(pages, link.page, height - 1)?;
        }
    }
    pages.free(page);
    Ok(())
}

/// Stores an edited child node and updates its link in `parent`. The child is first freed, split or
/// merged if its size requires it.
fn settle(pages: &mut Pages, parent: &mut Node, link: &Link, child: Node) -> Result<()> {
    if child.count == link.ranks.len() && !(child.is_dirty && child.needs_split()) {
        pages.put(link.page, child);
        return Ok(());
    }
    if child.count == 0 {
        pages.free(link.page);
        parent.remove(link.span.clone());
        return Ok(());
    }
    if child.needs_split() {
        split(pages, parent, link, child);
        return Ok(());
    }
    let is_sparse = child.count < link.ranks.len() && child.size() < SPARSE_BYTES;
    parent.recount(link, child.count);
    pages.put(link.page, child);
    if is_sparse {
        merge(pages, parent, link.ranks.start)?;
    }
    Ok(())
}

/// Replaces `link` with links to the parts of `child`. The first part keeps the page.
fn split(pages: &mut Pages, parent: &mut Node, link: &Link, child: Node) {
    let mut links = Node::new(parent.height);
    child.split(parent.separator(link), &mut |separator, part| {
        let (count, mut page) = (part.count, link.page);
        match links.count {
            0 => pages.put(page, part),
            _ => page = pages.add(part),
        }
        links.push_link(separator, page, count);
    });
    parent.splice(link.span.clone(), &links);
}

/// Merges the child that holds `rank` with a neighbour, if both fit on one page.
fn merge(pages: &mut Pages, parent: &mut Node, rank: usize) -> Result<()> {
    let link = parent.link_to(Target::Rank(rank)).ok_or_else(corrupt)?;
    let (before, after) = (parent.link_before(&link), parent.link_after(&link));
    let pairs = [
        before.as_ref().zip(Some(&link)),
        Some(&link).zip(after.as_ref()),
    ];
    for (left, right) in pairs.into_iter().flatten() {
        // When two branches merge, their separator key moves down from the parent. So include the
        // size of the right node's link, which holds that key.
        let size = pages.get(left.page)?.size() + right.span.len() + pages.get(right.page)?.size();
        if size <= PAGE_BYTES {
            let mut merged = pages.take(left.page)?;
            merged.merge(parent.separator(right), pages.get(right.page)?);
            let mut link = Node::new(parent.height);
            link.push_link(parent.separator(left), left.page, merged.count);
            parent.splice(left.span.start..right.span.end, &link);
            pages.put(left.page, merged);
            pages.free(right.page);
            break;
        }
    }
    Ok(())
}
