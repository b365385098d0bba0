//! A *turn*: consecutive commands of clients that use the typed interface and share one commit.
//!
//! Each command is still its own transaction. A savepoint undoes a command that is refused, is
//! stopped or must wait, and the earlier ones are committed. No command is answered before the
//! commit. If the commit fails, all of them run again one by one.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode_wasm::Instance;

use crate::commit::{Finished, Outbox};
use crate::failure::Failure;
use crate::guest_version::GuestVersion;
use crate::job::{Args, Job, command_of};
use crate::op::Op;
use crate::origin::begin_wait;
use crate::request::Request;
use crate::runner::{GuestRunner, Stopped};
use crate::typed::{self, Retry};

/// The limits of one turn, which is a series of commands that share a commit. The turn accepts no
/// further command once it reaches the command count, the duration or the total reply size.
const COMMANDS_MAX: usize = 32;
const TURN_FOR: Duration = Duration::from_millis(1);
const REPLY_BYTES_MAX: usize = 64 * 1024;

/// A series of consecutive commands that share one commit, and their replies. The buffers are
/// reused for the next series.
#[derive(Default)]
pub(crate) struct Turn {
    ran: Vec<Step>,
    replies: Vec<u8>,
}

struct Step {
    request: Box<Request>,
    /// The byte range of the reply in the buffer, or the command's failure.
    result: Result<Range<usize>, Failure>,
    wrote: bool,
}

/// The commands that could not finish as part of a shared commit, and must run again on the
/// blocking pool.
pub(crate) enum Unfinished {
    One(Box<Request>, Retry),
    /// The commit failed, so all of its commands must run again.
    All(Vec<Box<Request>>),
}

impl Turn {
    /// Runs `first` and the commands that follow it, then commits their writes together. `next`
    /// pops the first request of the mailbox if that request can share a commit and satisfies the
    /// given predicate. Unless `may_block` is set, a read that needs the disk stops its command.
    pub(crate) fn run(
        &mut self,
        runner: &mut GuestRunner,
        first: Box<Request>,
        mut next: impl FnMut(&GuestRunner, &dyn Fn(&Request) -> bool) -> Option<Box<Request>>,
        out: &mut Outbox<'_>,
        (budget, may_block): (Duration, bool),
    ) -> Option<Unfinished> {
        let (version, begun) = (Arc::clone(runner.version()), Instant::now());
        let (of_turn, mut head) = (first.commit_key(), Some(first));
        runner.state()?.roll_back();
        let mut stopped = None;
        while let Some(request) = head.take() {
            if let Some(request) = out.in_order(request) {
                stopped = self.step((runner, &version), request, (budget, may_block));
            }
            if stopped.is_some()
                || self.ran.len() >= COMMANDS_MAX
                || self.replies.len() > REPLY_BYTES_MAX
            {
                break;
            }
            let Some(state) = runner.peek().map(Instance::peek) else {
                break;
            };
            // Read the clock inside the callback, so that it is read only if there is a next
            // command.
            head = next(runner, &|next| {
                let now = Instant::now();
                next.commit_key() == of_turn
                    && now < begun + TURN_FOR
                    && !next.is_late(now)
                    && state.can_extend_turn(next.now_ms)
            });
        }
        let unfinished = self.finish(runner, stopped, out, budget);
        self.replies.clear();
        self.replies.shrink_to(REPLY_BYTES_MAX);
        unfinished
    }

    /// Runs one command, which sees the uncommitted writes of the earlier commands that share its
    /// commit. Returns the request if its guest call stopped without a result.
    fn step(
        &mut self,
        (runner, version): (&mut GuestRunner, &GuestVersion),
        request: Box<Request>,
        (budget, may_block): (Duration, bool),
    ) -> Option<(Box<Request>, Stopped)> {
        let start = self.replies.len();
        runner.state()?.begin_in_turn();
        let args: Args<'_> = request.words.args().collect();
        let prepared = match command_of(version, &request, &args) {
            None => Ok(Err(runner.missing_command())),
            Some(command) => runner.call(request.command, may_block, |instance| {
                let run =
                    |instance: &mut Instance| instance.run(&command, budget, &mut self.replies);
                instance.state().interference.clear();
                let prepared = instance.with_caller(request.words.caller(), run)?;
                Ok(prepared.map_err(|refusal| Failure::of_refusal(refusal, instance.peek())))
            }),
        };
        let has_succeeded = matches!(prepared, Ok(Ok(())));
        if has_succeeded
            && let Op::Invoke(invocation) = Op::of(&request)
            && let Some(watcher) = invocation.waiter()
            && let Some(reply) = begin_wait(runner.state()?, watcher)
        {
            self.replies.truncate(start);
            self.replies.extend(reply);
        } else if has_succeeded
            && runner.service().timeline.era() != 0
            && let Some(command) = command_of(version, &request, &args)
            && let Some((_, instance)) = runner.running()
        {
            let reply = self.replies.get(start..).unwrap_or_default();
            Job::plain(request.command, command, request.words.caller()).record(instance, reply);
        }
        drop(args);
        let state = runner.state()?;
        if !has_succeeded {
            state.roll_back_to_savepoint();
            if let Ok(Err(failure)) = &prepared {
                version.note_refusal(request.command, failure.code());
            }
        }
        match prepared {
            Ok(result) => self.ran.push(Step {
                request,
                result: result.map(|()| start..self.replies.len()),
                wrote: state.has_changes_in_turn(),
            }),
            Err(stopped) => return Some((request, stopped)),
        }
        None
    }

    fn finish(
        &mut self,
        runner: &mut GuestRunner,
        stopped: Option<(Box<Request>, Stopped)>,
        out: &mut Outbox<'_>,
        budget: Duration,
    ) -> Option<Unfinished> {
        let mut committed = runner.commit();
        if let Err(failure) = committed {
            // Stop the instance, because it may have cached writes that were not applied.
            runner.stop();
            let ([only], None) = (&mut *self.ran, &stopped) else {
                let ran = self.ran.drain(..).map(|step| step.request);
                return Some(Unfinished::All(
                    ran.chain(stopped.map(|(request, _)| request)).collect(),
                ));
            };
            (only.result, committed) = (Err(failure), Ok(None));
        }
        let mut unfinished = None;
        if let Some((request, stopped)) = stopped {
            match typed::recover(runner, stopped, &request, budget) {
                Ok(failure) => self.ran.push(Step {
                    request,
                    result: Err(failure),
                    wrote: false,
                }),
                Err(retry) => unfinished = Some(Unfinished::One(request, retry)),
            }
        }
        let reply = |at| self.replies.get(at).unwrap_or_default();
        let finished = self
            .ran
            .drain(..)
            .map(|step| Finished::new(step.request, step.result.map(reply), step.wrote));
        out.conclude(runner, committed, finished);
        unfinished
    }
}
