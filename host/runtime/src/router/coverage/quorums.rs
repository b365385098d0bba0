//! The quorums of a causal coverage command.
//!
//! A range is read from one vnode, so anti-entropy before its first page replaces a quorum read.
//! That vnode replicates each page's writes. A strict write quorum is also confirmed after the last
//! page, because a retry does not write again what an earlier attempt left on too few replicas.

use std::time::Duration;

use vnode::failure::Failure;
use vnode::request::Consistency;
use vnode_protocol::resp::catalog::GuestCommand;

use super::Covered;
use crate::replication::anti_entropy;
use crate::replication::quorum::refused_up_front;
use crate::replication::range_sync::{Access, RangeSync};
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
        let view = runtime.view();
        let checked = plan
            .iter()
            .filter(|one| self.writes && !self.partial && view.ring().size().contains(one.range));
        let mut quorums = checked
            .flat_map(|one| [Access::Write, Access::Read].map(|access| (one, access)))
            .filter_map(|(source, access)| self.strict(runtime, source, access));
        quorums
            .try_for_each(|quorum| quorum.check(&view))
            .map_err(refused_up_front)
    }

    /// Brings the vnodes of `plan` up to date with the owners that answer, since they may have
    /// missed writes while they were down.
    pub(super) async fn prepare(&self, runtime: &Runtime, plan: &[Covered]) {
        let looks = self.wanted.looks() || self.writes && self.own.looks();
        if let Some(service) = runtime.service_at(self.service).filter(|_| looks) {
            let compare = |range| anti_entropy::compare(runtime, service, range, Duration::ZERO);
            join_all(plan.iter().map(|one| compare(one.range)).collect()).await;
        }
    }

    /// Synchronizes `source` with its read or write quorum, if that quorum is strict.
    pub(super) async fn meet(
        &self,
        runtime: &Runtime,
        source: &Covered,
        access: Access,
    ) -> Result<(), Failure> {
        match self.strict(runtime, source, access) {
            Some(sync) => Box::pin(sync.run()).await,
            None => Ok(()),
        }
    }

    /// Whether a write to `source` is confirmed after its last page.
    pub(super) fn confirms(&self, runtime: &Runtime, source: &Covered) -> bool {
        self.strict(runtime, source, Access::Write).is_some()
    }

    /// `None` if the service is strong, or the quorum is no more than its plain `r` or `w`.
    fn strict<'a>(
        &self,
        runtime: &'a Runtime,
        source: &'a Covered,
        access: Access,
    ) -> Option<RangeSync<'a>> {
        let Quorums { own, wanted, .. } = *self;
        let is_strict = match access {
            Access::Read if self.partial => false,
            Access::Read => wanted.r > own.r || wanted.pr.max(wanted.node_confirms) > 1,
            Access::Write if !self.writes => false,
            Access::Write => wanted.w > own.w || wanted.dw > own.dw || wanted.has_strict_writes(),
        };
        let service = runtime.service_at(self.service)?;
        (is_strict && !service.is_strong()).then_some(RangeSync {
            runtime,
            service,
            range: source.range,
            source: (&source.node, source.partition),
            tag: None,
            wanted,
            access,
        })
    }
}
