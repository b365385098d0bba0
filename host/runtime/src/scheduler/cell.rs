//! The cells that hold a node's vnodes, shared by its executors.
//!
//! A vnode belongs to no thread. An executor that has commands for it takes it out of its cell,
//! runs them and puts it back. An executor that finds the cell empty leaves its commands in the
//! mailbox, which is checked when the vnode returns. So a vnode's commands run serially in arrival
//! order, no executor waits for another, and a command crosses threads only when two executors want
//! the same vnode at once.

mod table;

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;
use vnode::failure::Failure;
use vnode::guard::{Assignment, GuardState};
use vnode::request::{Request, Work as RequestWork};
use vnode::strong::Status;
use vnode::{Figures, Vnode};
use vnode_ring::{NodeName, Role};
use vnode_store::Ahead;

use crate::scheduler::blocking_pool::{PageRequest, Work};

pub use crate::scheduler::cell::table::{CellView, NO_CELL, SERVICE_SLOTS, VnodeTable};

/// How long a vnode stays on the blocking pool after its guest has overrun its time budget.
const OFFLOAD_FOR: Duration = Duration::from_secs(1);
/// Maximum commands in one job on the blocking pool.
const LOAN_COMMANDS_MAX: usize = 64;

/// The slot that holds one vnode and its mailbox.
#[derive(Default)]
pub struct VnodeCell {
    /// The vnode; `None` while a thread holds it, or if the cell has no vnode.
    vnode: Option<Box<Vnode>>,
    /// Whether the cell has a vnode at all, even if a thread has currently taken it out.
    placed: bool,
    /// Commands for the next thread that takes the vnode.
    mailbox: VecDeque<Box<Request>>,
    /// How many requests at the front of the mailbox are known to need no row from disk.
    checked: usize,
    /// How many requests in the mailbox wait for rows to be [loaded from disk](vnode::cold).
    cold: usize,
    /// Whether a load of rows from disk has finished since the vnode was last taken.
    has_loaded: bool,
    pages: VecDeque<Box<PageRequest>>,
    /// Whether the last job was a coverage page.
    paged: bool,
    /// Until when the vnode runs on the blocking pool, because its guest overran its time budget.
    offloaded_until: Option<Instant>,
    /// Whether the vnode is on the blocking pool.
    lent: bool,
    /// Whether the node owns the partition. If not, the vnode serves as a fallback only.
    owned: bool,
    /// Whether commands must wait, because the partition is being handed off.
    frozen: bool,
    /// Whether the vnode must not be scheduled, because its guest version is being swapped.
    held: bool,
    /// After a handoff, the vnode keeps a safety copy of its rows until this time.
    kept_until: Option<Instant>,
    /// The partition's new owner, until the guest has been notified.
    unannounced_owner: Option<NodeName>,
    /// Whether the vnode must not be scheduled, because it is still receiving its rows.
    filling: bool,
    /// The ring has been resized, so the cell accepts no more requests.
    closed: bool,
    figures: Figures,
    /// Whether the vnode stores rows of ranges that it does not replicate.
    surplus: bool,
    idle_positions: u8,
    /// The state of the vnode's rollout guard, recorded when the vnode last returned to the cell.
    guard: GuardState,
    /// For a strong service, the vnode's status when it last returned to the cell; `None` for a
    /// causal service. If it is set, the cell ignores partition ownership, because ownership does
    /// not determine which nodes serve a strong service's range.
    strong: Option<Status>,
}

/// The commands that a cell did not accept.
#[derive(Default)]
pub(crate) struct Rejected {
    /// Commands that did not fit in the mailbox.
    pub(crate) too_many: VecDeque<Box<Request>>,
    /// Commands that belong on another node.
    pub(crate) elsewhere: VecDeque<Box<Request>>,
}

/// The work for which a vnode was taken from its cell.
pub(crate) enum CellJob {
    /// Run these commands on the executor now.
    Run {
        commands: VecDeque<Box<Request>>,
        /// How many leading commands are already known to need no row from disk.
        checked: usize,
    },
    /// Run this work on the blocking pool.
    Lend(Work),
}

