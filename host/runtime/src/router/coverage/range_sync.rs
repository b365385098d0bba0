//! Meets a quorum for a whole range, by anti-entropy between one owner and the other replicas.

use std::sync::Arc;

use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::Instant;
use vnode::failure::Failure;
use vnode::request::Consistency;
use vnode::service::Service;
use vnode_ring::quorum::{Answer, Collector, Outcome, Quorum};
use vnode_ring::{Holder, View};
use vnode_store::RowKey;

use super::{Covered, MOVES_WITHIN, RETRY_EVERY};
use crate::Runtime;
use crate::replication::anti_entropy::Pair;
use crate::replication::quorum::describe_replica;
use crate::replication::replicas::{self, To};

/// Which quorum is met.
#[derive(Clone, Copy)]
pub(super) enum Access {
    /// The source gets the rows of a read quorum.
    Read,
    /// A write quorum gets the rows of the source.
    Write,
}

pub(super) struct RangeSync<'a> {
    pub(super) runtime: &'a Runtime,
    pub(super) service: &'a Arc<Service>,
    pub(super) source: &'a Covered,
    pub(super) wanted: Consistency,
    pub(super) access: Access,
}

impl RangeSync<'_> {
    /// Meets the quorum. Retries for a while, since a replica may be moving to another node.
    pub(super) async fn run(self) -> Result<(), Failure> {
        let begun = Instant::now();
        loop {
            let view = self.runtime.view();
            if !view.ring().size().contains(self.source.range) {
                return match self.access {
                    // The caller notices the resize after the next page.
                    Access::Read => Ok(()),
                    Access::Write => Err(Failure::Resized),
                };
            }
            let (source, replicas) = self.choose(&view)?;
            match self.collect(&view, source, &replicas).await {
                Err(_) if begun.elapsed() < MOVES_WITHIN => tokio::time::sleep(RETRY_EVERY).await,
                collected => return collected,
            }
        }
    }

    /// Finds the source and the replicas to count. Fallbacks are used only if the owners do not
    /// suffice, because a write has to send them the whole range.
    fn choose(&self, view: &View) -> Result<(Holder, Vec<Holder>), Failure> {
        let Covered {
            range,
            partition,
            node,
            ..
        } = self.source;
        let mut all = view.holders(*range, self.service.n()).iter();
        let source = all.find(|one| one.is_primary() && one.partition == *partition);
        let source = *source.ok_or_else(|| self.shortfall(&format!("{node} is down")))?;
        let holders = view.holders(*range, self.wanted.n.into());
        let owners = Vec::from_iter(holders.iter().copied().filter(Holder::is_primary));
        for replicas in [owners, holders.to_vec()] {
            if Collector::new(self.quorum(), &replicas).outcome() != Outcome::Impossible {
                return Ok((source, replicas));
            }
        }
        let up = Vec::from_iter(holders.iter().map(|one| describe_replica(view, one))).join(", ");
        Err(self.shortfall(&format!("the only available replicas are {up}")))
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
        let (runtime, service, range) = (self.runtime, self.service, self.source.range);
        // Name the node, so that no fallback answers for an owner.
        let vnode = |holder: Holder| {
            let node = view.nodes().get(usize::from(holder.node));
            To::Vnode(node.unwrap_or(view.me()), holder.partition, holder.role)
        };
        let (first, other) = match self.access {
            Access::Read => (vnode(replica), vnode(source)),
            Access::Write => (vnode(source), vnode(replica)),
        };
        if replica != source {
            let pair = Pair {
                runtime,
                service,
                range,
                first,
                other,
            };
            pair.push_all().await?;
        }
        if self.quorum().durable == 0 {
            return Ok(Answer::Applied);
        }
        // The fetch of any row waits until the vnode's last commit is on disk.
        let (hash, _) = view.ring().size().hash_range(range);
        let any_row = replicas::held_words(std::iter::once((RowKey { hash, key: b"k" }, 0)));
        replicas::confirm(runtime, service, range, other, any_row).await?;
        Ok(Answer::Durable)
    }

    fn quorum(&self) -> Quorum {
        match self.access {
            Access::Read => self.wanted.of_read(),
            Access::Write => self.wanted.of_write(),
        }
    }

    fn shortfall(&self, why: &str) -> Failure {
        let wanted = match self.access {
            Access::Read => self.wanted.read_words(),
            Access::Write => self.wanted.write_words(),
        };
        let range = self.source.range;
        Failure::NoReplicas(format!("wanted {wanted} for partition {range}, but {why}"))
    }
}
