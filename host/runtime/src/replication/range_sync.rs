//! Meets a quorum for a range or a tag, by anti-entropy between one replica and the others.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::Instant;
use vnode::failure::Failure;
use vnode::replica::INCOMPLETE;
use vnode::request::{Consistency, Work};
use vnode::service::Service;
use vnode_protocol::fault::Effect;
use vnode_ring::quorum::{Answer, Collector, Outcome, Quorum};
use vnode_ring::{Holder, NodeName, PartitionId, View};
use vnode_store::RowKey;

use crate::Runtime;
use crate::peer::restarts::without_restart;
use crate::replication::anti_entropy::Pair;
use crate::replication::quorum::{describe_replica, missed_quorum, why_unreachable};
use crate::replication::replicas::{self, To};

/// How long a request is retried while its range is moving.
pub(crate) const MOVES_WITHIN: Duration = Duration::from_secs(5);
/// The pause before each of those retries.
pub(crate) const RETRY_EVERY: Duration = Duration::from_millis(20);

/// Which quorum is met.
#[derive(Clone, Copy)]
pub(crate) enum Access {
    /// The source gets the rows of a read quorum.
    Read,
    /// A write quorum gets the rows of the source.
    Write,
}

pub(crate) struct RangeSync<'a> {
    pub(crate) runtime: &'a Runtime,
    pub(crate) service: &'a Arc<Service>,
    pub(crate) range: PartitionId,
    /// The vnode that runs the command.
    pub(crate) source: (&'a NodeName, PartitionId),
    /// The hash of the only tag that must be synchronized, if not the whole range.
    pub(crate) tag: Option<u64>,
    pub(crate) wanted: Consistency,
    pub(crate) access: Access,
}

