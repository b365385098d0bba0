//! The requests and coverage pages that wait for a vnode.

use std::collections::VecDeque;

use vnode::failure::Failure;
use vnode::request::Request;

use crate::scheduler::blocking_pool::PageRequest;

/// Requests in the order in which they must run.
pub(crate) type Requests = VecDeque<Box<Request>>;

/// A vnode's queue of pending work. The next thread that acquires the vnode runs this work.
#[derive(Default)]
pub(super) struct Mailbox {
    requests: Requests,
    /// The number of requests at the front of the queue that are known not to need a disk read.
    checked: usize,
    /// How many requests wait for rows to be [loaded from disk](vnode::cold).
    cold: usize,
    /// Whether a load of rows from disk has finished since the vnode last started to run.
    has_loaded: bool,
    pages: VecDeque<Box<PageRequest>>,
    /// Whether the last job was a coverage page. The mailbox alternates between coverage pages and
    /// requests.
    was_page: bool,
}

impl Mailbox {
    /// The number of queued requests, without coverage pages.
    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }

    /// Whether neither a request nor a coverage page is queued.
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty() && self.pages.is_empty()
    }

    /// Whether any queued request can run without waiting for a load from disk.
    pub(super) fn has_work(&self) -> bool {
        let cold = if self.has_loaded { 0 } else { self.cold };
        self.requests.len() > cold || !self.pages.is_empty()
    }

    pub(super) fn any(&self, test: impl Fn(&Request) -> bool) -> bool {
        self.requests.iter().any(|request| test(request))
    }

    /// Appends `requests` to the mailbox, and returns the requests that exceed its capacity `max`.
    /// Requests of the strong replication protocol are always kept, since that protocol has its own
    /// limit.
    pub(super) fn append(&mut self, requests: &mut Requests, max: usize) -> Requests {
        if self.requests.is_empty() {
            std::mem::swap(&mut self.requests, requests);
        } else {
            self.requests.append(requests);
        }
        if self.requests.len() <= max {
            return Requests::new();
        }
        let mut beyond = self.requests.split_off(max);
        let mut protocol = extract(&mut beyond, |request| request.work.is_protocol());
        self.requests.append(&mut protocol);
        beyond
    }

    /// Moves requests that were not run back to the front of the mailbox.
    pub(super) fn requeue(&mut self, requests: &mut Requests) {
        if !requests.is_empty() {
            requests.append(&mut self.requests);
            std::mem::swap(&mut self.requests, requests);
        }
    }

    /// Requeues requests that are waiting for rows from disk. They do not count as pending work
    /// until a disk read has finished.
    pub(super) fn requeue_cold(&mut self, requests: &mut Requests) {
        self.cold = requests.len();
        self.requeue(requests);
    }

    /// Requeues requests that are known to need no row from disk.
    pub(super) fn requeue_checked(&mut self, requests: &mut Requests) {
        self.checked = requests.len();
        self.requeue(requests);
    }

    pub(super) fn note_load(&mut self) {
        self.has_loaded = true;
    }

    /// Removes the next request for a page of a coverage command. Returns `None` if an ordinary
    /// request should run first: the two kinds alternate, so that neither starves the other.
    pub(super) fn next_page(&mut self) -> Option<Box<PageRequest>> {
        let is_due = self.requests.is_empty() || !self.was_page;
        let page = self.pages.pop_front_if(|_| is_due);
        self.was_page = page.is_some();
        page
    }

    /// Begins the vnode's next run of queued requests. Returns the number of requests at the front
    /// of the mailbox that are known to need no row from disk.
    pub(super) fn begin_turn(&mut self) -> usize {
        (self.cold, self.has_loaded) = (0, false);
        std::mem::take(&mut self.checked)
    }

    pub(super) fn take_all(&mut self) -> Requests {
        std::mem::take(&mut self.requests)
    }

    pub(super) fn take_first(&mut self, max: usize) -> Vec<Box<Request>> {
        self.requests.drain(..self.len().min(max)).collect()
    }

    /// Removes the requests that pass `test`.
    pub(super) fn take_if(&mut self, test: impl Fn(&Request) -> bool) -> Requests {
        extract(&mut self.requests, test)
    }

    /// Like [`Mailbox::take_if`], but for requests that are run out of order. Resets `cold` and
    /// `checked`, because they count requests at the front of the queue, and some of those requests
    /// may be removed.
    pub(super) fn take_out_of_turn(&mut self, test: impl Fn(&Request) -> bool) -> Requests {
        (self.cold, self.checked) = (0, 0);
        self.take_if(test)
    }

    pub(super) fn add_page(&mut self, page: Box<PageRequest>) {
        self.pages.push_back(page);
    }

    /// Drops the coverage page requests whose callers have stopped waiting.
    pub(super) fn drop_abandoned_pages(&mut self) {
        self.pages.retain(|page| !page.reply.is_closed());
    }

    /// Fails all queued page requests of coverage commands, because the partition has moved.
    pub(super) fn fail_pages(&mut self) {
        for page in self.pages.drain(..) {
            let partition = page.command.scope.range;
            drop(page.reply.send(Err(Failure::Moving { partition })));
        }
    }

    #[cfg(test)]
    pub(super) fn queued(&self) -> (&Requests, usize) {
        (&self.requests, self.pages.len())
    }
}

/// Removes and returns the requests that pass `test`. Both parts keep their order.
pub(super) fn extract(requests: &mut Requests, test: impl Fn(&Request) -> bool) -> Requests {
    if !requests.iter().any(|request| test(request)) {
        return Requests::new();
    }
    let all = std::mem::take(requests).into_iter();
    let (taken, rest) = all.partition(|request| test(request));
    *requests = rest;
    taken
}