impl VnodeCell {
    /// Appends commands to the mailbox, up to `max` in total. Returns those that it rejects.
    pub(crate) fn enqueue_commands(
        &mut self,
        commands: &mut VecDeque<Box<Request>>,
        max: usize,
    ) -> Rejected {
        let elsewhere = match (self.closed, self.takes_commands()) {
            (true, _) => {
                self.mailbox.append(commands);
                std::mem::take(&mut self.mailbox)
            }
            (_, true) => VecDeque::new(),
            (_, false) => take_owner_commands(commands),
        };
        if self.owned {
            // Ignore requests to drop the partition's rows. They date from before this node became
            // the owner.
            commands.retain(|request| request.work != RequestWork::Forget);
        }
        if commands.iter().any(|request| request.work.brings()) {
            // These requests add rows that the partition's owner lacks, so the vnode must hand off
            // its rows again before it may drop them.
            self.kept_until = None;
        }
        if self.mailbox.is_empty() {
            std::mem::swap(&mut self.mailbox, commands);
        } else {
            self.mailbox.append(commands);
        }
        let beyond = self
            .mailbox
            .split_off(max.min(self.mailbox.len()))
            .into_iter();
        let (mut protocol, too_many) = beyond.partition(|request| request.work.is_protocol());
        self.mailbox.append(&mut protocol);
        Rejected {
            too_many,
            elsewhere,
        }
    }

    fn takes_commands(&self) -> bool {
        self.owned || self.strong.is_some()
    }

    /// If commands are paused, returns a predicate for the requests that may still run. Otherwise
    /// returns `None`.
    fn exempt(&self) -> Option<fn(RequestWork) -> bool> {
        match self.strong {
            Some(status) => status.is_paused.then_some(|work: RequestWork| !work.runs()),
            None => self.frozen.then_some(RequestWork::only_shows),
        }
    }

    /// The status of a strong service's vnode when it last returned to the cell.
    pub fn strong_status(&self) -> Option<Status> {
        self.strong
    }

    /// Makes this node the owner of the partition.
    pub fn own(&mut self) {
        self.owned = true;
        self.frozen = false;
        self.kept_until = None;
        self.unannounced_owner = None;
        self.mailbox
            .retain(|request| request.work != RequestWork::Forget);
    }

    /// Records that another node owns the partition now. Returns the commands that must be
    /// rerouted.
    #[must_use = "the returned commands must be rerouted or answered"]
    pub fn disown(&mut self) -> VecDeque<Box<Request>> {
        if self.strong.is_some() {
            (self.owned, self.frozen) = (false, false);
            return VecDeque::new();
        }
        self.shut();
        self.kept_until = None;
        take_owner_commands(&mut self.mailbox)
    }

    /// Records the partition's new owner for [`VnodeTable::finish_handoff`].
    pub fn set_new_owner(&mut self, owner: &NodeName) {
        self.unannounced_owner = self.placed.then(|| owner.clone());
    }

    /// Whether the guest has yet to be notified of the partition's new owner.
    fn has_unannounced_owner(&self) -> bool {
        self.placed && self.unannounced_owner.is_some()
    }

    /// Marks the partition as not owned, unfreezes the cell, and fails the queued coverage page
    /// requests.
    fn shut(&mut self) {
        self.owned = false;
        self.frozen = false;
        for page in self.pages.drain(..) {
            let partition = page.command.scope.range;
            drop(page.reply.send(Err(Failure::Moving { partition })));
        }
    }

    /// Sets whether commands must wait until the vnode has received all its rows.
    pub fn set_filling(&mut self, filling: bool) {
        self.filling = filling;
    }

    /// Whether the vnode is still receiving its rows.
    pub fn is_filling(&self) -> bool {
        self.filling
    }

    /// Closes the cell after a resize, so that the vnode is no longer scheduled. The retention
    /// deadline of its rows is kept. Returns all queued requests.
    #[must_use = "the returned commands must be rerouted or answered"]
    pub fn close(&mut self) -> VecDeque<Box<Request>> {
        self.shut();
        self.closed = true;
        std::mem::take(&mut self.mailbox)
    }

    /// Whether the cell was closed by a resize.
    pub fn is_closed(&self) -> bool {
        self.closed
    }

    /// Retains the handed-off rows until `until`. Does nothing if a queued request will add rows
    /// that the new owner lacks.
    pub fn keep_until(&mut self, until: Instant) {
        if !self.mailbox.iter().any(|request| request.work.brings()) {
            self.kept_until = Some(until);
        }
    }

    /// The time until which the handed-off rows are retained; `None` if the new owner may lack some
    /// of them.
    pub fn kept_until(&self) -> Option<Instant> {
        self.kept_until
    }