impl RangeSync<'_> {
    /// Meets the quorum. Retries for a while, since a replica may be moving to another node.
    pub(crate) async fn run(&self) -> Result<(), Failure> {
        let (begun, mut has_failed) = (Instant::now(), false);
        loop {
            let view = self.runtime.view();
            if !view.ring().size().contains(self.range) {
                return match self.access {
                    // The ring has been resized. The caller detects that after its next page.
                    Access::Read => Ok(()),
                    Access::Write => Err(Failure::Resized),
                };
            }
            self.check(&view)?;
            let (source, replicas) = (self.source(&view)?, self.choose(&view, has_failed));
            match self.collect(&view, source, &replicas).await {
                Err(_) if !has_failed || begun.elapsed() < MOVES_WITHIN => has_failed = true,
                collected => return collected,
            }
            tokio::time::sleep(RETRY_EVERY).await;
        }
    }

    /// Fails if the replicas that are up cannot meet the quorum.
    pub(crate) fn check(&self, view: &View) -> Result<(), Failure> {
        let holders = view.holders(self.range, self.wanted.n.into());
        why_unreachable(view, self.quorum(), holders)
            .map_or(Ok(()), |why| Err(self.shortfall(&why)))
    }

    /// The current owner of the source's partition, if it is up. A tag must come from the local
    /// vnode, owner or fallback.
    fn source(&self, view: &View) -> Result<Holder, Failure> {
        let mut all = view.holders(self.range, self.service.n()).iter();
        let (node, partition) = self.source;
        let has_rows = |one: &Holder| match self.tag {
            Some(_) => view.is_here(one),
            None => one.is_primary(),
        };
        let owner = all.find(|one| one.partition == partition && has_rows(one));
        owner.copied().ok_or_else(|| match self.tag {
            Some(_) => self.shortfall(&format!("{node} has just handed it off; retry")),
            None => Failure::Unreachable {
                node: node.to_string(),
            },
        })
    }

    /// The replicas to count. Fallbacks are used only if the owners do not suffice, because a write
    /// has to send them the whole range.
    fn choose(&self, view: &View, has_failed: bool) -> Vec<Holder> {
        let holders = view.holders(self.range, self.wanted.n.into());
        let owners = Vec::from_iter(holders.iter().copied().filter(Holder::is_primary));
        let mut quorum = self.quorum();
        if quorum.spread {
            quorum.nodes = quorum.need;
        }
        match !has_failed && why_unreachable(view, quorum, &owners).is_none() {
            true => owners,
            false => holders.to_vec(),
        }
    }

    async fn collect(
        &self,
        view: &View,
        source: Holder,
        replicas: &[Holder],
    ) -> Result<(), Failure> {
        let (mut copies, mut errors) = (FuturesUnordered::new(), Vec::new());
        for (nth, replica) in replicas.iter().copied().enumerate() {
            copies.push(async move { (nth, replica, self.copy(view, source, replica).await) });
        }
        let mut collector = Collector::new(self.quorum(), replicas);
        while let Some((nth, replica, copied)) = copies.next().await {
            let answer = copied.unwrap_or_else(|error| {
                errors.push(format!(
                    "{} failed: {error}",
                    describe_replica(view, &replica)
                ));
                Answer::Failed
            });
            match collector.answer(nth, answer) {
                Outcome::Waiting => {}
                Outcome::Enough => return Ok(()),
                Outcome::Impossible => break,
            }
        }
        Err(self.shortfall(&errors.join(", ")))
    }

    async fn copy(&self, view: &View, source: Holder, replica: Holder) -> Result<Answer, Failure> {
        let (runtime, service, range) = (self.runtime, self.service, self.range);
        let node = |holder: Holder| {
            view.nodes()
                .get(usize::from(holder.node))
                .unwrap_or(view.me())
        };
        // Name the node, so that no fallback answers for an owner.
        let vnode = |holder: Holder| To::Vnode(node(holder), holder.partition, holder.role);
        let push = async |from: Holder, to: Holder| {
            let (first, other) = (vnode(from), vnode(to));
            let pair = Pair {
                runtime,
                service,
                range,
                first,
                other,
            };
            match self.tag {
                _ if from == to => Ok(()),
                Some(hash) => pair.repair_tag(view.ring().size(), hash).await,
                None => pair.push_all().await,
            }
        };
        match self.access {
            Access::Read => {
                if self.wanted.pr > 1 && replica.is_primary() {
                    self.require_complete(view, vnode(replica)).await?;
                }
                push(replica, source).await.map(|()| Answer::Applied)
            }
            Access::Write => {
                let copy = async {
                    push(source, replica).await?;
                    self.await_commits(vnode(replica)).await
                };
                without_restart(runtime, node(replica), copy).await
            }
        }
    }

    /// Fails if the owner's replica is incomplete. It finds that out by fetching an arbitrary key,
    /// because an incomplete replica marks every answer to a fetch.
    async fn require_complete(&self, view: &View, owner: To<'_>) -> Result<(), Failure> {
        let (runtime, service, range) = (self.runtime, self.service, self.range);
        let (hash, _) = view.ring().size().hash_range(range);
        let any_row = replicas::held_words(std::iter::once((RowKey { hash, key: b"k" }, 0)));
        let answer =
            replicas::request(runtime, service, range, owner, Work::Fetch, any_row).await?;
        match answer.starts_with(INCOMPLETE) {
            true => Err(Failure::NoReplicas("it is being refilled".into())),
            false => Ok(()),
        }
    }

    /// Waits until the replica's commits are as durable as `dw` and its `sync` setting demand. It
    /// does so by sending the replica a merge request without rows.
    async fn await_commits(&self, replica: To<'_>) -> Result<Answer, Failure> {
        let (runtime, service, range) = (self.runtime, self.service, self.range);
        if self.wanted.dw > 0 {
            replicas::merge_durably(runtime, service, range, replica, &[]).await?;
            return Ok(Answer::Durable);
        }
        let no_rows = replicas::page_words(&[]);
        replicas::request(runtime, service, range, replica, Work::Merge, no_rows).await?;
        Ok(Answer::Applied)
    }

    fn quorum(&self) -> Quorum {
        match self.access {
            Access::Read => self.wanted.of_read(),
            Access::Write => self.wanted.of_write(),
        }
    }

    fn shortfall(&self, why: &str) -> Failure {
        let (wanted, effect) = match self.access {
            Access::Read => (self.wanted.read_words(), Effect::NoneInPart),
            Access::Write => (self.wanted.write_words(), Effect::Unknown),
        };
        let range = self.range;
        let why = format!("wanted {wanted} for partition {range}, but {why} (see `host status`)");
        missed_quorum(effect, why)
    }
}
