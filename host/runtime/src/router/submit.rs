//! Builds the request for a command. For callers that run as async tasks, this module also submits
//! the request to an executor and waits for its reply.

use tokio::sync::oneshot;
use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::request::{Consistency, ReplyTo, Request, Work};
use vnode::service::Service;
use vnode_ring::{PartitionId, Role};

use crate::observe::spans;
use crate::scheduler::inbox::Message;
use crate::{REPLY_GRACE, Runtime};

/// The fields of a [`Request`] that its sender chooses.
pub(crate) struct Submission {
    pub(crate) service: usize,
    pub(crate) command: usize,
    pub(crate) work: Work,
    pub(crate) id: u64,
    pub(crate) range: PartitionId,
    pub(crate) hash: u64,
    pub(crate) words: CommandArgs,
    pub(crate) consistency: Consistency,
    pub(crate) is_traced: bool,
}

impl Submission {
    /// A request that names no guest command, with a new id and the service's own quorums.
    pub(crate) fn internal(
        runtime: &Runtime,
        service: &Service,
        range: PartitionId,
        work: Work,
        words: CommandArgs,
    ) -> Submission {
        Submission {
            service: service.index.into(),
            command: 0,
            work,
            id: runtime.router.next_id(),
            range,
            hash: 0,
            words,
            consistency: service.consistency(),
            is_traced: false,
        }
    }

    /// Builds the request, with the given arrival time (wall clock and monotonic). The request is
    /// addressed to the first replica of its range until it is routed.
    #[inline]
    pub(crate) fn into_request(
        self,
        (now_ms, arrived): (u64, Instant),
        reply_to: ReplyTo,
    ) -> Box<Request> {
        Box::new(Request {
            service: u16::try_from(self.service).unwrap_or(u16::MAX),
            command: u16::try_from(self.command).unwrap_or(u16::MAX),
            partition: self.range,
            range: self.range,
            hash: self.hash,
            words: self.words,
            now_ms,
            id: self.id,
            alone: false,
            role: Role::Primary,
            work: self.work,
            consistency: self.consistency,
            trace: self.is_traced.then(Box::default),
            tries: 0,
            arrived,
            reply_to,
        })
    }
}

/// Submits a request and returns its reply, which may be an error. `writes` decides how a lost
/// reply is reported.
pub(crate) async fn submit(
    runtime: &Runtime,
    submission: Submission,
    writes: bool,
) -> Result<Vec<u8>, Failure> {
    submit_on(runtime, None, submission, writes).await
}

/// Like [`submit`], but routes the request through `executor`, the thread on which the calling task
/// runs, if there is one. Requests on the same executor can share guest calls, replica reads and
/// writes to peers.
pub(crate) async fn submit_on(
    runtime: &Runtime,
    executor: Option<usize>,
    submission: Submission,
    writes: bool,
) -> Result<Vec<u8>, Failure> {
    let now_ms = runtime.clock.now_ms();
    submit_at(runtime, (executor, now_ms), submission, writes).await
}

/// Like [`submit_on`], for a caller that has chosen the request's wall-clock time.
pub(crate) async fn submit_at(
    runtime: &Runtime,
    (executor, now_ms): (Option<usize>, u64),
    mut submission: Submission,
    writes: bool,
) -> Result<Vec<u8>, Failure> {
    let words = submission.work.is_named().then_some(&mut submission.words);
    spans::note_request(runtime, submission.id, words);
    let (scheduler, (reply_to, reply)) = (&runtime.scheduler, oneshot::channel());
    let of_vnode = || scheduler.executor_of(scheduler.cell(submission.service, submission.range));
    let executor = executor.unwrap_or_else(of_vnode);
    let inbox = scheduler.inboxes().get(executor).ok_or(Failure::Draining)?;
    let within = submission.consistency.within();
    let reply_to = ReplyTo::Task(reply_to);
    let request = submission.into_request((now_ms, Instant::now()), reply_to);
    inbox.send(Message::Request(request));
    // Wait slightly longer than the request's timeout, so that the vnode's node times out first.
    // Its error is more specific.
    match tokio::time::timeout(within + REPLY_GRACE, reply).await {
        Ok(Ok(reply)) => Ok(reply),
        // The executor stopped after it had accepted the request.
        Ok(Err(_)) if writes => Err(Failure::PeerGone {
            node: runtime.view().me().to_string(),
        }),
        Ok(Err(_)) => Err(Failure::Draining),
        Err(_) => Err(Failure::Timeout {
            within,
            limit: "request_timeout",
        }),
    }
}
