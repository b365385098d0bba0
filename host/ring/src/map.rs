//! The cluster map: the state that all nodes agree on, and the events that change it.
//!
//! A map holds the members, partition owners, transfers in progress and staged changes at one
//! epoch. It is a state machine without I/O: Raft orders the events, and every node applies them to
//! get the same map. See `change.rs` for staged changes and `plan.rs` for the effect of a commit.

#[doc(hidden)]
pub mod app_settings;
#[doc(hidden)]
pub mod apps;
pub mod change;
mod dead;
mod effects;
mod encoding;
#[doc(hidden)]
pub mod erasures;
mod error;
#[doc(hidden)]
pub mod extension;
#[doc(hidden)]
pub mod former_grants;
#[doc(hidden)]
pub mod history;
mod id;
#[doc(hidden)]
mod late_rollbacks;
pub mod leases;
pub mod limits;
pub mod plan;
#[doc(hidden)]
pub mod quotas;
mod recovery;
pub mod resize;
#[doc(hidden)]
pub mod secrets_key;
mod services;
#[doc(hidden)]
pub mod sessions;
mod strong;
#[doc(hidden)]
pub mod web;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use self::change::{Change, Staged};
use self::encoding::Parts;
pub use self::error::MapError;
use self::extension::{Extended, Extension};
pub use self::id::{ClusterId, NotClusterId};
use self::limits::TransferLimits;
use self::plan::{Plan, PlanId};
use self::resize::{Resize, ResizeEvent};
use crate::access::{UserEvent, Users};
use crate::claim::Claimer;
use crate::hash::HashId;
use crate::index::{PartitionId, RingSize};
use crate::member::{Card, Member, MemberStatus, WEIGHT};
use crate::ring::{NodeName, Ring};
use crate::rollout::{Release, RolloutEvent, Versions};
use crate::service::{ServiceEvent, Services};
use crate::strong::{Groups, Proposal};

/// The maximum number of members in a cluster, including joining ones. Every node keeps all members
/// in memory and in its Raft log.
pub const MEMBERS_MAX: usize = 1024;

/// An ownership handoff of one partition. The current owner serves it until the map records the
/// handoff.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The next owner.
    pub to: NodeName,
    /// The attempt number. Abandoning an attempt assigns a new number, which invalidates everything
    /// from the old attempt.
    pub attempt: u64,
}

/// The replicated cluster state: members, partition owners, services and users.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Parts", into = "Parts")]
pub struct ClusterMap {
    cluster: ClusterId,
    /// The replica count that the ring claim assumes when it spreads replicas over distinct nodes.
    n: u16,
    /// The ring. Its epoch also serves as the epoch of the cluster map.
    ring: Ring,
    members: BTreeMap<NodeName, Member>,
    transfers: BTreeMap<PartitionId, Transfer>,
    staged: Vec<Staged>,
    /// The attempt number that the next transfer gets.
    next_attempt: u64,
    limits: TransferLimits,
    /// Guest versions by service name, for services that are deployed or have had a rollout.
    versions: BTreeMap<String, Versions>,
    /// The resize in progress. It is set when a resize is committed, and cleared once every node
    /// has deleted the rows of the ring size that is no longer used.
    resize: Option<Resize>,
    services: Services,
    /// The in-sync sets of each strong service, by service name. They are in an `Arc` because every
    /// event clones the map.
    groups: BTreeMap<String, Arc<Groups>>,
    users: Users,
    extended: Extended,
}

