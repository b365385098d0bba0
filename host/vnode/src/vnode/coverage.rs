//! Runs coverage commands one page at a time. Also replicates the commits that were not made by a
//! request from the vnode's mailbox.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use vnode_ring::PartitionId;
use vnode_store::Commit;
use vnode_wasm::TypedCommand;

use super::Vnode;
use crate::args::CommandArgs;
use crate::atomic::HAS_INTENTS;
use crate::contained;
use crate::failure::Failure;
use crate::request::{Consistency, Given, Replies, ReplyTo, Request, Work};

impl Vnode {
    /// Runs one page of a coverage command, with `budget` as the time limit.
    pub fn cover(
        &mut self,
        command: &TypedCommand,
        cursor: Option<&[u8]>,
        budget: Duration,
        replies: &mut Replies,
    ) -> Result<Given, Failure> {
        if !self.admit(&mut VecDeque::new(), replies) {
            let partition = self.runner.partition();
            return Err(Failure::Moving { partition });
        }
        if self
            .runner
            .replica()
            .is_some_and(|one| !one.intents().is_empty())
        {
            return Err(Failure::Elsewhere {
                code: HAS_INTENTS.into(),
                message: "a transaction has locked entities of the range".into(),
            });
        }
        let (page, commit, consistency) =
            contained::cover((&mut self.runner, &mut self.trial), command, cursor, budget)?;
        let on_disk = command.scope.writes && consistency.dw > 0;
        let ack = match commit.is_none() && !on_disk || self.replication.is_strong() {
            true => Some(self.confirm(replies)),
            false => (consistency.n > 1 || on_disk)
                .then(|| self.replicate((command.scope.range, consistency), commit, replies)),
        };
        Ok((page, commit, ack))
    }

    /// Returns a receiver that is notified once the data that this vnode has just written or read
    /// is durable: on all members of a strong range's in-sync set, or else in the local store. As
    /// with a keyed read, a failed sync of a causal service ends the wait without an error.
    pub fn confirm(&mut self, replies: &mut Replies) -> oneshot::Receiver<Vec<u8>> {
        let consistency = Consistency::single(self.service().request_timeout());
        self.replicate((self.runner.partition(), consistency), None, replies)
    }

    /// Replicates a commit that has no associated request, such as the commit of a coverage page.
    /// Returns a receiver for the replicas' acknowledgement.
    fn replicate(
        &mut self,
        (range, consistency): (PartitionId, Consistency),
        commit: Option<Commit>,
        replies: &mut Replies,
    ) -> oneshot::Receiver<Vec<u8>> {
        let (ack, receiver) = oneshot::channel();
        let (none, now) = (CommandArgs::default(), Instant::now());
        let request = Box::new(Request {
            reply_to: ReplyTo::Task(ack),
            ..Request::internal(Work::Merge, none, range, consistency, now)
        });
        let (runner, _, mut out) = self.parts(replies, &[]);
        out.conclude_one(runner, request, Ok((b"+OK\r\n".to_vec(), commit)), None);
        receiver
    }
}