    /// Queues a page request of a coverage command. Returns the request as an error if this node is
    /// not the owner, since the local rows may be incomplete.
    pub(crate) fn add_page(&mut self, page: Box<PageRequest>) -> Result<(), Box<PageRequest>> {
        match self.takes_commands() && !self.closed {
            true => self.pages.push_back(page),
            false => return Err(page),
        }
        Ok(())
    }

    /// Pauses or resumes the cell's commands.
    pub(crate) fn set_frozen(&mut self, frozen: bool) {
        self.frozen = frozen;
    }

    /// Sets whether the vnode is reserved for a guest swap, and so is not scheduled.
    pub fn set_held(&mut self, held: bool) {
        self.held = held;
    }

    /// Whether the node owns the partition, or is in the in-sync set of a strong range.
    pub fn is_owned(&self) -> bool {
        self.strong.map_or(self.owned, |status| status.is_member)
    }

    /// Whether commands are paused for a handoff.
    pub(crate) fn is_frozen(&self) -> bool {
        self.frozen
    }

    /// Whether this node serves the partition as its owner.
    pub(crate) fn serves(&self) -> bool {
        self.owned && !self.frozen && !self.filling && !self.closed
    }

    /// Whether the vnode is absent from the cell.
    pub fn is_taken(&self) -> bool {
        self.vnode.is_none()
    }

    /// Whether a guest version swap or a resize has exclusive use of the vnode.
    pub(crate) fn is_reserved(&self) -> bool {
        self.held || self.filling || self.closed
    }

    /// Removes the vnode from the cell, without taking any commands from the mailbox.
    pub(crate) fn take_away(&mut self) -> Option<Box<Vnode>> {
        self.vnode.take()
    }

    /// The vnode's statistics when it last returned to the cell.
    pub fn figures(&self) -> &Figures {
        &self.figures
    }

    /// Whether the vnode stored rows of ranges that it does not replicate, as of its last return to
    /// the cell.
    pub fn has_surplus(&self) -> bool {
        self.surplus
    }

    /// A bit set of the preference list positions at which the vnode is an idle alias. It is
    /// updated together with [`has_surplus`](Self::has_surplus).
    pub fn idle_positions(&self) -> u8 {
        self.idle_positions
    }

    /// Whether the vnode's guest version and rollout guard state match `assignment`, as of the
    /// vnode's last return to the cell.
    pub fn runs(&self, assignment: &Assignment) -> bool {
        self.figures.runs(&assignment.version) && self.guard == assignment.guard_state()
    }

    /// Whether the vnode is in the cell and [idle](Vnode::check_idle).
    pub(crate) fn check_idle(&mut self) -> bool {
        self.vnode.as_mut().is_some_and(|vnode| vnode.check_idle())
    }

    /// Whether the vnode may have rows. False only if it is certain to be empty.
    pub fn may_have_rows(&self) -> bool {
        self.figures.store.bytes > 0 || self.filling || self.is_taken()
    }

    /// Removes and returns the requests that have timed out at `now`, if the cell is paused or
    /// still receiving its rows. Either state may last indefinitely. Also drops page requests whose
    /// callers are gone.
    pub(crate) fn take_late(&mut self, now: Instant) -> VecDeque<Box<Request>> {
        if self.exempt().is_none() && !self.filling {
            return VecDeque::new();
        }
        self.pages.retain(|page| !page.reply.is_closed());
        if !self.mailbox.iter().any(|request| request.is_late(now)) {
            return VecDeque::new();
        }
        let all = std::mem::take(&mut self.mailbox).into_iter();
        let (late, rest) = all.partition(|request| request.is_late(now));
        self.mailbox = rest;
        late
    }

