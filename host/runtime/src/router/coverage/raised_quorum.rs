//! Meets a write quorum that a request has raised above that of its coverage command.
//!
//! A vnode replicates each page with the command's own quorum. This module then copies the range to
//! its other owners, as `WAIT` does, and waits for their disks if the request sets `dw`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use vnode::failure::Failure;
use vnode::request::Consistency;
use vnode::service::Service;
use vnode_protocol::descriptor::CommandSpec;
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_ring::quorum::{Answer, Collector, Outcome, Requirement};
use vnode_ring::{Holder, PartitionId, Role, View};
use vnode_store::RowKey;

use super::Covered;
use crate::Runtime;
use crate::replication::anti_entropy::Pair;
use crate::replication::replicas::{self, To};
use crate::router::options::RequestOptions;

#[derive(Clone)]
pub(super) struct RaisedQuorum {
    service: Arc<Service>,
    wanted: Consistency,
}

impl RaisedQuorum {
    /// Returns `None` if the command's own quorum suffices. Fails if an option is out of range, or
    /// if a range of `plan` has too few owners up.
    pub(super) fn of(
        runtime: &Runtime,
        (target, spec): (GuestCommand, &CommandSpec),
        options: RequestOptions,
        plan: &[Covered],
    ) -> Result<Option<Self>, Failure> {
        let service = runtime.service_at(target.service);
        let Some(service) = service
            .filter(|one| spec.writes() && !one.is_strong())
            .cloned()
        else {
            return Ok(None);
        };
        let registry = &runtime.registry;
        let own = registry.consistency(&registry.command_table(), target);
        let wanted = options.over(own)?;
        let is_raised = |part| wanted.of_write().wanted(part) > own.of_write().wanted(part);
        if !Requirement::ALL.into_iter().any(is_raised) {
            return Ok(None);
        }
        let (quorum, view) = (RaisedQuorum { service, wanted }, runtime.view());
        for Covered { range, .. } in plan {
            let owners = quorum.owners(&view, *range)?;
            if Collector::new(wanted.of_write(), &owners).outcome() == Outcome::Impossible {
                return Err(quorum.shortfall(*range, "are up"));
            }
        }
        Ok(Some(quorum))
    }

    /// Waits until enough owners have all that `source` has written so far.
    pub(super) async fn meet(&self, runtime: &Runtime, source: &Covered) -> Result<(), Failure> {
        let view = &*runtime.view();
        let owners = self.owners(view, source.range)?;
        let mut collector = Collector::new(self.wanted.of_write(), &owners);
        let mut copies = FuturesUnordered::new();
        for (nth, owner) in owners.into_iter().enumerate() {
            copies.push(async move { (nth, self.copy(runtime, view, source, owner).await) });
        }
        while let Some((nth, answer)) = copies.next().await {
            match collector.answer(nth, answer.unwrap_or(Answer::Failed)) {
                Outcome::Waiting => {}
                Outcome::Enough => return Ok(()),
                Outcome::Impossible => break,
            }
        }
        Err(self.shortfall(source.range, "confirmed"))
    }

    /// The owners that are up. A fallback does not count, because it would need the whole range.
    fn owners(&self, view: &View, range: PartitionId) -> Result<Vec<Holder>, Failure> {
        if !view.ring().size().contains(range) {
            return Err(Failure::Resized);
        }
        let holders = view.holders(range, self.wanted.n.into()).iter().copied();
        Ok(holders.filter(Holder::is_primary).collect())
    }

    fn shortfall(&self, range: PartitionId, what: &str) -> Failure {
        let wanted = self.wanted.write_words();
        Failure::NoReplicas(format!(
            "wanted {wanted}, but too few owners of partition {range} {what}"
        ))
    }

    /// Brings one owner up to date with `source`. Returns `None` if either of them fails.
    async fn copy(
        &self,
        runtime: &Runtime,
        view: &View,
        source: &Covered,
        owner: Holder,
    ) -> Option<Answer> {
        let (service, range) = (&self.service, source.range);
        let node = view.nodes().get(usize::from(owner.node))?;
        let other = To::Vnode(node, owner.partition, Role::Primary);
        if (node, owner.partition) != (&source.node, source.partition) {
            let first = To::Vnode(&source.node, source.partition, Role::Primary);
            let pair = Pair {
                runtime,
                service,
                range,
                first,
                other,
            };
            pair.exchange(Duration::ZERO).await.ok()?;
        }
        if self.wanted.dw == 0 {
            return Some(Answer::Applied);
        }
        // The fetch of any row waits until the vnode's last commit is on disk.
        let (hash, _) = view.ring().size().hash_range(range);
        let any_row = replicas::held_words(std::iter::once((RowKey { hash, key: b"k" }, 0)));
        let confirmed = replicas::confirm(runtime, service, range, other, any_row).await;
        confirmed.is_ok().then_some(Answer::Durable)
    }
}
