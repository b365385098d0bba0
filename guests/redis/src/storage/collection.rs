//! A value that is stored in trees, opened for one command.
//!
//! The collection's head row stores the key prefix of its pages, the next page number, and the
//! roots of two B+trees. Lists and sets do not use the second tree.

use guest_sdk::prelude::*;

use super::codec::{Reader, corrupt, put_bytes, put_number};
use super::head::begin_write;
use super::node::Node;
use super::pages::Pages;
use super::{Dict, Head, Tree, Type, reclaim};
use crate::notify::{self, Class};

/// An open collection. Changes stay in memory until [`save`](Self::save). A missing key opens as an
/// empty collection.
pub(crate) struct Collection<'a> {
    command: &'a Command<'a>,
    key: &'a [u8],
    kind: Type,
    pub(crate) deadline: Option<u64>,
    roots: [Node; 2],
    pages: Pages,
    /// Whether the key had a value when the command began.
    existed: bool,
    /// Whether opening a hash has removed expired fields.
    was_purged: bool,
    /// The first deadline of a hash's fields for which a timer is set.
    timer_ms: Option<u64>,
}

impl<'a> Collection<'a> {
    pub(super) fn empty(command: &'a Command, key: &'a [u8], kind: Type) -> Self {
        let (roots, pages) = Default::default();
        Self {
            command,
            key,
            kind,
            deadline: None,
            roots,
            pages,
            existed: false,
            was_purged: false,
            timer_ms: None,
        }
    }

    /// Opens `key`, or fails if it holds another type.
    pub(crate) fn open(command: &'a Command, key: &'a [u8], kind: Type) -> Result<Self> {
        match Head::get_as(command, key, &[kind])? {
            Some(head) => Self::from_head(command, key, &head),
            None => Ok(Self::empty(command, key, kind)),
        }
    }

    /// Deletes whatever `key` holds, and opens an empty collection in its place.
    pub(crate) fn replace(command: &'a Command, key: &'a [u8], kind: Type) -> Result<Self> {
        Ok(Self {
            existed: Head::delete(command, key)?,
            ..Self::empty(command, key, kind)
        })
    }

    /// Opens a value. A hash appears without its expired fields.
    pub(crate) fn from_head(command: &'a Command, key: &'a [u8], head: &Head) -> Result<Self> {
        let mut opened = Self::decode(command, key, head)?;
        if opened.timer_ms.is_some_and(|due_ms| due_ms <= command.context().now_ms) {
            opened.was_purged = opened.purge_fields(usize::MAX)?;
            opened.deadline = opened.deadline.filter(|_| !opened.is_empty());
        }
        Ok(opened)
    }

    pub(super) fn decode(command: &'a Command, key: &'a [u8], head: &Head) -> Result<Self> {
        let decode = |mut body: Reader| {
            let pages = Pages::new(body.bytes()?.to_vec(), body.number()?);
            let mut root = || Node::decode(body.bytes()?.to_vec());
            Some((pages, [root()?, root()?]))
        };
        let (pages, roots) = decode(Reader(head.body())).ok_or_else(corrupt)?;
        let mut opened = Self {
            deadline: head.deadline,
            roots,
            pages,
            existed: true,
            ..Self::empty(command, key, head.kind)
        };
        if head.kind == Type::Hash {
            opened.timer_ms = opened.next_field_deadline()?;
        }
        Ok(opened)
    }

    pub(crate) fn command(&self) -> &'a Command<'a> {
        self.command
    }

    pub(crate) fn key(&self) -> &'a [u8] {
        self.key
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
    pub(crate) fn is_inline(&self) -> bool {
        self.roots.iter().all(Node::is_leaf)
    }

    /// The first tree: the elements of a list, the entries of a stream or the chunks of a string.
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

    /// The second tree: a sorted set's members by score, a hash's deadlines or a stream's groups.
    pub(crate) fn index(&mut self) -> Tree<'_> {
        Tree {
            root: &mut self.roots[1],
            pages: &mut self.pages,
        }
    }

    /// Estimates the bytes that the collection stores in pages, outside its head row.
    pub(crate) fn page_bytes(&mut self) -> Result<u64> {
        Ok(self.elements().page_bytes()? + self.index().page_bytes()?)
    }

    /// Makes [`save`](Self::save) write the collection's head row even if nothing has changed.
    pub(crate) fn touch(&mut self) {
        self.roots[0].is_dirty = true;
    }

    /// Removes all entries without reading any page.
    pub(crate) fn clear(&mut self) -> Result<()> {
        if let Some(prefix) = Some(&self.pages.prefix).filter(|prefix| !prefix.is_empty()) {
            reclaim::schedule(self.command, prefix, self.command.context().now_ms)?;
        }
        if !self.is_empty() {
            (self.roots, self.pages) = Default::default();
            self.touch();
        }
        Ok(())
    }

    /// Copies the collection, including all its pages, to `key`.
    pub(crate) fn copy_to(self, key: &'a [u8]) -> Result<()> {
        let mut pages = Pages::new(Vec::new(), self.pages.next);
        for root in &self.roots {
            copy_below(root, &self.pages, &mut pages)?;
        }
        let mut copy = Self {
            key,
            pages,
            timer_ms: None,
            ..self
        };
        copy.touch();
        copy.store().map(drop)
    }

    /// Writes the changes, if there are any, and announces them as `event`.
    pub(crate) fn save(self, event: &str) -> Result<()> {
        self.save_as(&[event])
    }

    /// Like [`save`](Self::save), for a change that is several events or none.
    pub(crate) fn save_as(self, events: &[&str]) -> Result<()> {
        let (key, class, was_purged) = (self.key, self.kind.class(), self.was_purged);
        let is_deleted = self.existed && self.is_gone();
        if self.store()? {
            let mut events = was_purged.then_some(&"hexpired").into_iter().chain(events);
            events.try_for_each(|event| notify::event(class, event, key))?;
        }
        if is_deleted {
            notify::event(Class::Generic, "del", key)?;
        }
        Ok(())
    }

    /// Whether nothing is left to store. A stream without entries still has its second tree.
    fn is_gone(&self) -> bool {
        self.roots.iter().all(|root| root.count == 0)
    }

    /// Writes the changes, and returns whether there were any. The row at the collection's own key
    /// is rewritten on every change, because WATCH and blocking commands observe that row. An empty
    /// collection is deleted.
    fn store(mut self) -> Result<bool> {
        if !self.roots.iter().any(|root| root.is_dirty) && !self.pages.is_dirty() {
            return Ok(false);
        }
        begin_write();
        if self.kind == Type::Hash
            && let Some(next_ms) = self.next_field_deadline()?
            && self.timer_ms.is_none_or(|due_ms| next_ms < due_ms)
        {
            self.schedule_purge()?;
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
        let is_gone = self.is_gone();
        self.pages.flush()?;
        if is_gone {
            return store::delete(self.key).map(|_| true);
        }
        for root in self.roots {
            put_bytes(&mut body, &root.encode());
        }
        Head::put(self.command, self.key, (self.kind, self.deadline), &body).map(|()| true)
    }
}

fn copy_below(node: &Node, from: &Pages, to: &mut Pages) -> Result<()> {
    if node.is_leaf() {
        return Ok(());
    }
    node.links().try_for_each(|link| {
        from.peek(link.page, |child| {
            let mut copy = child.clone();
            copy.is_dirty = true;
            to.put(link.page, copy);
            copy_below(child, from, to)
        })
    })
}
