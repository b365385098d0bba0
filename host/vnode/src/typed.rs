//! Runs one command through the typed interface, and answers it.

use std::time::Duration;

use tokio::time::Instant;
use vnode_store::Commit;
use vnode_wasm::Done;

use crate::failure::Failure;
use crate::job::{Job, Stopped};
use crate::origin::Origin;
use crate::replica::DONE;
use crate::request::{Replies, ReplyTo, Request};
use crate::service::{CommandStats, Ended};
use crate::transaction::{self, Transaction};
use crate::{Vnode, count, finish, strong, typed_command};

/// A command's reply and commit.
type CommandResult = Result<(Vec<u8>, Option<Commit>), Failure>;

impl Vnode {
    /// Runs a typed command and replies. Returns the request if it must run again on the blocking
    /// pool.
    pub(crate) fn run_typed(
        &mut self,
        mut request: Box<Request>,
        replies: &mut Replies,
        stats: &[CommandStats],
        budget: Duration,
    ) -> Option<Box<Request>> {
        self.note_version(&mut request);
        let result = match self.earlier_receipt(&request).transpose() {
            Some(receipt) => receipt.map(|receipt| (receipt, None)),
            None => match self.call_typed(&request, budget) {
                Some(result) => result,
                None => return Some(request),
            },
        };
        match result {
            Ok(done) => self.answer_typed(request, done, replies, stats),
            Err(failure) => {
                count(stats, &request, failure.ended());
                if let Some(request) = self.reject_task(request, &failure, replies) {
                    crate::fail(&self.guest_version, replies, request, &failure);
                }
            }
        }
        None
    }

    /// Calls the guest and commits its writes. Returns `None` if the command must run again on the
    /// blocking pool.
    fn call_typed(&mut self, request: &Request, budget: Duration) -> Option<CommandResult> {
        let steps = Transaction::of(request).and_then(|transaction| {
            transaction
                .map(|transaction| self.steps(transaction, request))
                .transpose()
        });
        let steps = match steps {
            Ok(Some(None)) => return Some(Ok((transaction::aborted(), None))),
            Ok(steps) => steps.flatten(),
            Err(failure) => return Some(Err(failure)),
        };
        let Some(spec) = self.guest_version.command(request.command) else {
            return Some(Err(self.missing_command()));
        };
        let (command, origin) = (typed_command(spec, request), Origin::with_cause(request));
        let (partition, full) = (self.partition, self.budget());
        // Transactions and commands with an `Origin` are not shadowed, because the shadow would run
        // them as plain commands.
        let dry_run = match (&self.shadow, origin, &steps) {
            (Some(_), None, None) => self.dry_run_one(request, budget),
            _ => None,
        };
        let begun = dry_run.is_some().then(Instant::now);
        let job = Job {
            number: request.command,
            command: &command,
            caller: request.words.caller(),
            page: None,
            memo: strong::memo_of(request),
            origin: origin.map(|(origin, cause)| (origin, cause, request.hash)),
            steps: steps.as_deref(),
        };
        let result = match self.execute(&job, budget) {
            Ok(Done::Ok(reply, commit)) => Ok((reply.items, commit)),
            Ok(Done::Refused { code, message }) => {
                let (refusal, mut reply) = (Failure::Refused { code, message }, Vec::new());
                refusal.write(&mut reply);
                self.remember(request, &reply).and(Err(refusal))
            }
            Ok(Done::Store(error)) => {
                // The instance may have cached writes that were not applied.
                self.stop_instance();
                Err(Failure::of_store(&error, partition))
            }
            Err(Stopped::Down(failure)) => Err(failure),
            Err(Stopped::Cold) => return None,
            Err(Stopped::Guest(error)) => {
                self.drop_instance(&error, budget);
                if self.needs_more_time(&error, budget) {
                    return None;
                }
                Err(Failure::of_guest(error, partition, &command.name, full))
            }
        };
        if let (Some(dry_run), Some(begun)) = (dry_run, begun) {
            self.compare(dry_run, request, &result, begun.elapsed());
        }
        Some(result)
    }

    /// Sends the reply of a successful command. Its publications wait for the same commit and
    /// quorum.
    fn answer_typed(
        &mut self,
        request: Box<Request>,
        (reply, commit): (Vec<u8>, Option<Commit>),
        replies: &mut Replies,
        stats: &[CommandStats],
    ) {
        let Some(replica) = self.replica() else {
            return replies.fail(request.reply_to, &Failure::Draining);
        };
        let (published, seen) = (replica.take_published(), replica.last_commit());
        let subscribers = (!published.is_empty()).then(|| ReplyTo::Subscribers(published.into()));
        if let Some(commit) = commit.filter(|_| request.replicates()) {
            count(stats, &request, Ended::Ok);
            let of = (request.range, request.consistency, request.arrived);
            let mut written = self.written(of, commit);
            written.replies.add(request.reply_to, &reply);
            if let Some(subscribers) = subscribers {
                written.replies.add(subscribers, DONE);
            }
            written.trace = request.trace;
            return replies.push_written(written);
        }
        finish(
            &self.guest_version,
            replies,
            stats,
            request,
            Ok((reply, commit)),
        );
        replies.rest_on(seen);
        if let Some(subscribers) = subscribers {
            replies.answer(subscribers, commit, false, DONE);
            replies.rest_on(seen);
        }
    }
}
