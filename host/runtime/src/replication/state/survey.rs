//! Decides how to refill incomplete replicas, based on the members' reports about their replicas.
//! No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use vnode_replica::ReplicaId;
use vnode_ring::{MemberStatus, NodeName, PartitionId, View};

use super::completeness::Completeness;

/// One member's report about its own replicas.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The *loss generation*: a number that changes whenever the node may have lost rows. That
    /// happens at startup, when a restore from an older copy is detected, and when a replica that
    /// shared another local replica's rows must store its own again.
    pub(crate) era: u64,
    /// The epoch of the member's cluster map.
    pub(crate) epoch: u64,
    /// The nodes that the member sees as up and sends writes to.
    pub(crate) up: BTreeSet<NodeName>,
    pub(crate) complete: Completeness,
    pub(crate) reaped_before_ms: u64,
    /// The services that the member runs, by name.
    pub services: BTreeMap<String, ServiceReport>,
    /// The services that the member has rows of but does not run.
    pub unserved: BTreeSet<String>,
    /// The member has incomplete replicas, or holds writes that another node has missed.
    pub is_catching_up: bool,
}

/// The part of a [`Report`] about one service.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ServiceReport {
    /// The number of replicas of each key.
    pub n: u16,
    /// The partitions in which the member has rows, whether or not it owns them.
    pub occupied: BTreeSet<PartitionId>,
}

/// A vnode on some node.
pub type Location<'a> = (&'a NodeName, PartitionId);

/// The reports of all members that are up, this node included.
pub struct Survey {
    /// The view in which the reports were requested.
    pub view: Arc<View>,
    /// Each member's report; `None` for a member whose release does not track complete replicas.
    pub reports: BTreeMap<NodeName, Option<Report>>,
}

/// The known state of one owner's replica.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Primary {
    Complete,
    Incomplete,
    /// The replica may hold rows, but its node is unreachable or is not serving the service.
    Unavailable,
}

impl Survey {
    /// Checks that all members have the same cluster map and see the same nodes as up. Only then is
    /// this node sure to receive all later writes.
    pub fn check_agreement(&self) -> Result<(), String> {
        let me = self.view.me();
        let own = self.report(me).map(|report| &report.services);
        for (node, report) in self.reporting() {
            if report.epoch != self.view.map().epoch() {
                return Err(format!("{node} has a different version of the cluster map"));
            }
            if !report.up.contains(me) {
                return Err(format!("{node} does not see this node as up yet"));
            }
            if let Some(unseen) = report.up.iter().find(|other| !self.view.is_up(other)) {
                return Err(format!("{node} can reach {unseen}, but this node cannot"));
            }
            for (service, theirs) in &report.services {
                let ours = own.and_then(|own| own.get(service));
                if ours.is_some_and(|ours| ours.n != theirs.n) {
                    return Err(format!("{node} runs {service} with n={}", theirs.n));
                }
            }
        }
        Ok(())
    }

    /// Whether every reporting member still has the same loss generation in `later`. If so, none of
    /// them has lost rows since this survey.
    pub fn still_holds(&self, later: &Survey) -> bool {
        self.reporting().all(|(node, report)| {
            later
                .report(node)
                .is_some_and(|later| later.era == report.era)
        })
    }

