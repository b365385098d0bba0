//! The replies to the commands of one commit in a strong service. They are held back until the
//! in-sync replicas confirm the commit.

use std::sync::Arc;

use tokio::time::Instant;
use vnode_ring::{NodeName, Role};

use super::Answered;
use crate::failure::Failure;
use crate::replica::DONE;
use crate::request::{Replies, ReplyTo};
use crate::runner::Site;
use crate::strong::coordination::Layout;
use crate::trace::{Step, first_word, traced};

/// The buffer space that is reserved for each reply.
const REPLY_BYTES: usize = 16;

pub(super) struct Held {
    bytes: Vec<u8>,
    replies: Vec<HeldReply>,
    /// When the last of the requests times out.
    deadline: Option<Instant>,
}

struct HeldReply {
    to: ReplyTo,
    /// The reply's end offset in the buffer.
    end: usize,
    /// Whether the request wrote anything. If so, a failure leaves its outcome unknown.
    wrote: bool,
    /// When the request arrived, if it is traced.
    traced_since: Option<Instant>,
}

impl Held {
    /// Collects the replies that must wait for confirmation from the in-sync set. `has_written` is
    /// true if the replies depend on a new log entry.
    pub(super) fn new<'a>(
        answers: impl Iterator<Item = Answered<'a>>,
        subscribers: Option<ReplyTo>,
        has_written: bool,
    ) -> Held {
        let count = answers.size_hint().0;
        let mut held = Held {
            bytes: Vec::with_capacity(count * REPLY_BYTES),
            replies: Vec::with_capacity(count),
            deadline: None,
        };
        for Answered {
            request,
            result,
            wrote,
        } in answers
        {
            match result {
                Ok(reply) => held.bytes.extend_from_slice(reply),
                Err(failure) => failure.write(&mut held.bytes),
            }
            held.deadline = Some(request.arrived + request.consistency.within());
            let traced_since = request.trace.is_some().then_some(request.arrived);
            held.end_reply(request.reply_to, wrote && has_written, traced_since);
        }
        if let Some(subscribers) = subscribers {
            held.bytes.extend_from_slice(DONE);
            held.end_reply(subscribers, has_written, None);
        }
        held
    }

    fn end_reply(&mut self, to: ReplyTo, wrote: bool, traced_since: Option<Instant>) {
        let end = self.bytes.len();
        self.replies.push(HeldReply {
            to,
            end,
            wrote,
            traced_since,
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.replies.is_empty()
    }

    pub(super) fn is_late(&self, now: Instant) -> bool {
        self.deadline.is_some_and(|deadline| deadline < now)
    }

    /// Sends the replies that were held back. Call this only after replication has confirmed them.
    pub(super) fn send(self, layout: &Layout, site: Site<'_>, replies: &mut Replies) {
        let mut start = 0;
        for HeldReply {
            to,
            end,
            traced_since,
            ..
        } in self.replies
        {
            let reply = self.bytes.get(start..end).unwrap_or_default();
            start = end;
            let Some(arrived) = traced_since else {
                replies.answer(to, None, false, reply);
                continue;
            };
            let step = |(nth, node): (usize, &NodeName)| Step {
                node: node.clone(),
                partition: site.partition.number(),
                role: Role::Primary,
                outcome: match nth == 0 && reply.starts_with(b"-") {
                    true => first_word(reply),
                    false => "ok".into(),
                },
                took: arrived.elapsed(),
                version: (nth == 0).then(|| Arc::clone(site.version.version())),
                part: None,
            };
            let steps: Vec<Step> = layout
                .members(site.partition)
                .enumerate()
                .map(step)
                .collect();
            replies.answer(to, None, false, &traced(reply, &steps));
        }
    }

    /// Replaces each waiting reply with an error: `harmless` if its request wrote nothing, and
    /// otherwise `unknown`.
    pub(super) fn fail(self, harmless: &Failure, unknown: &Failure, replies: &mut Replies) {
        for HeldReply { to, wrote, .. } in self.replies {
            replies.fail(to, if wrote { unknown } else { harmless });
        }
    }
}
