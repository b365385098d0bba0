//! Holds back replies until every member of the in-sync set has confirmed the writes that they
//! depend on.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode_ring::{PartitionId, Role};

use super::coordination::Layout;
use crate::Vnode;
use crate::failure::Failure;
use crate::request::{HeldReplies, Replies, Request};
use crate::trace::{Step, first_word, traced};

/// The replies of one guest call, held back until the in-sync set confirms them.
pub(super) struct Held {
    replies: HeldReplies,
    /// Whether the guest call has committed any writes.
    wrote: bool,
    reply_deadline: ReplyDeadline,
    pub(super) deadline: Instant,
}

/// The reply deadline and trace flag of the commands in one guest call.
#[derive(Clone, Copy)]
pub(crate) struct ReplyDeadline {
    arrived: Instant,
    within: Duration,
    is_traced: bool,
    /// The number of replies that were already buffered before the guest call.
    earlier: usize,
}

impl ReplyDeadline {
    /// Creates the deadline for a guest call whose last command is `request`. Call it before the
    /// guest call adds its replies to `replies`.
    pub(crate) fn of(request: &Request, replies: &Replies) -> ReplyDeadline {
        ReplyDeadline {
            arrived: request.arrived,
            within: request.consistency.within(),
            is_traced: request.trace.is_some(),
            earlier: replies.count(),
        }
    }

    /// Creates the reply deadline for one page of a coverage command's results; see
    /// [`of`](Self::of).
    pub(crate) fn within(within: Duration, replies: &Replies) -> ReplyDeadline {
        ReplyDeadline {
            arrived: Instant::now(),
            within,
            is_traced: false,
            earlier: replies.count(),
        }
    }
}

impl Vnode {
    /// Takes a guest call's replies out of `replies`, and holds them until the in-sync set confirms
    /// the writes that they depend on.
    pub(crate) fn hold(&mut self, reply_deadline: ReplyDeadline, replies: &mut Replies) {
        let (Some(strong), Some(state)) = (&mut self.strong, self.guest.state()) else {
            return;
        };
        let replica = state.replica_mut();
        let wrote = replica.has_written();
        replica.roll_back();
        // A command may have treated an expired row as absent, so its reply also waits until that
        // row's removal is replicated.
        let removed = replica.remove_expired();
        replica
            .take_written()
            .for_each(|batch| strong.machine.wrote(batch));
        let held = Held {
            replies: replies.take_since(reply_deadline.earlier),
            wrote,
            reply_deadline,
            deadline: reply_deadline.arrived + reply_deadline.within,
        };
        let partition = self.partition;
        match removed {
            Ok(()) => strong.machine.hold(held),
            Err(_) if wrote => held.fail(&Failure::Unconfirmed { partition }, replies),
            Err(error) => held.fail(&Failure::of_store(&error, partition), replies),
        }
        self.advance(replies);
    }
}

impl Held {
    pub(super) fn send(
        self,
        layout: &Layout,
        range: PartitionId,
        version: &Arc<str>,
        replies: &mut Replies,
    ) {
        self.replies.each(|to, reply, _| {
            if !self.reply_deadline.is_traced {
                return replies.answer(to, None, false, reply);
            }
            let step = |(nth, node): (usize, &vnode_ring::NodeName)| Step {
                node: node.clone(),
                partition: range.number(),
                role: Role::Primary,
                outcome: if nth == 0 && reply.starts_with(b"-") {
                    first_word(reply)
                } else {
                    "ok".into()
                },
                took: self.reply_deadline.arrived.elapsed(),
                version: (nth == 0).then(|| Arc::clone(version)),
                part: None,
            };
            let steps: Vec<Step> = layout.members(range).enumerate().map(step).collect();
            replies.answer(to, None, false, &traced(reply, &steps));
        });
    }

    fn fail(self, failure: &Failure, replies: &mut Replies) {
        self.replies.each(|to, _, _| replies.fail(to, failure));
    }
}

/// Fails the unconfirmed replies after this node has stopped being the range's primary.
pub(super) fn abandon(held: VecDeque<(u64, Held)>, partition: PartitionId, replies: &mut Replies) {
    for (_, held) in held {
        let failure = match held.wrote {
            true => Failure::Unconfirmed { partition },
            false => Failure::Moving { partition },
        };
        held.fail(&failure, replies);
    }
}

/// Fails replies that were not confirmed in time.
pub(super) fn expire(held: VecDeque<(u64, Held)>, partition: PartitionId, replies: &mut Replies) {
    for (_, held) in held {
        let failure = match held.wrote {
            true => Failure::Unconfirmed { partition },
            false => Failure::NoPrimary { partition },
        };
        held.fail(&failure, replies);
    }
}
