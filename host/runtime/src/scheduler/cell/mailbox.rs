//! The requests and coverage pages that wait for a vnode.
//!
//! Requests run in the order of their arrival while one turn can run them all. Further commands
//! wait in the [`Backlog`], where the tags take turns. This only ever delays a command, and never
//! reorders the commands of one tag.

use std::collections::VecDeque;

use tokio::time::Instant;
use vnode::failure::Failure;
use vnode::request::Request;

use super::backlog::Backlog;
use super::quantum::Quantum;
use super::shedding::{Shedding, is_shed};
use crate::scheduler::blocking_pool::PageRequest;

/// Requests in the order in which they must run.
pub(crate) type Requests = VecDeque<Box<Request>>;

/// This many requests bypass the backlog of an empty mailbox, however slow the guest is.
const BURST_MAX: usize = 32;

/// A vnode's queue of pending work. The next thread that acquires the vnode runs this work.
#[derive(Default)]
pub(super) struct Mailbox {
    /// The requests for the next turn.
    requests: Requests,
    backlog: Backlog,
    quantum: Quantum,
    shedding: Shedding,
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
        self.requests.len() + self.backlog.len()
    }

    /// Whether neither a request nor a coverage page is queued.
    pub(super) fn is_empty(&self) -> bool {
        !self.has_requests() && self.pages.is_empty()
    }

    fn has_requests(&self) -> bool {
        !self.requests.is_empty() || !self.backlog.is_empty()
    }

    /// Whether any queued request can run without waiting for a load from disk.
    pub(super) fn has_work(&self) -> bool {
        self.len() > self.still_cold() || !self.pages.is_empty()
    }

    /// Like [`Mailbox::has_work`], for the requests outside the backlog that pass `test`.
    pub(super) fn has_work_in(&self, test: impl Fn(&Request) -> bool) -> bool {
        let mut others = self.requests.iter().skip(self.still_cold());
        others.any(|request| test(request))
    }

    /// How many requests at the front of the queue wait for a load that has not finished.
    fn still_cold(&self) -> usize {
        if self.has_loaded { 0 } else { self.cold }
    }

    pub(super) fn any(&self, test: impl Fn(&Request) -> bool) -> bool {
        self.iter().any(test)
    }

    /// The queued requests. Those of one tag are in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Request> {
        let next = self.requests.iter().map(Box::as_ref);
        next.chain(self.backlog.iter())
    }

    /// Appends `requests` to the mailbox, and returns the requests that exceed its capacity `max`.
    /// `has_tags` is false if all rows form one atomic group, whose commands cannot be reordered.
    #[inline]
    pub(super) fn append(
        &mut self,
        requests: &mut Requests,
        max: usize,
        has_tags: bool,
    ) -> Requests {
        let direct_max = match has_tags {
            false => max,
            true if self.requests.is_empty() => self.quantum.get().max(BURST_MAX),
            true => self.quantum.get(),
        };
        if !self.backlog.is_empty() || self.requests.len() + requests.len() > direct_max.min(max) {
            return self.append_each(requests, max, has_tags);
        }
        if self.requests.is_empty() {
            std::mem::swap(&mut self.requests, requests);
        } else {
            self.requests.append(requests);
        }
        Requests::new()
    }

    /// Appends requests to a mailbox that has more than one turn of work.
    ///
    /// A full mailbox refuses the heaviest tags first. It has a reserve beyond `max`, and a tag may
    /// use that while it has fewer commands queued than the reserve has places left. The commands
    /// that a turn gives back can fill those places, so a tag is also sure of an equal share of the
    /// reserve. Requests of the strong replication protocol are always kept, since that protocol
    /// has its own limit.
    fn append_each(&mut self, requests: &mut Requests, max: usize, has_tags: bool) -> Requests {
        let (mut refused, reserve) = (Requests::new(), max / 8);
        for request in requests.drain(..) {
            let is_queued_by_tag = has_tags && request.work.is_named();
            let queued = || match is_queued_by_tag {
                true => self.backlog.len_of(request.hash),
                false => self.requests.len(),
            };
            let fits = self.len() < max
                || self.len() - max + queued() < reserve
                || is_queued_by_tag && queued() < reserve / (self.backlog.tags() + 1);
            if !fits && !request.work.is_protocol() {
                refused.push_back(request);
            } else if is_queued_by_tag {
                self.backlog.push(request);
            } else {
                self.requests.push_back(request);
            }
        }
        refused
    }

    /// Moves requests that were not run back to the front of the mailbox.
    pub(super) fn requeue(&mut self, requests: &mut Requests) {
        self.quantum.note_left(requests.len());
        self.prepend(requests);
    }

    fn prepend(&mut self, requests: &mut Requests) {
        if !requests.is_empty() {
            requests.append(&mut self.requests);
            std::mem::swap(&mut self.requests, requests);
        }
    }

    /// Requeues requests that are waiting for rows from disk. They do not count as pending work
    /// until a disk read has finished.
    pub(super) fn requeue_cold(&mut self, requests: &mut Requests) {
        self.cold = requests.len();
        self.prepend(requests);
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
        let is_due = !self.has_requests() || !self.was_page;
        let page = self.pages.pop_front_if(|_| is_due);
        self.was_page = page.is_some();
        page
    }

    /// Begins the vnode's next run of queued requests. Returns the number of requests at the front
    /// of the mailbox that are known to need no row from disk. Commands that have timed out in the
    /// backlog, or are shed, go to `late`.
    #[inline]
    pub(super) fn begin_turn(
        &mut self,
        has_tags: bool,
        now: Instant,
        late: &mut Requests,
    ) -> usize {
        self.quantum.begin_turn();
        if self.shedding.is_due(now) {
            late.append(&mut self.take_out_of_turn(|one| is_shed(one, now)));
        }
        if has_tags && self.cold == 0 && self.requests.len() > self.quantum.get().max(BURST_MAX) {
            self.spill();
        }
        if !self.backlog.is_empty() {
            self.refill(now, late);
        }
        // A request also counts as late if its caller has left, which says nothing about the load.
        let oldest = self
            .requests
            .front()
            .filter(|one| self.requests.len() > 1 && one.is_late(now));
        if late.iter().chain(oldest).any(|one| is_shed(one, now)) {
            self.shedding.note_refusal(now);
        }
        (self.cold, self.has_loaded) = (0, false);
        std::mem::take(&mut self.checked)
    }

    /// Moves the commands that arrived before the guest was known to be slow to the backlog.
    fn spill(&mut self) {
        let commands = extract(&mut self.requests, |one| one.work.is_named());
        let newest_first = commands.into_iter().rev();
        newest_first.for_each(|one| self.backlog.push_front(one));
        self.checked = 0;
    }

    /// Fills the next turn with commands from the backlog.
    fn refill(&mut self, now: Instant, late: &mut Requests) {
        // The commands that the last turn left over are not in the order of their deadlines.
        late.append(&mut extract(&mut self.requests, |one| {
            one.work.is_named() && one.is_late(now)
        }));
        if !late.is_empty() {
            self.checked = 0;
        }
        let mut ready = self
            .requests
            .iter()
            .filter(|one| one.work.is_named())
            .count();
        if self.cold == 0 && ready > 2 * self.quantum.get() {
            // A burst of slow commands must not hold up the tags that have arrived since.
            self.spill();
            ready = 0;
        }
        let room = (self.quantum.get() + self.cold).saturating_sub(ready);
        let next = std::iter::from_fn(|| self.backlog.pop(now, late));
        self.requests.extend(next.take(room));
    }

    /// Removes the requests of the turn that has begun.
    pub(super) fn take_turn(&mut self) -> Requests {
        self.quantum.note_taken(self.requests.len());
        std::mem::take(&mut self.requests)
    }

    /// Like [`Mailbox::take_turn`], but removes at most `max` requests.
    pub(super) fn take_first(&mut self, max: usize) -> Vec<Box<Request>> {
        let count = self.requests.len().min(max);
        self.quantum.note_taken(count);
        self.requests.drain(..count).collect()
    }

    pub(super) fn take_all(&mut self) -> Requests {
        self.take_if(|_| true)
    }

    /// Removes the requests that pass `test`.
    pub(super) fn take_if(&mut self, test: impl Fn(&Request) -> bool) -> Requests {
        let mut taken = extract(&mut self.requests, &test);
        self.backlog.take_if(test, &mut taken);
        taken
    }

    /// Like [`Mailbox::take_if`], but for requests that are run out of order. Resets `cold` and
    /// `checked`, because they count requests at the front of the queue, and some of those requests
    /// may be removed.
    pub(super) fn take_out_of_turn(&mut self, test: impl Fn(&Request) -> bool) -> Requests {
        (self.cold, self.checked, self.has_loaded) = (0, 0, false);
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
    pub(super) fn pages(&self) -> usize {
        self.pages.len()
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

#[cfg(test)]
mod tests;