    /// Returns the vnodes to refill a local replica from, or the reason why the refill has to wait.
    ///
    /// The sources are all vnodes that are up and have rows of the range. The refill may proceed if
    /// one source is complete. It may also proceed if all owners are available, as at the cold
    /// start of a cluster, because the sources then have all existing rows of the range.
    pub fn sources(
        &self,
        service: &str,
        n: u16,
        replica: ReplicaId,
    ) -> Result<Vec<Location<'_>>, String> {
        let primaries = self.primaries(service, n, replica.range);
        if !primaries
            .iter()
            .any(|(_, state)| *state == Primary::Complete)
        {
            self.require_available(service, &primaries)?;
        }
        let (mut hints, mut owners) = (Vec::new(), Vec::new());
        for ((owner, partition), _) in primaries {
            for (node, report) in &self.reports {
                let has_rows = report.as_ref().map_or(node == owner, |report| {
                    let service = report.services.get(service);
                    service.is_some_and(|service| service.occupied.contains(&partition))
                });
                if has_rows && node != owner {
                    hints.push((node, partition));
                }
                // Include an owner that is still empty if a fallback has hints for it, since the
                // hints may arrive at any moment.
                let may_have_rows = has_rows || self.has_rows_anywhere(service, partition);
                let serves = self.serves(node, service);
                if node == owner && partition != replica.partition && may_have_rows && serves {
                    owners.push((node, partition));
                }
            }
        }
        // Read the fallbacks first, so that hints handed off meanwhile are found at their owners.
        hints.append(&mut owners);
        Ok(hints)
    }

    /// The complete replicas of a range.
    #[doc(hidden)]
    pub fn complete(&self, service: &str, n: u16, range: PartitionId) -> Vec<Location<'_>> {
        let primaries = self.primaries(service, n, range).into_iter();
        let complete = primaries.filter(|(_, state)| *state == Primary::Complete);
        complete.map(|(location, _)| location).collect()
    }

    /// Finds a replica against which a restored store can check its rows of `range`. The replica
    /// must be complete, be on another node, and reflect all tombstone removals before `before_ms`.
    /// Returns `None` if no such replica can exist, and an error if the caller must wait for one.
    pub fn witness(
        &self,
        (service, n): (&str, u16),
        range: PartitionId,
        before_ms: u64,
    ) -> Result<Option<Location<'_>>, String> {
        let primaries = self.primaries(service, n, range);
        let mut obstacle = None;
        for &((node, partition), state) in &primaries {
            let why = match self.reports.get(node) {
                // Wait even for a member that is marked down. It may come back, and the deleted
                // keys would then be replicated to it.
                None => "that node is down; start it, or force-remove it",
                _ if state != Primary::Complete || node == self.view.me() => continue,
                Some(None) => "the replica's node runs an older release; upgrade the node",
                Some(Some(report)) if report.reaped_before_ms < before_ms => {
                    "that node has not yet learned of the latest tombstone GC"
                }
                Some(Some(_)) => return Ok(Some((node, partition))),
            };
            obstacle = Some(format!(
                "the replica on {node} is needed to determine which keys were deleted, but {why}"
            ));
        }
        match obstacle {
            Some(why) => Err(why),
            None => self.require_available(service, &primaries).map(|()| None),
        }
    }

    fn primaries(&self, service: &str, n: u16, range: PartitionId) -> Vec<(Location<'_>, Primary)> {
        let ring = self.view.ring();
        let primary = |position| {
            let partition = ring.size().after(range, position);
            let owner = ring.owner(partition);
            let member = self.view.map().members().get(owner);
            let given_up = member.is_some_and(|member| member.status == MemberStatus::Down);
            let state = match self.reports.get(owner) {
                None if given_up => Primary::Incomplete,
                None => Primary::Unavailable,
                Some(None) if self.serves(owner, service) => Primary::Complete,
                Some(None) => Primary::Incomplete,
                Some(Some(report)) if report.unserved.contains(service) => Primary::Unavailable,
                Some(Some(report)) if report.complete.of(service, partition).contains(position) => {
                    Primary::Complete
                }
                Some(Some(_)) => Primary::Incomplete,
            };
            ((owner, partition), state)
        };
        (0..n).map(primary).collect()
    }

    fn require_available(
        &self,
        service: &str,
        primaries: &[(Location<'_>, Primary)],
    ) -> Result<(), String> {
        match primaries
            .iter()
            .find(|(_, state)| *state == Primary::Unavailable)
        {
            None => Ok(()),
            Some(((node, _), _)) if self.view.is_up(node) => Err(format!(
                "{node} may have the only copy of some rows of {service}, but does not run that \
                 service; restart the node with the service's guest"
            )),
            Some(((node, _), _)) => Err(format!(
                "{node} may have the only copy of some rows, but is not up; start it, or run `host \
                 cluster down {node}`"
            )),
        }
    }

    fn serves(&self, node: &NodeName, service: &str) -> bool {
        match (self.report(node), self.view.map().members().get(node)) {
            (Some(report), _) => report.services.contains_key(service),
            (None, member) => member.is_some_and(|one| one.card.guests.contains_key(service)),
        }
    }

    fn has_rows_anywhere(&self, service: &str, partition: PartitionId) -> bool {
        let mut services = self
            .reporting()
            .filter_map(|(_, report)| report.services.get(service));
        services.any(|service| service.occupied.contains(&partition))
    }

    fn report(&self, node: &NodeName) -> Option<&Report> {
        self.reports.get(node)?.as_ref()
    }

    fn reporting(&self) -> impl Iterator<Item = (&NodeName, &Report)> {
        self.reports
            .iter()
            .filter_map(|(node, report)| Some((node, report.as_ref()?)))
    }
}