    /// Removes the vnode from the cell, together with its next job. Returns `None` if the vnode is
    /// absent or has no work.
    pub(crate) fn take(&mut self) -> Option<(Box<Vnode>, CellJob)> {
        if self.is_reserved() {
            return None;
        }
        if let Some(exempt) = self.exempt() {
            return self.take_exempt(exempt);
        }
        if !self.has_work() {
            return None;
        }
        let vnode = self.vnode.take()?;
        // Pages and commands alternate, so that neither starves the other.
        let page_next = self.mailbox.is_empty() || !self.paged;
        if page_next && let Some(page) = self.pages.pop_front() {
            self.paged = true;
            self.lent = true;
            return Some((vnode, CellJob::Lend(Work::Page(page))));
        }
        self.paged = false;
        (self.cold, self.has_loaded) = (0, false);
        let checked = std::mem::take(&mut self.checked);
        if self
            .offloaded_until
            .is_some_and(|until| Instant::now() < until)
        {
            self.lent = true;
            let count = self.mailbox.len().min(LOAN_COMMANDS_MAX);
            let commands = self.mailbox.drain(..count).collect();
            return Some((vnode, CellJob::Lend(Work::Commands(commands))));
        }
        self.offloaded_until = None;
        let commands = std::mem::take(&mut self.mailbox);
        Some((vnode, CellJob::Run { commands, checked }))
    }

    /// Removes the vnode from the cell, together with the requests that may run although commands
    /// are paused. Returns `None` if the vnode is absent or there are no such requests.
    fn take_exempt(&mut self, exempt: fn(RequestWork) -> bool) -> Option<(Box<Vnode>, CellJob)> {
        if !self.mailbox.iter().any(|request| exempt(request.work)) {
            return None;
        }
        let vnode = self.vnode.take()?;
        let all = std::mem::take(&mut self.mailbox).into_iter();
        let (commands, rest) = all.partition(|request| exempt(request.work));
        self.mailbox = rest;
        (self.cold, self.checked) = (0, 0);
        // Do not check whether these requests need rows from disk. Requeueing them during a pause
        // would make the executor spin.
        let checked = usize::MAX;
        Some((vnode, CellJob::Run { commands, checked }))
    }

    /// Requeues requests that wait for rows to be loaded from disk. The cell is not scheduled for
    /// them until a load finishes.
    pub(crate) fn requeue_cold(&mut self, requests: &mut VecDeque<Box<Request>>) {
        self.cold = requests.len();
        self.requeue(requests);
    }

    /// Requeues requests that are known to need no row from disk.
    pub(crate) fn requeue_checked(&mut self, requests: &mut VecDeque<Box<Request>>) {
        self.checked = requests.len();
        self.requeue(requests);
    }

    /// Records that a load of rows from disk has finished.
    pub(crate) fn note_load(&mut self) {
        self.has_loaded = true;
    }

    /// The result of [`Vnode::peek_digest`]. Returns `None` if the vnode is not in the cell, or
    /// does not serve as the owner.
    pub(crate) fn peek_digest(&mut self, request: &Request) -> Option<u64> {
        let serves = self.serves() && !self.held && self.strong.is_none();
        self.vnode.as_mut().filter(|_| serves)?.peek_digest(request)
    }

    /// Requeues commands that were not run, ahead of newer ones. Leaves `commands` empty.
    pub(crate) fn requeue(&mut self, commands: &mut VecDeque<Box<Request>>) {
        if !commands.is_empty() {
            commands.append(&mut self.mailbox);
            std::mem::swap(&mut self.mailbox, commands);
        }
    }

    /// Records that the vnode is going to the blocking pool.
    pub(crate) fn lend(&mut self) {
        self.lent = true;
    }

    /// Makes the vnode run on the blocking pool for a while, because its guest exceeded its time
    /// budget on an executor.
    pub(crate) fn offload(&mut self) {
        self.offloaded_until = Some(Instant::now() + OFFLOAD_FOR);
    }

    /// Returns the vnode to the cell, and records its status.
    pub(crate) fn put_back(&mut self, mut vnode: Box<Vnode>) {
        vnode.note(&mut self.figures);
        self.surplus = vnode.has_surplus();
        self.idle_positions = vnode.idle_positions();
        self.guard = vnode.guard_state();
        self.strong = vnode.strong_status();
        self.vnode = Some(vnode);
        self.lent = false;
    }

    /// Prefetches the rows that these commands need, if the vnode is in the cell.
    pub(crate) fn expect(&self, commands: &VecDeque<Box<Request>>, ahead: Ahead) {
        if let Some(vnode) = &self.vnode {
            vnode.expect(commands, ahead);
        }
    }

    /// Whether the cell has work for which it must be scheduled again.
    pub(crate) fn has_work(&self) -> bool {
        match self.exempt() {
            _ if self.closed => !self.mailbox.is_empty(),
            _ if self.held || self.filling => false,
            Some(exempt) => self.mailbox.iter().any(|request| exempt(request.work)),
            None => {
                let cold = if self.has_loaded { 0 } else { self.cold };
                self.mailbox.len() > cold || !self.pages.is_empty()
            }
        }
    }
}

