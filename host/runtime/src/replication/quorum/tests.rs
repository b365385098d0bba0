//! A mock [`Port`] that records side effects, for testing the replicator without sockets, threads
//! or guests.

mod aliases;
mod barrier;
mod duty;
mod fanout;
mod read;
mod with_executor;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::request::{Consistency, LinkEnd, ReplyTo, Request};
use vnode_protocol::descriptor::{Aggregate, CommandKind, CommandSpec, KeyRange, Quorum};
use vnode_replica::{Alias, AliasState};
use vnode_ring::{
    Addresses, Card, ClusterId, ClusterMap, GuestCard, HashId, Holder, MapEvent, NodeName,
    PartitionId, RingSize, View,
};
use vnode_store::{Commit, Verdict};

use super::shortfall::encode;
use super::{Port, Progress, Replicator, SendOptions, Sender, sender_of};
use crate::scheduler::cell::tests::request;

const TIMEOUT: Duration = Duration::from_secs(3600);
const GET: u16 = 0;
const SET: u16 = 1;
const FULL: &[u8] = b"-ERR no space left\r\n";

/// A request that was sent to another node.
struct Sent {
    holder: Holder,
    request: Box<Request>,
    patient: bool,
    /// The id and bytes of each client reply that is sent with the request, for the remote node to
    /// pass on to its client.
    delegated: Vec<(u64, Vec<u8>)>,
}

/// A mock `Port` through which one node's replicator is tested. By default the cluster has three
/// nodes, each with a replica of `range`.
struct TestPort {
    replicator: Replicator,
    view: Arc<View>,
    range: PartitionId,
    /// The replicas of `range`.
    holders: [Holder; 3],
    /// The position of this node's replica in `holders`.
    local: usize,
    commands: [CommandSpec; 2],

    /// The arrival time given to every command. It is fixed, so that a slow test run is not
    /// mistaken for an idle period.
    now: Instant,
    read_quorum: u8,
    has_gap: bool,
    /// The local vnode's digest of the key, if it is available.
    digest: Option<u64>,
    /// The alias state of this node's other replicas of `range`. `Some` means that they are
    /// aliases, whose rows are stored by the replica at `local`.
    aliases: Option<AliasState>,
    read_only: bool,
    /// The number of unanswered commands that this mock reports for any sender.
    unanswered: usize,
    is_sender_closed: bool,
    durability: Verdict,
    broken_links: Vec<Holder>,
    stopping: Vec<Holder>,

    /// Requests for the local vnode.
    queued: Vec<Box<Request>>,
    sent: Vec<Sent>,
    /// The replies that were sent to clients and peers.
    replies: Vec<(ReplyTo, Vec<u8>)>,
    /// Replies that are held until their writes are on disk.
    parked: Vec<(ReplyTo, Vec<u8>)>,
    retried: Vec<Box<Request>>,
    held: Vec<Box<Request>>,
    skipped_links: Vec<u64>,
    repaired_rows: usize,
}

impl TestPort {
    /// Creates a `TestPort` for the node that has the first replica. That replica normally
    /// coordinates requests.
    fn new() -> TestPort {
        TestPort::at(0)
    }

    /// Creates a `TestPort` for the node that has the replica at position `local`. The node has
    /// been up for a long time.
    fn at(local: usize) -> TestPort {
        TestPort::of(3, local)
    }

    /// Like `at`, but creates a cluster of `nodes` nodes (at most three). Every node has a replica
    /// of the test's range.
    fn of(nodes: u64, local: usize) -> TestPort {
        let map = Arc::new(cluster(nodes));
        let up: BTreeSet<NodeName> = map.members().keys().cloned().collect();
        let view_of = |me: &NodeName| View::new(me.clone(), Arc::clone(&map), &up, None);
        let any = view_of(up.first().unwrap());
        let is_spread = |range: &PartitionId| {
            let owners = any.holders(*range, 3).iter().map(|holder| holder.node);
            owners.collect::<BTreeSet<_>>().len() as u64 == nodes
        };
        let range = map.ring().size().partitions().find(is_spread).unwrap();
        let holders: [Holder; 3] = any.holders(range, 3).try_into().unwrap();
        let view = view_of(&any.nodes()[usize::from(holders[local].node)]);
        let mut replicator = Replicator::new(0, &view);
        replicator.on_tick(Instant::now() + TIMEOUT, false);
        TestPort {
            replicator,
            view: Arc::new(view),
            range,
            holders,
            local,
            commands: [
                spec("GET", CommandKind::Read),
                spec("SET", CommandKind::Write),
            ],
            now: Instant::now(),
            read_quorum: 2,
            has_gap: false,
            digest: None,
            aliases: None,
            read_only: false,
            unanswered: 0,
            is_sender_closed: false,
            durability: Verdict::Now,
            broken_links: Vec::new(),
            stopping: Vec::new(),
            queued: Vec::new(),
            sent: Vec::new(),
            replies: Vec::new(),
            parked: Vec::new(),
            retried: Vec::new(),
            held: Vec::new(),
            skipped_links: Vec::new(),
            repaired_rows: 0,
        }
    }

