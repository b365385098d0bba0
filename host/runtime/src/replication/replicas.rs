//! Requests to individual replicas, from tasks outside the executors.

use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::replica::{Fetched, fetched, is_done, page, page_checksum};
use vnode::request::{Consistency, Held, ReplyTo, Request, Work};
use vnode::service::Service;
use vnode::trace::signed;
use vnode_ring::{Holder, KeyHash, NodeName, Object, PartitionId, ReplicaKind, Role, View};
use vnode_store::RowKey;

use crate::scheduler::inbox::Message;
use crate::{REPLY_GRACE, Runtime};

/// A retry count high enough to prevent a request from being rerouted to another replica.
const TRIED: u8 = u8::MAX - 1;

/// The vnode that a request is sent to.
#[derive(Clone, Copy)]
pub enum To<'a> {
    /// A replica in a preference list, or its current fallback.
    Holder(Holder),
    /// A specific vnode on a specific node, whether or not it is in the preference list. A request
    /// to it is never rerouted.
    Vnode(&'a NodeName, PartitionId, Role),
    /// This node's vnode for a partition, whether or not this node owns the partition.
    Here(PartitionId),
}

/// What a request demands of the replica's answer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Demand {
    Nothing,
    /// The replica has the data on disk before it answers.
    OnDisk,
    /// The answer includes the replica's guest version.
    Version,
}

/// One replica's values for a key.
pub struct Replica {
    /// The replica's node.
    pub node: NodeName,
    /// The replica's partition.
    pub partition: PartitionId,
    /// Whether the replica is an owner or a fallback.
    pub role: Role,
    /// The key's live values (siblings), ordered by dot, oldest first.
    pub values: Result<Vec<Vec<u8>>, Failure>,
    /// The guest version of the replica's vnode, if it answered.
    pub version: Option<String>,
}

/// The vnodes that hold a range, in preference order. For a strong service, this is the range's
/// in-sync set.
pub fn holders(view: &View, service: &Service, range: PartitionId) -> Vec<Holder> {
    if !service.is_strong() {
        return view.preferred(range, service.n());
    }
    let holder = |member| {
        let node = u16::try_from(view.nodes().binary_search(member).ok()?).ok()?;
        Some(Holder {
            partition: range,
            node,
            role: Role::Primary,
        })
    };
    view.map()
        .in_sync(service.name(), range)
        .filter_map(holder)
        .collect()
}

/// The preference list of a key, in the form that is shown to users.
pub fn preflist(
    view: &View,
    service: &Service,
    hash: &KeyHash,
    n: u16,
) -> Vec<vnode_ring::Replica> {
    let partition = view.ring().size().first_replica(hash);
    if !service.is_strong() {
        return view.preflist(partition, n);
    }
    let members = view.map().in_sync(service.name(), partition).cloned();
    members
        .map(|node| vnode_ring::Replica {
            partition,
            node,
            kind: ReplicaKind::Primary,
        })
        .collect()
}

/// Reads the current values of a key from each replica, in preference order.
pub async fn inspect(
    runtime: &Runtime,
    service: &Arc<Service>,
    key: &[u8],
) -> Result<Vec<Replica>, Failure> {
    let view = runtime.view();
    let hash = service.placement.hash_of(key);
    let range = view.ring().size().range_of(hash);
    let held = Held { hash, digest: 0 };
    let mut replicas = Vec::new();
    for holder in &holders(&view, service, range) {
        let words = CommandArgs::copy([key, &held.to_bytes()]);
        let work = Work::Fetch;
        let node = view
            .nodes()
            .get(usize::from(holder.node))
            .unwrap_or(view.me());
        let to = match service.is_strong() {
            true => To::Vnode(node, range, Role::Fallback),
            false => To::Holder(*holder),
        };
        let answer = send(runtime, service, range, to, work, words, Demand::Version).await;
        let (version, values) = match &answer {
            Ok(answer) => {
                let (version, answer) = signed(answer);
                (version.map(str::to_owned), live_values(answer))
            }
            Err(failure) => (None, Err(failure.clone())),
        };
        replicas.push(Replica {
            node: node.clone(),
            partition: holder.partition,
            role: holder.role,
            values,
            version,
        });
    }
    Ok(replicas)
}

/// Sends a request to one replica and waits for its answer, which the functions of
/// [`replica`](vnode::replica) can parse.
pub async fn request(
    runtime: &Runtime,
    service: &Arc<Service>,
    range: PartitionId,
    to: To<'_>,
    work: Work,
    words: CommandArgs,
) -> Result<Vec<u8>, Failure> {
    send(runtime, service, range, to, work, words, Demand::Nothing).await
}

/// Merges these rows into one replica, and waits until they are on its disk.
pub async fn merge_durably(
    runtime: &Runtime,
    service: &Arc<Service>,
    range: PartitionId,
    to: To<'_>,
    rows: &[u8],
) -> Result<(), Failure> {
    let (work, words) = (Work::Merge, page_words(rows));
    send(runtime, service, range, to, work, words, Demand::OnDisk).await?;
    Ok(())
}

