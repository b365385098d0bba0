//! The boundary between quorum replication and the rest of the node.

use std::collections::BTreeMap;
use std::sync::Arc;

use vnode::failure::Failure;
use vnode::request::{LinkEnd, ReplyTo, Request};
use vnode_protocol::descriptor::CommandSpec;
use vnode_replica::Alias;
use vnode_ring::{Holder, PartitionId, View};
use vnode_store::{Commit, Verdict};

use super::{Progress, Replicator, SendOptions, Sender};

/// The interface through which a [`Replicator`] uses the rest of the node. The executor's
/// dispatcher implements it.
///
/// Methods that take `&self` are queries. Methods that take `&mut self` have immediate side
/// effects, and may call back into the replicator before they return.
pub(crate) trait Port {
    /// The replicator that uses this `Port`.
    fn replicator(&self) -> &Replicator;

    /// Mutable access to the replicator.
    fn replicator_mut(&mut self) -> &mut Replicator;

    /// The view used to route requests.
    fn view(&self) -> &Arc<View>;

    /// The description of a request's command.
    fn command_spec(&self, request: &Request) -> Option<&CommandSpec>;

    /// The configured number of replicas of a service; 1 for an unknown service.
    fn replica_count(&self, service: u16) -> u16;

    /// Whether the local vnode of `partition` may lack rows of `range`.
    fn has_gap(&self, service: u16, partition: PartitionId, range: PartitionId) -> bool;

    /// The alias state of the local replica of `range` in `partition`. An alias relies on another
    /// replica on this node for its rows. `None` if the replica is not an alias.
    fn alias(&self, service: u16, partition: PartitionId, range: PartitionId) -> Option<Alias>;

    /// The number of this node's replicas of `range` that store no rows, because they use the rows
    /// of the range's first replica.
    fn idle_aliases_of_first(&self, service: u16, range: PartitionId) -> u8;

    /// The local vnode's digest of a command's only key, if it is available without waiting.
    fn local_digest(&self, request: &Request) -> Option<u64>;

    /// Whether the link to the node of replica `holder` has failed and is not restored yet.
    fn is_link_broken(&self, holder: &Holder) -> bool;

    /// Whether the node that hosts `holder` is shutting down gracefully, and will soon be seen as
    /// down.
    fn is_stopping(&self, holder: &Holder) -> bool;

    /// The remote endpoint of an inbound link, if that link comes from the node of replica
    /// `holder`.
    fn link_end(&self, holder: &Holder, link: u64) -> Option<LinkEnd>;

    /// The number of unanswered causal commands from a client connection or a peer link; `None` if
    /// it is closed. For a peer link, only commands that were passed to [`Port::count_command`] are
    /// counted.
    fn unanswered(&self, sender: Sender) -> Option<usize>;

    /// For each sender, how many of its [unanswered](Port::unanswered) commands this executor has
    /// sent to other nodes.
    fn forwarded(&self) -> BTreeMap<Sender, usize>;

    /// The node's wall-clock time, in milliseconds since the Unix epoch.
    fn now_ms(&self) -> u64;

    /// Counts the command with this reply address as [unanswered](Port::unanswered), if it came
    /// over one of this executor's links.
    fn count_command(&self, reply_to: &mut ReplyTo);

    /// Passes a command to [`Replicator::wait_at_barrier`] on another executor.
    fn send_to_barrier(&self, executor: usize, request: Box<Request>, progress: Progress);

    /// Whether the local store refuses writes.
    fn is_store_read_only(&self) -> bool;

    /// Whether a local commit is durable enough to be acknowledged. If `on_disk` is set, the commit
    /// must be on disk regardless of the `sync` setting.
    fn durability(&self, commit: Commit, on_disk: bool) -> Verdict;

    /// For a request created before a resize, returns its replicas in the current ring. Each
    /// replica is paired with the old-ring partition that its rows came from.
    fn replicas_after_resize(&self, request: &Request) -> Vec<(Holder, PartitionId)>;

    /// Whether a request's partitions refer to the current ring. May switch to a newer view.
    fn fits_ring(&mut self, request: &Request) -> bool;

    /// Queues a request for its local vnode.
    fn run_locally(&mut self, request: Box<Request>);

    /// Sends a request to a vnode. A request for a local vnode goes to [`Replicator::on_command`].
    fn send(&mut self, holder: &Holder, request: Box<Request>, options: &SendOptions);

    /// Sends a request to `holder`, which runs it in place of the local replica.
    fn forward(&mut self, holder: &Holder, request: Box<Request>);

    /// Sends a request that predates a resize to the vnodes that now have its rows.
    fn send_after_resize(&mut self, request: Box<Request>);

    /// Routes a command again, using the newest view.
    fn retry(&mut self, request: Box<Request>);

    /// Defers a command, and routes it again when the cluster view or the executor's `Duty`
    /// changes.
    fn hold(&mut self, request: Box<Request>);

    /// Delivers a reply.
    fn reply(&mut self, to: ReplyTo, reply: &[u8]);

    /// Delivers a reply once a local commit is durable, or an error if it never will be.
    fn reply_when_durable(&mut self, commit: Commit, on_disk: bool, to: ReplyTo, reply: &[u8]);

    /// Queues an error behind the replies that local vnodes have already produced.
    fn queue_failure(&mut self, to: ReplyTo, failure: &Failure);

    /// Fails a command whose deadline passed before it ran.
    fn time_out(&mut self, request: Box<Request>);

    /// Completes a command from an inbound link without sending a reply, because the sending node
    /// already has the reply.
    fn skip_reply(&mut self, link: u64);

    /// Counts rows that read repair sends to a replica.
    fn count_repaired(&mut self, rows: usize);
}
