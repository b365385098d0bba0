//! A guest call through the batch interface. It carries the commands of one vnode, or of several
//! vnodes that share a guest instance.

use std::collections::VecDeque;
use std::time::Duration;

pub use crate::batch::Call;
use crate::request::{Replies, Request};
use crate::stats::CommandStats;
use crate::vnode::{Failed, Ran, Vnode};

/// A vnode, with its mailbox, that takes part in a guest call shared by several vnodes.
pub struct BatchMember {
    /// The index of the vnode's cell in the scheduler's vnode table.
    pub seat: usize,
    /// The vnode, taken out of its cell.
    pub vnode: Box<Vnode>,
    /// The vnode's commands that are not in a guest call yet.
    pub mailbox: VecDeque<Box<Request>>,
    /// The commands that the vnode's last run left unfinished.
    pub ran: Ran,
}

/// Runs a guest call that these vnodes have joined. Each vnode then applies the answers to its own
/// commands.
///
/// Returns false if a call with commands of several vnodes failed. The commands are then back in
/// their mailboxes to be run separately, so that no vnode is blamed for another's commands.
pub fn run_together(
    call: &mut Call,
    members: &mut [BatchMember],
    replies: &mut Replies,
    stats: &[CommandStats],
    budget: Duration,
) -> bool {
    let [first, others @ ..] = &mut *members else {
        return true;
    };
    if others.is_empty() {
        let mailbox = &mut first.mailbox;
        first.ran = first.vnode.run_call(call, mailbox, replies, stats, budget);
        return true;
    }
    let mut bytes = Vec::new();
    match first.vnode.answer_call(call, &mut bytes, budget) {
        Ok(answers) => {
            let mut answers = answers.as_slice();
            for BatchMember {
                vnode,
                mailbox,
                ran,
                ..
            } in members
            {
                let (own, others) = answers
                    .split_at_checked(call.commands_of_part())
                    .unwrap_or_default();
                *ran = vnode.settle(call, own, mailbox, (replies, stats), budget);
                answers = others;
            }
            true
        }
        Err(Failed::Serving(error) | Failed::Comparison(error)) => {
            let service = first.vnode.service().name();
            tracing::debug!(service, %error, "a guest call shared by several vnodes failed; retrying each vnode's commands \
                 separately");
            call.abort_shared((first.vnode.guest_version(), first.vnode.serving()), &error);
            for member in members {
                for request in call.take_part().into_iter().rev() {
                    member.mailbox.push_front(request);
                }
            }
            false
        }
    }
}