/// Deprecated alias of [`merge_durably`].
#[deprecated(since = "0.1.2", note = "renamed to `merge_durably`")]
pub async fn entrust(
    runtime: &Runtime,
    service: &Arc<Service>,
    range: PartitionId,
    to: To<'_>,
    rows: &[u8],
) -> Result<(), Failure> {
    merge_durably(runtime, service, range, to, rows).await
}

/// Fetches rows from one replica, which answers only once its data is on disk.
pub async fn confirm(
    runtime: &Runtime,
    service: &Arc<Service>,
    range: PartitionId,
    of: To<'_>,
    words: CommandArgs,
) -> Result<Vec<u8>, Failure> {
    let work = Work::Fetch;
    send(runtime, service, range, of, work, words, Demand::OnDisk).await
}

/// Reads a page of a local vnode's rows from the cursor `place`. Returns the rows, packed as in a
/// [`Batch`](vnode_store::Batch), and the next cursor, which is empty after the last page.
pub async fn local_rows(
    runtime: &Runtime,
    service: &Arc<Service>,
    partition: PartitionId,
    place: &[u8],
) -> Result<(Vec<u8>, Vec<u8>), Failure> {
    let (here, words) = (To::Here(partition), CommandArgs::copy([place]));
    let answer = request(runtime, service, partition, here, Work::Page, words).await?;
    let (rows, next) = page(&answer).ok_or_else(|| Failure::of_answer(&answer))?;
    Ok((rows.to_vec(), next.to_vec()))
}

async fn send(
    runtime: &Runtime,
    service: &Arc<Service>,
    range: PartitionId,
    to: To<'_>,
    work: Work,
    words: CommandArgs,
    demand: Demand,
) -> Result<Vec<u8>, Failure> {
    let (partition, role) = match to {
        To::Holder(holder) => (holder.partition, holder.role),
        To::Vnode(_, partition, role) => (partition, role),
        To::Here(partition) => (partition, Role::Fallback),
    };
    vnode_cluster::worker::progress();
    let within = runtime.limits.request_timeout;
    let (reply_to, reply) = oneshot::channel();
    let consistency = Consistency {
        n: u8::try_from(service.n()).unwrap_or(u8::MAX),
        dw: (demand == Demand::OnDisk).into(),
        ..Consistency::single(within)
    };
    let request = Request {
        service: service.index,
        partition,
        role,
        now_ms: runtime.clock.now_ms(),
        trace: (demand == Demand::Version).then(Box::default),
        tries: match to {
            To::Vnode(..) => TRIED,
            To::Holder(_) | To::Here(_) => 0,
        },
        reply_to: ReplyTo::Task(reply_to),
        ..Request::internal(work, words, range, consistency, Instant::now())
    };
    let cell = runtime.scheduler.cell(service.index.into(), partition);
    let inbox = runtime.scheduler.inbox_of(cell).ok_or(Failure::Draining)?;
    inbox.send(match to {
        To::Holder(_) => Message::Request(Box::new(request)),
        To::Vnode(node, ..) => Message::Send(node.clone(), Box::new(request)),
        To::Here(_) => Message::Here(Box::new(request)),
    });
    match tokio::time::timeout(within + REPLY_GRACE, reply).await {
        Ok(Ok(answer)) if is_done(signed(&answer).1).is_some() => Ok(answer),
        Ok(Ok(refusal)) => Err(Failure::of_answer(&refusal)),
        Ok(Err(_)) => Err(Failure::Draining),
        Err(_) => Err(Failure::Timeout {
            within,
            limit: "request_timeout",
        }),
    }
}

/// The arguments of a request about some rows: each key, followed by its hash and a digest.
pub(crate) fn held_words<'a>(rows: impl Iterator<Item = (RowKey<'a>, u64)>) -> CommandArgs {
    let pairs = rows.map(|(RowKey { hash, key }, digest)| (key, Held { hash, digest }.to_bytes()));
    let pairs = Vec::from_iter(pairs);
    CommandArgs::copy(pairs.iter().flat_map(|(key, held)| [*key, held.as_slice()]))
}

/// The arguments of a merge request: the rows and their checksum.
pub fn page_words(rows: &[u8]) -> CommandArgs {
    CommandArgs::copy([rows, &page_checksum(rows).to_le_bytes()])
}

fn live_values(answer: &[u8]) -> Result<Vec<Vec<u8>>, Failure> {
    let answers = fetched(answer, 1).ok_or_else(|| Failure::of_answer(answer))?;
    match answers.first() {
        Some(Fetched::Object(object)) => {
            let object = Object::decode(object)
                .map_err(|error| Failure::Usage(format!("a replica's object: {error}")))?;
            Ok(object.live().map(<[u8]>::to_vec).collect())
        }
        _ => Ok(Vec::new()),
    }
}