/// A change to the cluster map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MapEvent {
    /// Creates the cluster. It must be the first event, and is valid only then.
    Founded(Box<ClusterMap>),
    /// A node requests to join. The request may be repeated.
    JoinStaged {
        /// The node's name.
        node: NodeName,
        /// The node's Raft id, addresses and guests.
        card: Card,
        /// The ring size that the node used before joining.
        size: RingSize,
        /// The hash function with which the node placed its keys.
        hash: HashId,
        /// The node's failure domain, such as a rack.
        location: Option<String>,
    },
    /// An operator stages a change, replacing any staged change of the same kind for that node.
    ChangeStaged(Staged),
    /// An operator discards all staged changes, including pending joins.
    StagedCleared,
    /// An operator commits a plan after reviewing it; see [`Plan::commit`].
    PlanCommitted {
        /// The plan's id.
        plan: PlanId,
        /// The final owner of each partition, in ring order.
        owners: Vec<NodeName>,
    },
    /// An operator has marked a node as down, because the node is not expected to return soon.
    MarkedDown(NodeName),
    /// A member has started or is reachable again.
    Returned {
        /// The node's name.
        node: NodeName,
        /// The node's current Raft id, addresses and guests.
        card: Card,
    },
    /// Records completed handoffs, as a map from partition to attempt number. The whole event is
    /// rejected if any attempt number is outdated.
    HandedOver(BTreeMap<PartitionId, u64>),
    /// The current owner abandons these handoff attempts, and each transfer gets a new attempt
    /// number. Entries with an outdated attempt number are ignored.
    TransfersRenewed(BTreeMap<PartitionId, u64>),
    /// A node with the status `Exiting` has finished leaving the cluster.
    Left(NodeName),
    /// An operator replaces the transfer limits, which can also pause transfers.
    TransfersLimited(TransferLimits),
    /// A change to a service's rollout.
    Rollout {
        /// The service.
        service: String,
        /// The change to the service's rollout.
        event: RolloutEvent,
    },
    /// A change to the resize in progress.
    Resize(ResizeEvent),
    /// A forced recovery: one node continues without a majority of the Raft voters. The epoch and
    /// the handoff attempt numbers jump to this value, which exceeds any that the lost majority may
    /// have committed (like etcd's `--bump-revision`).
    Recovered(u64),
    /// A node that has lost its data directory rejoins, replacing the member of the same name. The
    /// first release cannot decode this event, so propose it only after every member is upgraded.
    Replaced {
        /// The member's name.
        node: NodeName,
        /// The member number of the node being replaced.
        old_number: u64,
        /// The new node's member number, addresses and guests. The number differs from
        /// `old_number`.
        card: Card,
    },
    /// A change to the services. Release 0.1.0 cannot decode this event.
    Service(Box<ServiceEvent>),
    /// A node starts a new term for some ranges of strong services, for example to change the
    /// primary or the in-sync set. Outdated changes are ignored.
    Reconfigured(Vec<Proposal>),
    /// A change to the named user.
    User(String, Box<UserEvent>),
}

impl ClusterMap {
    /// The map of a new cluster: one node owns everything, at epoch 1.
    #[must_use]
    pub fn new(
        cluster: ClusterId,
        n: u16,
        size: RingSize,
        hash: HashId,
        node: NodeName,
        card: Card,
        location: Option<String>,
    ) -> ClusterMap {
        let member = Member {
            status: MemberStatus::Valid,
            card,
            location,
            weight: WEIGHT,
        };
        ClusterMap {
            cluster,
            n,
            ring: Ring::single(node.clone(), size, hash),
            members: BTreeMap::from([(node, member)]),
            transfers: BTreeMap::new(),
            staged: Vec::new(),
            next_attempt: 1,
            limits: TransferLimits::default(),
            versions: BTreeMap::new(),
            resize: None,
            services: Services::default(),
            groups: BTreeMap::new(),
            users: Users::default(),
            extended: Extended::default(),
        }
    }

    /// Creates the map from the cluster's first event.
    ///
    /// # Errors
    /// Fails for every event except [`MapEvent::Founded`].
    pub fn found(event: &MapEvent) -> Result<ClusterMap, MapError> {
        match event {
            MapEvent::Founded(map) => Ok(ClusterMap::clone(map)),
            _ => Err(MapError::NotTheBeginning),
        }
    }