/// Removes and returns the commands that only the partition's owner may run.
fn take_owner_commands(commands: &mut VecDeque<Box<Request>>) -> VecDeque<Box<Request>> {
    let (for_owner, rest) = std::mem::take(commands)
        .into_iter()
        .partition(|request| request.role == Role::Primary);
    *commands = rest;
    for_owner
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use proptest::prelude::*;
    use vnode::args::CommandArgs;
    use vnode::request::{Consistency, ReplyTo};
    use vnode_ring::PartitionId;
    use vnode_wasm::{Scope, TypedCommand};

    pub(crate) fn request(id: u64) -> Box<Request> {
        Box::new(Request {
            service: 0,
            command: 0,
            partition: PartitionId::from_id(0),
            range: PartitionId::from_id(0),
            hash: 0,
            words: CommandArgs::copy([b"x".as_slice()]),
            now_ms: 0,
            id,
            alone: false,
            role: Role::Primary,
            work: RequestWork::Command,
            consistency: Consistency::single(Duration::from_secs(1)),
            trace: None,
            tries: 0,
            arrived: Instant::now(),
            reply_to: ReplyTo::Connection {
                executor: 0,
                connection: 0,
                seq: 0,
            },
        })
    }

    /// The empty cell of a partition that the node owns.
    fn cell() -> VnodeCell {
        VnodeCell {
            owned: true,
            ..VnodeCell::default()
        }
    }

    fn ids(requests: &VecDeque<Box<Request>>) -> Vec<u64> {
        requests.iter().map(|request| request.id).collect()
    }

    proptest! {
        /// Order is preserved under any interleaving of enqueueing, running and requeueing.
        #[test]
        fn vnode_mailbox_yields_commands_in_arrival_order(
            steps in prop::collection::vec((0_usize..5, 0_usize..8), 1..60),
        ) {
            let mut cell = cell();
            let (mut next, mut ran) = (0, Vec::new());
            for (handed_in, run) in steps {
                let mut commands: VecDeque<_> = (next..).take(handed_in).map(request).collect();
                next += handed_in as u64;
                // Simulate another thread that has taken the vnode and its commands.
                let mut taken = std::mem::take(&mut cell.mailbox);
                prop_assert!(cell.enqueue_commands(&mut commands, usize::MAX).too_many.is_empty());
                prop_assert!(commands.is_empty());
                let count = run.min(taken.len());
                ran.extend(taken.drain(..count).map(|request| request.id));
                cell.requeue(&mut taken);
                prop_assert!(taken.is_empty());
            }
            ran.extend(ids(&cell.mailbox));
            prop_assert_eq!(ran, (0..next).collect::<Vec<_>>());
        }
    }

    #[test]
    fn full_mailbox_rejects_the_newest_commands() {
        let mut cell = cell();
        let mut commands: VecDeque<_> = (0..3).map(request).collect();
        assert!(cell.enqueue_commands(&mut commands, 4).too_many.is_empty());
        let mut commands: VecDeque<_> = (3..6).map(request).collect();
        assert_eq!(
            ids(&cell.enqueue_commands(&mut commands, 4).too_many),
            [4, 5]
        );
        assert_eq!(ids(&cell.mailbox), [0, 1, 2, 3]);
    }

    #[test]
    fn commands_stay_queued_in_order_while_the_cell_is_reserved_for_a_guest_swap() {
        let mut cell = cell();
        cell.set_held(true);
        cell.enqueue_commands(&mut VecDeque::from([request(1)]), 10);
        cell.enqueue_commands(&mut VecDeque::from([request(2)]), 10);
        assert!(
            !cell.has_work(),
            "a cell reserved for a guest swap must not be scheduled"
        );
        assert!(cell.take().is_none());
        cell.set_held(false);
        assert!(cell.has_work());
        assert_eq!(ids(&cell.mailbox), [1, 2]);
    }

    #[test]
    fn queued_requests_time_out_while_the_vnode_is_receiving_rows_or_frozen_for_handoff() {
        let states: [fn(&mut VnodeCell); 2] =
            [|cell| cell.set_filling(true), |cell| cell.set_frozen(true)];
        for wait in states {
            let (mut cell, now) = (cell(), Instant::now());
            let patient = Box::new(Request {
                consistency: Consistency::single(Duration::from_secs(60)),
                ..*request(2)
            });
            cell.enqueue_commands(&mut VecDeque::from([request(1), patient, request(3)]), 10);
            let later = now + Duration::from_secs(5);
            assert!(
                cell.take_late(later).is_empty(),
                "a cell that is serving must not time out its queued requests"
            );
            wait(&mut cell);
            assert!(cell.take_late(now).is_empty());
            assert_eq!(ids(&cell.take_late(later)), [1, 3]);
            assert_eq!(ids(&cell.mailbox), [2]);
        }
    }

    #[test]
    fn cancelled_coverage_request_is_dropped_while_the_vnode_is_still_receiving_its_rows() {
        let mut cell = cell();
        let page = || {
            let (reply, answer) = tokio::sync::oneshot::channel();
            let command = TypedCommand {
                name: "KEYS".into(),
                args: Vec::new(),
                request_id: 0,
                fallback: false,
                scope: Scope {
                    range: PartitionId::from_id(0),
                    writes: false,
                    now_ms: 0,
                    seed: 0,
                },
            };
            let page = PageRequest {
                command,
                cursor: None,
                reply,
            };
            (Box::new(page), answer)
        };
        cell.set_filling(true);
        let ((gone, answer), (stays, _answer)) = (page(), page());
        assert!(cell.add_page(gone).is_ok() && cell.add_page(stays).is_ok());
        drop(answer);
        cell.take_late(Instant::now());
        assert_eq!(cell.pages.len(), 1);
    }

    #[test]
    fn commands_stay_in_the_mailbox_while_the_vnode_is_absent_from_its_cell() {
        let mut cell = cell();
        cell.enqueue_commands(&mut VecDeque::from([request(1)]), 10);
        assert!(cell.take().is_none());
        assert!(cell.has_work());
    }

    #[test]
    fn vnode_cell_accepts_only_fallback_commands_after_the_node_loses_ownership() {
        let mut cell = cell();
        cell.enqueue_commands(&mut VecDeque::from([request(1)]), 10);
        let fallback = |id| {
            Box::new(Request {
                role: Role::Fallback,
                ..*request(id)
            })
        };
        cell.enqueue_commands(&mut VecDeque::from([fallback(2)]), 10);
        assert_eq!(ids(&cell.disown()), [1]);
        let rejected = cell.enqueue_commands(&mut VecDeque::from([request(3), fallback(4)]), 10);
        assert_eq!(ids(&rejected.elsewhere), [3]);
        assert_eq!(ids(&cell.mailbox), [2, 4]);
    }

    #[test]
    fn vnode_cell_closed_by_a_resize_rejects_all_queued_and_new_commands() {
        let mut cell = cell();
        let fallback = |id| {
            Box::new(Request {
                role: Role::Fallback,
                ..*request(id)
            })
        };
        cell.enqueue_commands(
            &mut VecDeque::from([request(1), fallback(2), request(3)]),
            10,
        );
        assert_eq!(ids(&cell.close()), [1, 2, 3]);
        let rejected = cell.enqueue_commands(&mut VecDeque::from([fallback(4), request(5)]), 10);
        assert_eq!(ids(&rejected.elsewhere), [4, 5]);
        assert!(!cell.has_work() && !cell.is_owned());
    }

    #[test]
    fn cell_does_not_drop_rows_if_it_owns_the_partition_or_gets_a_write_after_the_handoff() {
        let of = |work| {
            Box::new(Request {
                work,
                role: Role::Fallback,
                ..*request(1)
            })
        };
        let (mut cell, later) = (cell(), Instant::now() + Duration::from_secs(60));
        cell.enqueue_commands(
            &mut VecDeque::from([of(RequestWork::Forget), of(RequestWork::Page)]),
            10,
        );
        assert_eq!(cell.mailbox.len(), 1);
        assert!(cell.disown().is_empty());
        cell.keep_until(later);
        cell.enqueue_commands(
            &mut VecDeque::from([of(RequestWork::Forget), of(RequestWork::Page)]),
            10,
        );
        assert_eq!(cell.kept_until(), Some(later));
        cell.enqueue_commands(&mut VecDeque::from([of(RequestWork::Merge)]), 10);
        assert_eq!(cell.kept_until(), None);
        cell.keep_until(later);
        assert_eq!(
            cell.kept_until(),
            None,
            "rows must not count as handed off while a merge is queued"
        );
    }
}
