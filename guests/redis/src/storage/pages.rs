//! A per-command cache of a collection's pages. Pages hold the B+tree nodes that are stored outside
//! the collection's head row.
//!
//! A page is the private row whose key is the collection's prefix followed by a page number.

use std::collections::btree_map::{BTreeMap, Entry};

use guest_sdk::prelude::*;

use super::codec::corrupt;
use super::node::Node;

#[derive(Default)]
pub(super) struct Pages {
    /// The key prefix of the pages; empty while no page is stored.
    pub(super) prefix: Vec<u8>,
    /// The number of the next new page. Numbers are not reused.
    pub(super) next: u64,
    /// The value of `next` when the command began. Pages with this or a higher number exist only in
    /// the cache so far.
    stored: u64,
    cache: BTreeMap<u64, Node>,
    freed: Vec<u64>,
}

impl Pages {
    pub(super) fn new(prefix: Vec<u8>, next: u64) -> Self {
        Self {
            prefix,
            next,
            stored: next,
            ..Self::default()
        }
    }

    pub(super) fn get(&mut self, page: u64) -> Result<&Node> {
        Ok(match self.cache.entry(page) {
            Entry::Occupied(cached) => cached.into_mut(),
            Entry::Vacant(place) => place.insert(load(&self.prefix, page)?),
        })
    }

    /// Calls `read` on a page without caching it, so that a long scan needs little memory.
    pub(super) fn peek<R>(&self, page: u64, read: impl FnOnce(&Node) -> Result<R>) -> Result<R> {
        match self.cache.get(&page) {
            Some(node) => read(node),
            None => read(&load(&self.prefix, page)?),
        }
    }

    /// Removes a page from the cache for editing. The caller must then [put](Self::put) it back or
    /// [free](Self::free) it.
    pub(super) fn take(&mut self, page: u64) -> Result<Node> {
        self.cache.remove(&page).map_or_else(|| load(&self.prefix, page), Ok)
    }

    pub(super) fn put(&mut self, page: u64, node: Node) {
        self.cache.insert(page, node);
    }

    /// Puts `node` on a new page, and returns its number.
    pub(super) fn add(&mut self, mut node: Node) -> u64 {
        let page = self.next;
        self.next += 1;
        node.is_dirty = true;
        self.put(page, node);
        page
    }

    pub(super) fn free(&mut self, page: u64) {
        self.cache.remove(&page);
        if page < self.stored {
            self.freed.push(page);
        }
    }

    pub(super) fn is_dirty(&self) -> bool {
        !self.freed.is_empty() || self.cache.values().any(|node| node.is_dirty)
    }

    /// Writes each changed page once, and deletes those that were freed.
    pub(super) fn flush(self) -> Result<()> {
        for page in self.freed {
            store::delete(row_key(&self.prefix, page))?;
        }
        for (page, node) in self.cache.into_iter().filter(|(_, node)| node.is_dirty) {
            store::put(row_key(&self.prefix, page), node.encode())?;
        }
        Ok(())
    }
}

fn load(prefix: &[u8], page: u64) -> Result<Node> {
    let row = store::get(row_key(prefix, page))?;
    row.and_then(|row| Node::decode(row.into_vec())).ok_or_else(corrupt)
}

fn row_key(prefix: &[u8], page: u64) -> Vec<u8> {
    #[cfg(test)]
    super::tests::count_page_access();
    [prefix, &page.to_be_bytes()].concat()
}
