//! The quorums of a causal coverage command.
//!
//! A range is read from one vnode, so anti-entropy before its first page replaces a quorum read.
//! That vnode replicates each page's writes. A strict write quorum is also confirmed after the last
//! page, because a retry does not write again what an earlier attempt left on too few replicas.

use std::sync::Arc;
use std::time::Duration;

use vnode::failure::Failure;
use vnode::request::Consistency;
use vnode::service::Service;
use vnode_protocol::resp::catalog::GuestCommand;

use super::Covered;
use super::range_sync::{Access, RangeSync};
use crate::replication::anti_entropy;
use crate::replication::quorum::unreachable_quorum;
use crate::router::options::RequestOptions;
use crate::{Runtime, join_all};

#[derive(Clone, Copy)]
pub(super) struct Quorums {
    service: usize,
    /// The command's own settings, and the same with the request's options.
    own: Consistency,
    wanted: Consistency,
    writes: bool,
    partial: bool,
}

impl Quorums {
    pub(super) fn of(
        runtime: &Runtime,
        target: GuestCommand,
        writes: bool,
        options: RequestOptions,
    ) -> Result<Quorums, Failure> {
        let registry = &runtime.registry;
        let own = registry.consistency(&registry.command_table(), target);
        Ok(Quorums {
            service: target.service,
            own,
            wanted: options.over(own)?,
            writes,
            partial: options.partial,
        })
    }

    /// What a vnode must replicate each page with, unless the command's own settings apply.
    pub(super) fn of_pages(&self) -> Option<Consistency> {
        (self.writes && self.wanted != self.own).then_some(self.wanted)
    }

    /// Refuses a write before its first page if a range has too few replicas up.
    pub(super) fn admit(&self, runtime: &Runtime, plan: &[Covered]) -> Result<(), Failure> {
        if self.partial || self.strict(runtime, Access::Write).is_none() {
            return Ok(());
        }
        let view = runtime.view();
        let mut ranges = plan
            .iter()
            .filter(|one| view.ring().size().contains(one.range));
        let refusal = ranges.find_map(|one| unreachable_quorum(&view, one.range, &self.wanted));
        refusal.map_or(Ok(()), Err)
    }

    /// Brings the vnodes of `plan` up to date, since they may have missed writes while down.
    pub(super) async fn prepare(&self, runtime: &Runtime, plan: &[Covered]) -> Result<(), Failure> {
        let looks = self.wanted.looks() || self.writes && self.own.looks();
        let Some(service) = runtime.service_at(self.service).filter(|_| looks) else {
            return Ok(());
        };
        let prepare = async |source: &Covered| {
            anti_entropy::compare(runtime, service, source.range, Duration::ZERO).await;
            self.meet(runtime, source, Access::Read).await
        };
        let prepared = join_all(plan.iter().map(prepare).collect()).await;
        prepared.into_iter().collect()
    }

    /// Synchronizes `source` with its read or write quorum, if that quorum is strict.
    pub(super) async fn meet(
        &self,
        runtime: &Runtime,
        source: &Covered,
        access: Access,
    ) -> Result<(), Failure> {
        let Some(service) = self.strict(runtime, access) else {
            return Ok(());
        };
        let sync = RangeSync {
            runtime,
            service,
            source,
            wanted: self.wanted,
            access,
        };
        Box::pin(sync.run()).await
    }

    /// The service, if it is causal and the quorum is more than its plain `r` or `w`.
    fn strict<'a>(&self, runtime: &'a Runtime, access: Access) -> Option<&'a Arc<Service>> {
        let Quorums { own, wanted, .. } = self;
        let is_strict = match access {
            Access::Read if self.partial => false,
            Access::Read => wanted.r > own.r || wanted.pr.max(wanted.node_confirms) > 1,
            Access::Write if !self.writes => false,
            Access::Write => wanted.w > own.w || wanted.dw > own.dw || wanted.has_strict_writes(),
        };
        let service = runtime.service_at(self.service);
        service.filter(|one| is_strict && !one.is_strong())
    }
}
