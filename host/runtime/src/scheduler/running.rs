//! The vnodes that an executor has commands for: it takes each out of its cell, runs it and brings it back.
//!
//! Vnodes whose guest keeps nothing of them join one call, which costs as much as that of a single one. They are away from their
//! cells until the call is over, so only so many join.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode::call::{BatchMember, run_together};
use vnode::request::Work as Todo;
use vnode::service::CommandStats;
use vnode::{Ran, Vnode, refuse_late};
use vnode_store::Ahead;

use crate::Runtime;
use crate::scheduler::blocking_pool::{Loan, Work};
use crate::scheduler::cell::{Errand, VnodeTable};
use crate::scheduler::executor::{Executor, INLINE_BUDGET};
use crate::scheduler::row_loads;

/// Vnodes of one call.
const MEMBERS_MAX: usize = 16;
/// A vnode's turn has no further call after so many commands, or after so long.
const TURN_COMMANDS_MAX: usize = 32;
const TURN_FOR: Duration = Duration::from_millis(1);
/// Replies are sent in the middle of a turn once they have this size.
const TURN_BYTES_MAX: usize = 64 * 1024;

impl Executor {
    /// Runs each vnode once that is due now.
    pub(super) fn run_due(&mut self, runtime: &Arc<Runtime>, now: Instant) {
        for _ in 0..self.due.len() {
            let Some(number) = self.due.pop_front() else {
                break;
            };
            self.look_ahead(runtime.scheduler.cells());
            if let Some(member) = self.take(runtime, number, now) {
                self.run_member(runtime, member, now);
            }
        }
        self.run_call(runtime);
    }

    /// Has the rows that the next vnodes want come nearer while another one runs.
    fn look_ahead(&mut self, cells: &VnodeTable) {
        for (nth, ahead) in [(0, Ahead::Near), (1, Ahead::Far)] {
            if let Some(number) = self.due.get(nth)
                && let Some(staged) = self.staged.of(*number, cells)
                && let Some(cell) = cells.lock(*number)
            {
                cell.expect(&staged.commands, ahead);
            }
        }
    }

    /// Hands in what is here for a vnode, and takes it with all that waits for it if nobody else has it.
    fn take(&mut self, runtime: &Arc<Runtime>, number: usize, now: Instant) -> Option<BatchMember> {
        let mailbox_max = runtime.limits.mailbox_commands_max;
        let staged = self.staged.of(number, runtime.scheduler.cells())?;
        let mut cell = runtime.scheduler.cells().lock(number)?;
        staged.scheduled = false;
        let rejected = cell.hand_in(&mut staged.commands, mailbox_max);
        let late = cell.take_late(now);
        let taken = cell.take();
        drop(cell);
        for request in late {
            self.refuse_late(request);
        }
        for request in rejected.too_many {
            self.refuse(request, mailbox_max);
        }
        for request in rejected.elsewhere {
            self.reroute(request);
        }
        match taken? {
            (vnode, Errand::Run { commands, checked }) => {
                let mut member = BatchMember {
                    seat: number,
                    vnode,
                    mailbox: commands,
                    ran: Ran::All,
                };
                self.set_aside_cold(runtime, &mut member, checked);
                Some(member)
            }
            (vnode, Errand::Lend(work)) => {
                self.lend(runtime, number, vnode, work);
                None
            }
        }
    }

    /// Returns the requests that need cold rows to their cell, and starts to load those.
    fn set_aside_cold(&self, runtime: &Arc<Runtime>, member: &mut BatchMember, checked: usize) {
        let mut waiting = member.vnode.set_aside_cold(&mut member.mailbox, checked);
        if !waiting.requests.is_empty()
            && let Some(mut cell) = runtime.scheduler.cells().lock(member.seat)
        {
            cell.unread_cold(&mut waiting.requests);
        }
        if let Some(load) = waiting.load {
            row_loads::start(runtime, (self.index, member.seat), load);
        }
    }

    /// Runs a vnode, at once or in a call with others that are due.
    fn run_member(&mut self, runtime: &Arc<Runtime>, mut member: BatchMember, now: Instant) {
        let shares = member.vnode.shares(&self.call, &member.mailbox);
        let joins = |first: &BatchMember| shares && first.vnode.runs_like(&member.vnode);
        if !self.members.first().is_none_or(joins) {
            self.run_call(runtime);
        }
        let stats = &member.vnode.guest_version().stats(self.index);
        self.refuse_late_ones(&mut member, stats, now);
        let BatchMember { vnode, mailbox, .. } = &mut member;
        let (call, replies) = (&mut self.call, &mut self.replies);
        match vnode.join(call, mailbox, replies, stats, INLINE_BUDGET) {
            Some(ran) => {
                member.ran = ran;
                if self.members.is_empty() {
                    self.finish_turn(&mut member, stats);
                }
                self.bring_back(runtime, member);
            }
            None => self.members.push(member),
        }
        if !shares || self.call.is_full() || self.members.len() >= MEMBERS_MAX {
            self.run_call(runtime);
        }
        // Now, not at the end: what all vnodes of a pass answer may be a lot.
        self.settle_own();
    }

