//! A [`Submission`] builds the request that a command sends to one vnode. A connection hands the
//! request to its own executor. An async task [sends](Submission::send) it, and awaits the reply.
//!
//! The [quota](super::route::admit) is charged earlier, because it counts commands and not
//! requests. A command that blocks or has several keys may send many requests, a transaction sends
//! one for all its commands, and a task is exempt.

use tokio::sync::oneshot;
use tokio::time::Instant;
use vnode::Serial;
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::request::{Consistency, ReplyTo, Request, Work};
use vnode::service::Service;
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_ring::{PartitionId, Role};

use crate::observe::spans;
use crate::scheduler::inbox::Message;
use crate::{REPLY_GRACE, Runtime};

/// Where a command runs.
#[derive(Clone, Copy)]
pub(crate) struct Place {
    pub(crate) partition: PartitionId,
    /// The hash prefix of the command's first key.
    pub(crate) hash: u64,
    pub(crate) consistency: Consistency,
}

/// What the sender of a [`Request`] chooses.
pub(crate) struct Submission {
    target: GuestCommand,
    words: CommandArgs,
    pub(crate) work: Work,
    pub(crate) id: u64,
    pub(crate) place: Place,
    pub(crate) is_traced: bool,
    /// The executor on which the sending task runs, if there is one. Requests on the same executor
    /// can share guest calls, replica reads and writes to peers.
    pub(crate) executor: Option<usize>,
    /// The request's wall-clock time, unless it is the current time.
    pub(crate) now_ms: Option<u64>,
}

impl Submission {
    /// A request to run a guest's command.
    #[inline]
    pub(crate) fn command(id: u64, target: GuestCommand, place: Place, words: CommandArgs) -> Self {
        Submission {
            target,
            words,
            work: Work::Command,
            id,
            place,
            is_traced: false,
            executor: None,
            now_ms: None,
        }
    }

    /// A request that runs no guest code, with a new id and the service's own quorums.
    pub(crate) fn serial(
        runtime: &Runtime,
        service: &Service,
        range: PartitionId,
        op: Serial<'_>,
    ) -> Self {
        let (work, words) = op.encode(|| runtime.cluster.feature_level());
        let target = GuestCommand {
            service: service.index.into(),
            command: 0,
        };
        let place = Place {
            partition: range,
            hash: 0,
            consistency: service.consistency(),
        };
        Submission {
            work,
            ..Submission::command(runtime.router.next_id(), target, place, words)
        }
    }

    /// Like [`serial`](Self::serial), for the tag with this hash.
    pub(crate) fn for_tag(runtime: &Runtime, service: &Service, hash: u64, op: Serial<'_>) -> Self {
        let range = runtime.ring_size().range_of(hash);
        let mut submission = Submission::serial(runtime, service, range, op);
        submission.place.hash = hash;
        submission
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
            service: u16::try_from(self.target.service).unwrap_or(u16::MAX),
            command: u16::try_from(self.target.command).unwrap_or(u16::MAX),
            partition: self.place.partition,
            range: self.place.partition,
            hash: self.place.hash,
            words: self.words,
            now_ms,
            id: self.id,
            alone: false,
            role: Role::Primary,
            work: self.work,
            consistency: self.place.consistency,
            trace: self.is_traced.then(Box::default),
            tries: 0,
            arrived,
            reply_to,
        })
    }

    /// Submits the request and returns its reply, which may be an error. `writes` decides how a
    /// lost reply is reported.
    pub(crate) async fn send(
        mut self,
        runtime: &Runtime,
        writes: bool,
    ) -> Result<Vec<u8>, Failure> {
        let now_ms = self.now_ms.unwrap_or_else(|| runtime.clock.now_ms());
        let words = self.work.is_named().then_some(&mut self.words);
        spans::note_request(runtime, self.id, words);
        let (scheduler, (reply_to, reply)) = (&runtime.scheduler, oneshot::channel());
        let of_vnode =
            || scheduler.executor_of(scheduler.cell(self.target.service, self.place.partition));
        let executor = self.executor.unwrap_or_else(of_vnode);
        let inbox = scheduler.inboxes().get(executor).ok_or(Failure::Draining)?;
        let within = self.place.consistency.within();
        let reply_to = ReplyTo::Task(reply_to);
        let request = self.into_request((now_ms, Instant::now()), reply_to);
        inbox.send(Message::Request(request));
        // Wait slightly longer than the request's timeout, so that the vnode's node times out
        // first. Its error is more specific.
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
}
