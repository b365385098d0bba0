//! Runs the vnodes that an executor has commands for: takes each from its cell, runs it and puts it
//! back.
//!
//! Vnodes whose guest keeps no per-vnode state share one guest call, which costs as much as a call
//! for a single vnode. They are out of their cells until the call returns, so their number is
//! limited.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode::call::{BatchMember, run_together};
use vnode::request::Work as RequestWork;
use vnode::service::CommandStats;
use vnode::{Ran, Vnode, refuse_late};
use vnode_store::Ahead;

use crate::Runtime;
use crate::scheduler::blocking_pool::{PoolJob, Work};
use crate::scheduler::cell::{CellJob, VnodeTable};
use crate::scheduler::executor::{Executor, INLINE_BUDGET};
use crate::scheduler::row_loads;

/// Maximum vnodes in one guest call.
const MEMBERS_MAX: usize = 16;
/// Limits on how long one vnode keeps an executor. After this many commands, or after `TURN_FOR`,
/// the executor moves on to the next vnode.
const TURN_COMMANDS_MAX: usize = 32;
const TURN_FOR: Duration = Duration::from_millis(1);
/// Once a running vnode has produced this many bytes of replies, they are sent without waiting for
/// its remaining commands.
const TURN_BYTES_MAX: usize = 64 * 1024;

impl Executor {
    /// Runs each currently scheduled vnode once.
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

    /// Prefetches the rows that the next vnodes need, while the current one runs.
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

    /// Moves a vnode's staged commands to its mailbox, and then acquires the vnode together with
    /// its queued commands. Returns `None` if the vnode cannot run here now, for example because
    /// another thread holds it.
    fn take(&mut self, runtime: &Arc<Runtime>, number: usize, now: Instant) -> Option<BatchMember> {
        let mailbox_max = runtime.limits.mailbox_commands_max;
        let staged = self.staged.of(number, runtime.scheduler.cells())?;
        let mut cell = runtime.scheduler.cells().lock(number)?;
        staged.scheduled = false;
        let rejected = cell.enqueue_commands(&mut staged.commands, mailbox_max);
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
            (vnode, CellJob::Run { commands, checked }) => {
                let mut member = BatchMember {
                    seat: number,
                    vnode,
                    mailbox: commands,
                    ran: Ran::All,
                };
                self.set_aside_cold(runtime, &mut member, checked);
                Some(member)
            }
            (vnode, CellJob::Lend(work)) => {
                self.lend(runtime, number, vnode, work);
                None
            }
        }
    }

    /// Requeues the requests that need rows from disk, and starts to load those rows.
    fn set_aside_cold(&self, runtime: &Arc<Runtime>, member: &mut BatchMember, checked: usize) {
        let mut waiting = member.vnode.set_aside_cold(&mut member.mailbox, checked);
        if !waiting.requests.is_empty()
            && let Some(mut cell) = runtime.scheduler.cells().lock(member.seat)
        {
            cell.requeue_cold(&mut waiting.requests);
        }
        if let Some(load) = waiting.load {
            row_loads::start(runtime, (self.index, member.seat), load);
        }
    }

    /// Runs a vnode, either immediately or in a guest call shared with other vnodes.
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
        // Deliver now rather than at the end of the pass, to bound the buffered replies.
        self.settle_own();
    }

    /// Runs the shared guest call, if any vnode has joined it.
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

    /// Runs more of a vnode's commands that cannot share a guest call: typed-interface commands and
    /// single-key reads. Running them consecutively lets their writes be replicated in one request.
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
            if next.work == RequestWork::Look || self.replies.bytes() > TURN_BYTES_MAX {
                // Replicate earlier writes first, so that the replicas' digests match this read's.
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

    /// Returns a vnode to its cell, or sends it to the blocking pool with its unfinished commands.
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
        cell.requeue_checked(&mut commands);
        if let Some(staged) = self.staged.of(number, runtime.scheduler.cells())
            && staged.commands.is_empty()
        {
            // Reuse the allocation.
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
                cell.offload();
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
        let loan = PoolJob {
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
