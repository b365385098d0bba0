//! Implements `WAIT` for a connection: records the connection's writes, and blocks until enough
//! replicas have them.

use std::time::Duration;

use vnode::args::CommandArgs;
use vnode::request::Consistency;
use vnode_protocol::fault::{Code, Fault};
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_protocol::resp::write;
use vnode_ring::{NodeName, PartitionId};

use crate::client::Task;
use crate::peer::net;
use crate::router::options::WithOptions;
use crate::router::reply;

/// How often a blocked `WAIT` checks whether its client is gone or the node drains.
const CHECK_EVERY: Duration = Duration::from_millis(500);

impl Task {
    /// Records a write to one range, for a later `WAIT`.
    pub(crate) fn note_write(
        &self,
        target: GuestCommand,
        range: PartitionId,
        consistency: &Consistency,
    ) {
        let executor = self.executor.borrow();
        if let Some(service) = self.runtime.service_at(target.service)
            && let Some(origin) = executor.coordinator_of(range, consistency.n.into())
        {
            let writes = &mut self.connection.state.borrow_mut().writes;
            writes.add(
                (&self.runtime, executor.routes().view()),
                (service, range),
                origin,
                consistency,
            );
        }
    }

    /// Records every range that a command writes to, for a later `WAIT`.
    pub(crate) fn note_writes(&self, command: &WithOptions) {
        let WithOptions { target, words, .. } = command;
        let command_table = self.command_table();
        let usual = self.runtime.registry.consistency(&command_table, *target);
        let (Some(service), Some(spec), Ok(consistency)) = (
            self.runtime.service_at(target.service),
            command_table.spec(*target),
            command.wishes.over(usual),
        ) else {
            return;
        };
        let size = command_table.ring_size();
        if spec.covers() {
            for range in size.partitions() {
                self.note_write(*target, range, &consistency);
            }
        }
        for key in command_table.keys(*target, spec, words) {
            let range = size.range_of(service.placement.hash_of(key));
            self.note_write(*target, range, &consistency);
        }
    }

    /// Runs `WAIT numreplicas timeout`, whose arguments the built-in has checked.
    pub(crate) async fn wait_for_replicas(&self, words: &CommandArgs) -> Vec<u8> {
        let number = |at| {
            std::str::from_utf8(words.get(at))
                .ok()?
                .parse::<usize>()
                .ok()
        };
        let (wanted, timeout_ms) = (number(1).unwrap_or(0), number(2).unwrap_or(0));
        let mut writes = std::mem::take(&mut self.connection.state.borrow_mut().writes);
        let mut replicas = 0;
        if !writes.is_empty() {
            writes.follow_reroutes(&self.runtime);
            let (wanted, timeout) = match timeout_ms {
                0 => (
                    wanted.min(writes.replicas_max(&self.runtime)),
                    Duration::MAX,
                ),
                ms => (wanted, Duration::from_millis(ms as u64)),
            };
            tokio::select! {
                biased;
                () = writes.replicate(&self.runtime, wanted) => {}
                _ = tokio::time::timeout(timeout, self.abandoned()) => {}
            }
            replicas = writes.replicas(&self.runtime);
        }
        let mut state = self.connection.state.borrow_mut();
        state.session.replicas = u8::try_from(replicas).unwrap_or(u8::MAX);
        if let Some(node) = writes.lost_by() {
            // The connection starts over without writes, as it would if this node had restarted.
            return lost_writes(node);
        }
        state.writes = writes;
        let mut reply = Vec::new();
        write::count(&mut reply, replicas);
        reply
    }

    /// Whether the client has hung up or been killed.
    pub(crate) fn has_left(&self) -> bool {
        self.connection.state.borrow().dead || net::has_hung_up(self.connection.writer.socket())
    }

    /// Waits until the client disconnects or is killed, or the node starts to drain.
    async fn abandoned(&self) {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            if self.has_left() || self.connection.state.borrow().closing {
                return;
            }
        }
    }
}

/// The reply of `WAIT` if `node` may have restarted while it had the only copy of a write.
fn lost_writes(node: &NodeName) -> Vec<u8> {
    let why = format!(
        "{node} disconnected before a write of this connection was known to be on another node, \
         so that write may be lost; check or repeat the writes since the last successful WAIT"
    );
    reply::encode(&Fault::new(Code::Timeout, why).into())
}