    /// A client's command on the key `k`, with n=3, r=2 and w=2.
    fn command(&self, command: u16) -> Box<Request> {
        let name = self.commands[usize::from(command)].name.as_bytes();
        Box::new(Request {
            command,
            partition: self.holders[self.local].partition,
            range: self.range,
            words: CommandArgs::copy([name, b"k"]),
            consistency: Consistency {
                n: 3,
                r: self.read_quorum,
                w: 2,
                ..Consistency::single(TIMEOUT)
            },
            arrived: self.now,
            ..*request(1)
        })
    }

    /// Returns a view in which the given replica's node is down.
    fn view_without(&self, replica: usize) -> View {
        let mut up: BTreeSet<NodeName> = self.view.nodes().iter().cloned().collect();
        up.remove(&self.view.nodes()[usize::from(self.holders[replica].node)]);
        let (me, map) = (self.view.me().clone(), Arc::clone(self.view.map()));
        View::new(me, map, &up, None)
    }

    /// Removes the oldest request that was sent to a replica.
    fn take_sent(&mut self, replica: usize) -> Sent {
        let is_for_it = |sent: &Sent| sent.holder == self.holders[replica];
        let position = self.sent.iter().position(is_for_it);
        self.sent
            .remove(position.expect("no request was sent to this replica"))
    }

    /// Makes a replica answer the oldest request that was sent to it.
    fn answer(&mut self, replica: usize, answer: &[u8]) {
        let sent = self.take_sent(replica);
        self.deliver(sent.request.reply_to, answer);
    }

    fn deliver(&mut self, to: ReplyTo, answer: &[u8]) {
        self.reply(to, answer);
        Replicator::process_answers(self);
    }

    /// Removes and returns the replies that were sent to clients and peers.
    fn take_replies(&mut self) -> Vec<String> {
        let replies = self.replies.drain(..);
        let text = |(_, reply)| String::from_utf8(reply).unwrap();
        replies.map(text).collect()
    }

    /// Asserts that the only reply so far is a `NOREPLICAS` error, and removes and returns it.
    fn take_shortfall(&mut self) -> String {
        let [error]: [String; 1] = self
            .take_replies()
            .try_into()
            .expect("expected exactly one reply");
        assert!(error.starts_with("-NOREPLICAS "), "{error}");
        error
    }
}

impl Port for TestPort {
    fn replicator(&self) -> &Replicator {
        &self.replicator
    }

    fn replicator_mut(&mut self) -> &mut Replicator {
        &mut self.replicator
    }

    fn view(&self) -> &Arc<View> {
        &self.view
    }

    fn command_spec(&self, request: &Request) -> Option<&CommandSpec> {
        self.commands.get(usize::from(request.command))
    }

    fn replica_count(&self, _: u16) -> u16 {
        3
    }

    fn has_gap(&self, _: u16, _: PartitionId, _: PartitionId) -> bool {
        self.has_gap
    }

    fn alias(&self, _: u16, partition: PartitionId, _: PartitionId) -> Option<Alias> {
        let keeper = self.holders[self.local].partition;
        let state = self.aliases.filter(|_| partition != keeper)?;
        Some(Alias { keeper, state })
    }

    fn idle_aliases_of_first(&self, _: u16, _: PartitionId) -> u8 {
        let here = self.holders[1..]
            .iter()
            .filter(|one| self.view.is_here(one));
        let idle = here.filter(|_| self.local == 0 && self.aliases == Some(AliasState::Idle));
        idle.count().try_into().unwrap()
    }

    fn local_digest(&self, _: &Request) -> Option<u64> {
        self.digest
    }

    fn is_link_broken(&self, holder: &Holder) -> bool {
        self.broken_links.contains(holder)
    }

    fn is_stopping(&self, holder: &Holder) -> bool {
        self.stopping.contains(holder)
    }

    /// In this mock, the link with id `n` is connected to the node that holds replica `n`.
    fn link_end(&self, holder: &Holder, link: u64) -> Option<LinkEnd> {
        let sender = self.holders.get(usize::try_from(link).ok()?)?;
        (sender.node == holder.node).then_some(LinkEnd { executor: 0, link })
    }

