//! The commands that a vnode cannot run in its next turn, in one queue for each tag.
//!
//! The queues are served round-robin, so a flood of commands for one tag delays the other tags by
//! only one command each. Commands of one tag keep their order.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use vnode::request::Request;

use super::mailbox::{Requests, extract};

#[derive(Default)]
pub(super) struct Backlog {
    /// The queues, by the hash of their tag. None is empty.
    queues: BTreeMap<u64, Requests>,
    /// The hashes of the queues, in the order in which they are served next.
    rotation: VecDeque<u64>,
    len: usize,
}

impl Backlog {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The number of queued commands for the tag with this hash.
    pub(super) fn len_of(&self, hash: u64) -> usize {
        self.queues.get(&hash).map_or(0, Requests::len)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Request> {
        self.queues.values().flatten().map(Box::as_ref)
    }

    pub(super) fn push(&mut self, command: Box<Request>) {
        let queue = self.queues.entry(command.hash).or_default();
        if queue.is_empty() {
            self.rotation.push_back(command.hash);
        }
        queue.push_back(command);
        self.len += 1;
    }

    /// Removes the oldest command of the tag that is next in the rotation.
    pub(super) fn pop(&mut self) -> Option<Box<Request>> {
        let hash = self.rotation.pop_front()?;
        let Entry::Occupied(mut queue) = self.queues.entry(hash) else {
            return None;
        };
        let command = queue.get_mut().pop_front();
        match queue.get().is_empty() {
            true => drop(queue.remove()),
            false => self.rotation.push_back(hash),
        }
        self.len -= 1;
        command
    }

    /// Moves the commands that pass `test` to the end of `taken`.
    pub(super) fn take_if(&mut self, test: impl Fn(&Request) -> bool, taken: &mut Requests) {
        let before = taken.len();
        self.queues.retain(|_, queue| {
            taken.append(&mut extract(queue, &test));
            !queue.is_empty()
        });
        if taken.len() > before {
            self.len -= taken.len() - before;
            self.rotation.retain(|hash| self.queues.contains_key(hash));
        }
    }
}
