//! A hash, list, set or sorted set, opened for one command.
//!
//! The collection's head row stores the key prefix of its pages, the next page number, and the
//! roots of two B+trees. Only a sorted set uses the second tree.

use guest_sdk::prelude::*;

use super::codec::{Reader, corrupt, put_bytes, put_number};
use super::node::Node;
use super::pages::Pages;
use super::{Dict, Head, Tree, Type, reclaim};

/// An open collection. Changes stay in memory until [`save`](Self::save). A missing key opens as an
/// empty collection.
pub(crate) struct Collection<'a> {
    command: &'a Command<'a>,
    key: &'a [u8],
    kind: Type,
    deadline: Option<u64>,
    roots: [Node; 2],
    pages: Pages,
}

impl<'a> Collection<'a> {
    fn empty(command: &'a Command, key: &'a [u8], kind: Type) -> Self {
        let (roots, pages) = Default::default();
        Self {
            command,
            key,
            kind,
            deadline: None,
            roots,
            pages,
        }
    }

    /// Opens `key`, or fails if it holds another type.
    pub(crate) fn open(command: &'a Command, key: &'a [u8], kind: Type) -> Result<Self> {
        match Head::get_as(key, &[kind])? {
            Some(head) => Self::from_head(command, key, &head),
            None => Ok(Self::empty(command, key, kind)),
        }
    }

    /// Deletes whatever `key` holds, and opens an empty collection in its place.
    pub(crate) fn replace(command: &'a Command, key: &'a [u8], kind: Type) -> Result<Self> {
        Head::delete(command, key)?;
        Ok(Self::empty(command, key, kind))
    }

    pub(crate) fn from_head(command: &'a Command, key: &'a [u8], head: &Head) -> Result<Self> {
        let decode = |mut body: Reader| {
            let pages = Pages::new(body.bytes()?.to_vec(), body.number()?);
            let mut root = || Node::decode(body.bytes()?.to_vec());
            Some((pages, [root()?, root()?]))
        };
        let (pages, roots) = decode(Reader(head.body())).ok_or_else(corrupt)?;
        Ok(Self {
            command,
            key,
            kind: head.kind,
            deadline: head.deadline,
            roots,
            pages,
        })
    }

    pub(crate) fn kind(&self) -> Type {
        self.kind
    }

    pub(crate) fn len(&self) -> usize {
        self.roots[0].count
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether the whole collection is stored in the key's own row, without separate page rows.
    fn is_inline(&self) -> bool {
        self.roots.iter().all(Node::is_leaf)
    }

    /// The elements of a list.
    pub(crate) fn elements(&mut self) -> Tree<'_> {
        Tree {
            root: &mut self.roots[0],
            pages: &mut self.pages,
        }
    }

    /// The members of a hash, set or sorted set, with their values or scores.
    pub(crate) fn members(&mut self) -> Dict<'_> {
        Dict(self.elements())
    }

    /// The members of a sorted set, ordered by score.
    pub(crate) fn ranking(&mut self) -> Tree<'_> {
        Tree {
            root: &mut self.roots[1],
            pages: &mut self.pages,
        }
    }

    /// Estimates the bytes that the collection stores in pages, outside its head row.
    pub(crate) fn page_bytes(&mut self) -> Result<u64> {
        Ok(self.elements().page_bytes()? + self.ranking().page_bytes()?)
    }

    /// Makes [`save`](Self::save) write the collection's head row even if nothing has changed.
    pub(crate) fn touch(&mut self) {
        self.roots[0].is_dirty = true;
    }

    /// Removes all entries without reading any page.
    pub(crate) fn clear(&mut self) -> Result<()> {
        *self = Self::replace(self.command, self.key, self.kind)?;
        Ok(())
    }

    /// Copies the collection, including all its pages, to `key`.
    pub(crate) fn copy_to(self, key: &'a [u8]) -> Result<()> {
        let mut pages = Pages::new(Vec::new(), self.pages.next);
        for root in &self.roots {
            copy_below(root, &self.pages, &mut pages)?;
        }
        let mut copy = Self { key, pages, ..self };
        copy.touch();
        copy.save()
    }

    /// Writes the changes, if there are any. The row at the collection's own key is rewritten on
    /// every change, because WATCH and blocking pops observe that row. An empty collection is
    /// deleted.
    pub(crate) fn save(mut self) -> Result<()> {
        if !self.roots.iter().any(|root| root.is_dirty) && !self.pages.is_dirty() {
            return Ok(());
        }
        let mut body = Vec::with_capacity(self.roots.iter().map(Node::size).sum::<usize>() + 64);
        if self.is_inline() {
            if !self.pages.prefix.is_empty() {
                reclaim::unregister(&self.pages.prefix)?;
            }
            put_bytes(&mut body, &[]);
            put_number(&mut body, 0);
        } else {
            if self.pages.prefix.is_empty() {
                self.pages.prefix = reclaim::register(self.command, self.key)?;
            }
            put_bytes(&mut body, &self.pages.prefix);
            put_number(&mut body, self.pages.next);
        }
        let is_empty = self.is_empty();
        self.pages.flush()?;
        if is_empty {
            return store::delete(self.key).map(drop);
        }
        for root in self.roots {
            put_bytes(&mut body, &root.encode());
        }
        Head::put(self.key, self.kind, self.deadline, &body)
    }
}

fn copy_below(node: &Node, from: &Pages, to: &mut Pages) -> Result<()> {
    if node.is_leaf() {
        return Ok(());
    }
    node.links().try_for_each(|(_, link)| {
        from.peek(link.page, |child| {
            let mut copy = child.clone();
            copy.is_dirty = true;
            to.put(link.page, copy);
            copy_below(child, from, to)
        })
    })
}