    fn unanswered(&self, _: Sender) -> Option<usize> {
        (!self.is_sender_closed).then_some(self.unanswered)
    }

    fn forwarded(&self) -> BTreeMap<Sender, usize> {
        let senders = self.sent.iter().filter_map(|sent| sender_of(&sent.request));
        senders
            .zip(1..)
            .map(|((_, sender), count)| (sender, count))
            .collect()
    }

    fn now_ms(&self) -> u64 {
        0
    }

    fn count_command(&self, _: &mut ReplyTo) {}

    fn send_to_barrier(&self, executor: usize, _: Box<Request>, _: Progress) {
        panic!("there is no executor {executor}");
    }

    fn is_store_read_only(&self) -> bool {
        self.read_only
    }

    fn durability(&self, _: Commit, _: bool) -> Verdict {
        self.durability
    }

    fn replicas_after_resize(&self, _: &Request) -> Vec<(Holder, PartitionId)> {
        Vec::new()
    }

    fn fits_ring(&mut self, request: &Request) -> bool {
        self.view.ring().size().contains(request.range)
    }

    fn run_locally(&mut self, request: Box<Request>) {
        self.queued.push(request);
    }

    fn send(&mut self, holder: &Holder, request: Box<Request>, options: &SendOptions) {
        if self.view.is_here(holder) {
            return Replicator::on_command(self, request);
        }
        let delegated = options.delegated.iter();
        self.sent.push(Sent {
            holder: *holder,
            request,
            patient: options.patient,
            delegated: delegated.map(|one| (one.id, one.reply.to_vec())).collect(),
        });
    }

    fn forward(&mut self, holder: &Holder, request: Box<Request>) {
        self.send(holder, request, &SendOptions::default());
    }

    fn send_after_resize(&mut self, request: Box<Request>) {
        self.retried.push(request);
    }

    fn retry(&mut self, request: Box<Request>) {
        self.retried.push(request);
    }

    fn hold(&mut self, request: Box<Request>) {
        self.held.push(request);
    }

    fn reply(&mut self, to: ReplyTo, reply: &[u8]) {
        match to {
            ReplyTo::Flight { flight, holder, .. } => {
                self.replicator.on_answer(flight, holder, reply);
            }
            ReplyTo::Nobody => {}
            to => self.replies.push((to, reply.to_vec())),
        }
    }

    fn reply_when_durable(&mut self, _: Commit, _: bool, to: ReplyTo, reply: &[u8]) {
        self.parked.push((to, reply.to_vec()));
    }

    fn queue_failure(&mut self, to: ReplyTo, failure: &Failure) {
        self.reply(to, &encode(failure));
    }

    fn time_out(&mut self, request: Box<Request>) {
        self.reply(request.reply_to, b"-TIMEOUT\r\n");
    }

    fn skip_reply(&mut self, link: u64) {
        self.skipped_links.push(link);
    }

    fn count_repaired(&mut self, rows: usize) {
        self.repaired_rows += rows;
    }
}

/// Builds the spec of a command with one key. A write command is declared blind.
fn spec(name: &str, kind: CommandKind) -> CommandSpec {
    CommandSpec {
        name: name.into(),
        summary: String::new(),
        syntax: String::new(),
        arity: 2,
        kind,
        keys: Some(KeyRange {
            first: 1,
            last: 1,
            step: 1,
            prefix: String::new(),
        }),
        blind: kind == CommandKind::Write,
        aggregate: Aggregate::Single,
        quorum: Quorum::default(),
    }
}

/// Builds a cluster map with 8 partitions and no pending changes.
pub(crate) fn cluster(nodes: u64) -> ClusterMap {
    let name = |number| NodeName::new(&format!("node{number}@test")).unwrap();
    let guest = GuestCard {
        version: String::new(),
        digest: String::new(),
    };
    let card = |number| Card {
        number,
        addresses: Addresses::default(),
        guests: [("kv".into(), guest.clone())].into(),
    };
    let (size, hash) = (RingSize::new(8).unwrap(), HashId::V1);
    let mut map = ClusterMap::new(ClusterId([1; 16]), 3, size, hash, name(1), card(1), None);
    if nodes == 1 {
        return map;
    }
    for number in 2..=nodes {
        let join = MapEvent::JoinStaged {
            node: name(number),
            card: card(number),
            size,
            hash,
            location: None,
        };
        map.apply(&join).unwrap();
    }
    let commit = map.plan().unwrap().commit();
    map.apply(&commit).unwrap();
    let transfers = map.transfers().iter();
    let attempts = transfers.map(|(partition, transfer)| (*partition, transfer.attempt));
    map.apply(&MapEvent::HandedOver(attempts.collect()))
        .unwrap();
    map
}