    /// Runs the call that vnodes have joined, if any have.
    fn run_call(&mut self, runtime: &Arc<Runtime>) {
        let Some(first) = self.members.first() else {
            return;
        };
        let stats = &first.vnode.guest_version().stats(self.index);
        let mut members = std::mem::take(&mut self.members);
        let (call, replies) = (&mut self.call, &mut self.replies);
        let settled = run_together(call, &mut members, replies, stats, INLINE_BUDGET);
        for mut member in members.drain(..) {
            if !settled {
                let BatchMember { vnode, mailbox, .. } = &mut member;
                let (call, replies) = (&mut self.call, &mut self.replies);
                member.ran = vnode.run(call, mailbox, replies, stats, INLINE_BUDGET);
                self.settle_own();
            } else {
                self.finish_turn(&mut member, stats);
            }
            self.bring_back(runtime, member);
        }
        self.members = members;
    }

    /// Runs more of a vnode's commands that each need a call of their own: typed ones, and those
    /// that read one key. Their writes then reach the other replicas in one request.
    fn finish_turn(&mut self, member: &mut BatchMember, stats: &[CommandStats]) {
        if member.mailbox.is_empty() {
            return;
        }
        let begun = Instant::now();
        let mut later = member
            .mailbox
            .split_off(member.mailbox.len().min(TURN_COMMANDS_MAX));
        let (mut now, mut left) = (begun, usize::MAX);
        while let (Some(next), Ran::All) = (member.mailbox.front(), &member.ran)
            && member.mailbox.len() < left
            && now.saturating_duration_since(begun) < TURN_FOR
        {
            if next.work == Todo::Look || self.replies.bytes() > TURN_BYTES_MAX {
                // The replicas should have the earlier writes when they compare its digests.
                self.settle_own();
            }
            left = member.mailbox.len();
            self.refuse_late_ones(member, stats, now);
            let BatchMember { vnode, mailbox, .. } = member;
            let (call, replies) = (&mut self.call, &mut self.replies);
            member.ran = vnode.run(call, mailbox, replies, stats, INLINE_BUDGET);
            now = Instant::now();
        }
        member.mailbox.append(&mut later);
    }

    fn refuse_late_ones(&mut self, member: &mut BatchMember, stats: &[CommandStats], now: Instant) {
        while let Some(late) = member.mailbox.pop_front_if(|first| first.is_late(now)) {
            refuse_late(member.vnode.guest_version(), late, &mut self.replies, stats);
        }
    }

    /// Brings a vnode back to its cell, or to a slow thread with what it has left undone.
    fn bring_back(&mut self, runtime: &Arc<Runtime>, member: BatchMember) {
        let BatchMember {
            seat: number,
            vnode,
            mailbox: mut commands,
            ran,
        } = member;
        let Some(mut cell) = runtime.scheduler.cells().lock(number) else {
            return;
        };
        cell.unread_checked(&mut commands);
        if let Some(staged) = self.staged.of(number, runtime.scheduler.cells())
            && staged.commands.is_empty()
        {
            // Its memory is used again.
            staged.commands = commands;
        }
        let requests = match ran {
            Ran::All => {
                cell.put_back(vnode);
                let again = cell.has_work();
                drop(cell);
                if again {
                    self.schedule(number);
                }
                return;
            }
            Ran::Left(requests) => requests,
            Ran::Overran(requests) => {
                cell.keep_apart();
                requests
            }
        };
        cell.lend();
        drop(cell);
        self.lend(runtime, number, vnode, Work::Commands(requests));
    }

    /// Gives a vnode to a thread of the blocking pool.
    fn lend(&mut self, runtime: &Arc<Runtime>, number: usize, mut vnode: Box<Vnode>, work: Work) {
        let stats = vnode.guest_version().stats(self.index);
        let needs_disk = matches!(&work, Work::Commands(requests)
            if requests.iter().all(|request| vnode.needs_disk_thread(request)));
        let loan = Loan {
            cell: number,
            vnode,
            lender: self.index,
            runtime: Arc::clone(runtime),
            stats,
            work,
        };
        match needs_disk {
            true => self.slow.lend_for_disk(loan),
            false => self.slow.lend(loan),
        }
    }
}
