//! A vnode's part in a guest call through the batch interface, which other vnodes may share.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use vnode_wasm::{Answer, GuestError, answers};

use super::{Ran, Vnode};
use crate::admission::{has_read_quorum, head_of};
use crate::batch::{Call, Settled};
use crate::guest_version::GuestVersion;
use crate::request::{Replies, Request, Work};
use crate::stats::CommandStats;

/// Why a call through the batch interface produced no usable answers.
pub(crate) enum Failed {
    /// The serving instance has failed.
    Serving(GuestError),
    /// The versions could not be compared.
    Comparison(GuestError),
}

impl Vnode {
    /// Whether this vnode's next commands can share a guest call with other vnodes of the same
    /// version. Commands that need the typed interface cannot.
    pub fn shares(&self, call: &Call, mailbox: &VecDeque<Box<Request>>) -> bool {
        let needs_own = |front: &Request| head_of(&self.runner, &self.trial, front).is_unbatched();
        self.runner.serves_any()
            && !self.trial.has_shadow()
            && !mailbox.front().is_some_and(|front| needs_own(front))
            && !call.is_sharing_suspended(self.guest_version())
    }

    /// Runs a batched guest call that contains only this vnode's commands.
    pub(crate) fn run_call(
        &mut self,
        call: &mut Call,
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
        stats: &[CommandStats],
        budget: Duration,
    ) -> Ran {
        let mut bytes = Vec::new();
        let error = match self.answer_call(call, &mut bytes, budget) {
            Ok(answers) => return self.settle(call, &answers, mailbox, (replies, stats), budget),
            Err(Failed::Serving(error)) => {
                call.abort(&mut self.runner, &error, budget);
                error
            }
            Err(Failed::Comparison(error)) => {
                self.runner.stop();
                error
            }
        };
        rerun(call.take_part(), &error)
    }

    /// Calls the guest with all commands of `call`, and returns its answers without applying them.
    /// If a second guest version is being tested, also runs that version and compares the results.
    pub(crate) fn answer_call<'a>(
        &mut self,
        call: &mut Call,
        bytes: &'a mut Vec<u8>,
        budget: Duration,
    ) -> Result<Vec<Answer<'a>>, Failed> {
        let begun = self.trial.is_active().then(tokio::time::Instant::now);
        *bytes = call
            .execute(&mut self.runner, budget)
            .map_err(Failed::Serving)?;
        let answers = answers(bytes, call.commands()).map_err(Failed::Serving)?;
        if let Some(took) = begun.map(|begun| begun.elapsed()) {
            let compared =
                self.trial
                    .follow(&mut self.runner, call.view(), (&answers, took), budget);
            compared.map_err(Failed::Comparison)?;
        }
        Ok(answers)
    }

    /// Applies the guest's answers for this vnode's commands. Those commands must be at the front
    /// of `call`.
    pub(crate) fn settle(
        &mut self,
        call: &mut Call,
        answers: &[Answer<'_>],
        mailbox: &mut VecDeque<Box<Request>>,
        (replies, stats): (&mut Replies, &[CommandStats]),
        budget: Duration,
    ) -> Ran {
        let (runner, _, mut out) = self.parts(replies, stats);
        match call.settle(runner, answers, mailbox, &mut out, budget) {
            Settled::All => {}
            Settled::Failed(requests, error) => return rerun(requests, &error),
            // Repeat the quorum read. The first read covered only the command's keys, but on the
            // typed interface the command may read any row of its tag.
            Settled::Deferred => {
                if let Some(first) = mailbox
                    .front_mut()
                    .filter(|first| has_read_quorum(runner, first))
                {
                    first.work = Work::Look;
                }
            }
        }
        Ran::All
    }

    /// The guest version whose shared instance runs this vnode's batch calls.
    pub(crate) fn serving(&self) -> &Arc<GuestVersion> {
        self.runner.serving()
    }
}

fn rerun(requests: Vec<Box<Request>>, error: &GuestError) -> Ran {
    match error {
        GuestError::Deadline => Ran::Overran(requests),
        _ => Ran::Left(requests),
    }
}