    /// The cluster's id.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The version of the map; grows with every event that changes it.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.ring.epoch()
    }

    /// The replica count that the ring claim assumes when it spreads replicas over distinct nodes.
    #[must_use]
    pub fn n(&self) -> u16 {
        self.n
    }

    /// The current partition owners.
    #[must_use]
    pub fn ring(&self) -> &Ring {
        &self.ring
    }

    /// The members by name.
    #[must_use]
    pub fn members(&self) -> &BTreeMap<NodeName, Member> {
        &self.members
    }

    /// Looks up a member by name.
    ///
    /// # Errors
    /// Fails if the node is not a member.
    pub fn member(&self, node: &NodeName) -> Result<&Member, MapError> {
        self.members
            .get(node)
            .ok_or_else(|| MapError::NotMember { node: node.clone() })
    }

    /// The ownership handoffs in progress.
    #[must_use]
    pub fn transfers(&self) -> &BTreeMap<PartitionId, Transfer> {
        &self.transfers
    }

    /// The transfer limits that operators have set.
    #[must_use]
    pub fn transfer_limits(&self) -> TransferLimits {
        self.limits
    }

    /// The guest versions of each service that is deployed or has had a rollout, by service name.
    #[must_use]
    pub fn versions(&self) -> &BTreeMap<String, Versions> {
        &self.versions
    }

    /// The cluster's users.
    #[must_use]
    pub fn users(&self) -> &Users {
        &self.users
    }

    /// The resize in progress. A resize lasts until every node has deleted the rows of the ring
    /// size that is no longer used.
    #[must_use]
    pub fn resize(&self) -> Option<&Resize> {
        self.resize.as_ref()
    }

    /// The guest version assigned to a partition of a service. `None` before the first rollout,
    /// when each node runs the guest that it was started with.
    #[must_use]
    pub fn assigned(&self, service: &str, partition: PartitionId) -> Option<&Release> {
        Some(self.versions.get(service)?.assigned(partition))
    }

    /// All staged changes, including joins, in the order in which a plan shows them.
    #[must_use]
    pub fn staged(&self) -> Vec<Staged> {
        let joining = self
            .members
            .iter()
            .filter(|(_, member)| member.status == MemberStatus::Joining);
        let joins = joining.map(|(node, _)| Staged {
            node: node.clone(),
            change: Change::Join,
        });
        joins.chain(self.staged.iter().cloned()).collect()
    }

    /// The owner of each partition once all transfers are done, in ring order.
    #[must_use]
    pub fn future_owners(&self) -> Vec<NodeName> {
        let owner = |partition| match self.transfers.get(&partition) {
            Some(transfer) => transfer.to.clone(),
            None => self.ring.owner(partition).clone(),
        };
        self.ring.size().partitions().map(owner).collect()
    }

    /// The members that may own partitions.
    #[must_use]
    pub fn claimers(&self) -> Vec<Claimer> {
        let claims = self.members.iter().filter(|(_, m)| m.status.claims());
        let claimer = |(node, member): (&NodeName, &Member)| Claimer {
            node: node.clone(),
            location: member.location.clone(),
            weight: member.weight,
        };
        claims.map(claimer).collect()
    }

    /// Computes the effect of committing the staged changes now.
    ///
    /// # Errors
    /// Fails if nothing is staged, or no node would be left to own partitions.
    pub fn plan(&self) -> Result<Plan, MapError> {
        plan::plan(self)
    }

    /// Applies an event and returns the resulting epoch, which is unchanged if the event has no
    /// effect.
    ///
    /// # Errors
    /// Returns why the event was rejected; the map is then unchanged.
    pub fn apply(&mut self, event: &MapEvent) -> Result<u64, MapError> {
        let mut next = self.clone();
        next.apply_event(event)?;
        next.mark_drained_as_exiting();
        resize::finish(&mut next);
        next.fit_groups(next.epoch().max(self.epoch() + 1));
        if next != *self {
            let epoch = next.epoch().max(self.epoch() + 1);
            next.ring = next.ring.at_epoch(epoch);
            *self = next;
        }
        Ok(self.epoch())
    }

    fn apply_event(&mut self, event: &MapEvent) -> Result<(), MapError> {
        match event {
            MapEvent::Founded(_) => Err(MapError::NotTheBeginning),
            MapEvent::JoinStaged {
                node,
                card,
                size,
                hash,
                location,
            } => {
                resize::check_none(self)?;
                self.check_join(node, card, *size, *hash)?;
                self.add_joining(node, card, location.as_ref());
                Ok(())
            }
            MapEvent::ChangeStaged(staged) => change::stage(self, staged),
            MapEvent::StagedCleared => {
                self.staged.clear();
                self.members
                    .retain(|_, member| member.status != MemberStatus::Joining);
                Ok(())
            }
            MapEvent::PlanCommitted { plan, owners } => {
                let found = plan::leading_to(self, owners)?;
                if found.id != *plan || found.after.check().is_err() {
                    return Err(MapError::StalePlan {
                        found: *plan,
                        current: self.plan()?.id,
                    });
                }
                *self = found.after;
                Ok(())
            }
            MapEvent::MarkedDown(node) => {
                self.check_other_owner_exists(node)?;
                match self.member(node)?.status {
                    status @ (MemberStatus::Leaving | MemberStatus::Exiting) => {
                        let wanted = "marked down; if the node is permanently lost, remove it with `host \
                             cluster force-remove`";
                        Err(self.illegal(node, status, wanted))
                    }
                    _ => self.set_status(node, MemberStatus::Down),
                }
            }
            MapEvent::Returned { node, card } => self.mark_returned(node, card),
            MapEvent::Replaced {
                node,
                old_number,
                card,
            } => self.replace(node, *old_number, card),
            MapEvent::HandedOver(attempts) => {
                for (partition, attempt) in attempts {
                    let transfer = self.transfer(*partition, *attempt)?.clone();
                    self.transfers.remove(partition);
                    self.ring = self.ring.with_owner(*partition, transfer.to);
                }
                Ok(())
            }
            MapEvent::TransfersRenewed(attempts) => {
                for (partition, attempt) in attempts {
                    let next = self.next_attempt;
                    if let Some(transfer) = self.transfers.get_mut(partition)
                        && transfer.attempt == *attempt
                    {
                        transfer.attempt = next;
                        self.next_attempt += 1;
                    }
                }
                Ok(())
            }
            MapEvent::Left(node) => {
                let status = self.member(node)?.status;
                if status != MemberStatus::Exiting {
                    return Err(self.illegal(node, status, "gone"));
                }
                self.forget(node);
                Ok(())
            }
            MapEvent::TransfersLimited(limits) => {
                self.limits = *limits;
                Ok(())
            }
            MapEvent::Rollout { service, event } => self.apply_rollout_event(service, event),
            MapEvent::Service(event) => match Extension::carried_by(event) {
                Some(extension) => self.apply_extension(extension),
                None => self.apply_service_event(event),
            },
            MapEvent::Reconfigured(proposals) => {
                self.reconfigure(proposals);
                Ok(())
            }
            MapEvent::User(name, event) => {
                self.users = self.users.after(name, event)?;
                Ok(())
            }
            MapEvent::Resize(event) => resize::apply_event(self, event),
            MapEvent::Recovered(epoch) => {
                self.ring = self.ring.at_epoch(*epoch);
                self.next_attempt = self.next_attempt.max(*epoch);
                self.renew_groups();
                Ok(())
            }
        }
    }

    fn check_join(
        &self,
        node: &NodeName,
        card: &Card,
        size: RingSize,
        hash: HashId,
    ) -> Result<(), MapError> {
        if let Some(member) = self.members.get(node)
            && member.status != MemberStatus::Joining
            && member.card.number != card.number
        {
            return Err(MapError::NameTaken { node: node.clone() });
        }
        if self.members.len() >= MEMBERS_MAX && !self.members.contains_key(node) {
            return Err(MapError::TooManyMembers);
        }
        self.check_ring(node, size, hash)
    }

    /// Checks that a node's ring size and hash function match the cluster's, so that the node can
    /// keep its existing rows when it joins.
    ///
    /// # Errors
    /// Fails if the ring size or the hash function differs.
    pub fn check_ring(
        &self,
        node: &NodeName,
        size: RingSize,
        hash: HashId,
    ) -> Result<(), MapError> {
        // The ring generation may differ, because the joining node renumbers its partitions to
        // match the cluster's ring.
        if (size.get(), hash) != (self.ring.size().get(), self.ring.hash()) {
            return Err(MapError::OtherRing {
                node: node.clone(),
                wanted: self.ring.size(),
                wanted_hash: self.ring.hash(),
                found: size,
                hash,
            });
        }
        Ok(())
    }

    /// Adds a joining member. A repeated join request only updates the member's `Card`.
    fn add_joining(&mut self, node: &NodeName, card: &Card, location: Option<&String>) {
        let member = self.members.entry(node.clone()).or_insert_with(|| Member {
            status: MemberStatus::Joining,
            card: card.clone(),
            location: location.cloned(),
            weight: WEIGHT,
        });
        member.card = card.clone();
    }

    fn mark_returned(&mut self, node: &NodeName, card: &Card) -> Result<(), MapError> {
        let member = self
            .members
            .get_mut(node)
            .ok_or_else(|| MapError::NotMember { node: node.clone() })?;
        if member.card.number != card.number {
            return Err(MapError::NameTaken { node: node.clone() });
        }
        member.card = card.clone();
        if member.status == MemberStatus::Down {
            member.status = MemberStatus::Valid;
        }
        Ok(())
    }

    fn replace(&mut self, node: &NodeName, old_number: u64, card: &Card) -> Result<(), MapError> {
        if let Some(member) = self.members.get_mut(node)
            && member.card.number == old_number
        {
            member.card.number = card.number;
        }
        self.mark_returned(node, card)?;
        // Restart every transfer to or from the replaced node. The rows that it had received are
        // lost, and transfer offers that the old node sent must be rejected.
        for (partition, transfer) in &mut self.transfers {
            if transfer.to == *node || self.ring.is_owner(node, *partition) {
                transfer.attempt = self.next_attempt;
                self.next_attempt += 1;
            }
        }
        Ok(())
    }

    /// Fails unless a member other than `node` may own partitions.
    fn check_other_owner_exists(&self, node: &NodeName) -> Result<(), MapError> {
        self.member(node)?;
        let other = self.members.iter().any(|(name, member)| {
            name != node && member.status == MemberStatus::Valid && member.weight > 0
        });
        if other {
            Ok(())
        } else {
            Err(MapError::OnlyMember { node: node.clone() })
        }
    }

    fn set_status(&mut self, node: &NodeName, next: MemberStatus) -> Result<(), MapError> {
        let status = self.member(node)?.status;
        if !status.may_become(next) {
            return Err(self.illegal(node, status, &next.to_string()));
        }
        if let Some(member) = self.members.get_mut(node) {
            member.status = next;
        }
        Ok(())
    }

    fn illegal(&self, node: &NodeName, status: MemberStatus, wanted: &str) -> MapError {
        MapError::Status {
            node: node.clone(),
            status,
            wanted: wanted.to_owned(),
        }
    }

    fn transfer(&self, partition: PartitionId, attempt: u64) -> Result<&Transfer, MapError> {
        self.transfers
            .get(&partition)
            .filter(|transfer| transfer.attempt == attempt)
            .ok_or(MapError::NoTransfer { partition, attempt })
    }

    fn new_attempt(&mut self) -> u64 {
        let attempt = self.next_attempt;
        self.next_attempt += 1;
        attempt
    }

    /// Removes a member and its staged changes.
    fn forget(&mut self, node: &NodeName) {
        self.members.remove(node);
        self.staged
            .retain(|staged| staged.node != *node && staged.change.by() != Some(node));
    }

    /// Changes a member's status from `Leaving` to `Exiting` once it owns no partitions, is the
    /// target of no transfer, and holds no rows of strong services.
    fn mark_drained_as_exiting(&mut self) {
        let owns = |node: &NodeName| {
            self.ring.owners().contains(node)
                || self.transfers.values().any(|t| t.to == *node)
                || self.holds_strong_rows(node)
        };
        let done: Vec<NodeName> = self
            .members
            .iter()
            .filter(|(node, member)| member.status == MemberStatus::Leaving && !owns(node))
            .map(|(node, _)| node.clone())
            .collect();
        for node in done {
            if let Some(member) = self.members.get_mut(&node) {
                member.status = MemberStatus::Exiting;
            }
        }
    }

    /// Checks the map's invariants: every owner and transfer target is a member that may own
    /// partitions.
    fn check(&self) -> Result<(), String> {
        let partitions = self.ring.size().partitions();
        let owners = partitions.zip(self.ring.owners());
        for (partition, owner) in owners {
            let status = self.members.get(owner).map(|member| member.status);
            if matches!(
                status,
                None | Some(MemberStatus::Joining | MemberStatus::Exiting)
            ) {
                return Err(format!(
                    "partition {partition} is owned by {owner}, whose status {status:?} does not \
                     allow it to own partitions"
                ));
            }
        }
        for (partition, transfer) in &self.transfers {
            if !self.ring.size().contains(*partition)
                || self.ring.owner(*partition) == &transfer.to
                || !self.members.contains_key(&transfer.to)
                || transfer.attempt >= self.next_attempt
            {
                return Err(format!(
                    "partition {partition} has the invalid transfer {transfer:?}"
                ));
            }
        }
        Ok(())
    }
}
