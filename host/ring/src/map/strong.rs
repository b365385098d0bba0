//! Maintains the in-sync sets of strong services in the map, and computes which nodes should store
//! each range.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::ClusterMap;
use super::resize::{self, Resize};
use crate::index::{PartitionId, RingSize};
use crate::member::MemberStatus;
use crate::ring::NodeName;
use crate::service::{Entry, Mode};
use crate::split::Split;
use crate::strong::{Groups, MemberId, Proposal};

impl ClusterMap {
    /// The replication groups of each strong service, by service name.
    #[must_use]
    pub fn groups(&self) -> &BTreeMap<String, Arc<Groups>> {
        &self.groups
    }

    /// The name of the member with this member number.
    #[must_use]
    pub fn name_of(&self, id: MemberId) -> Option<&NodeName> {
        let found = self
            .members
            .iter()
            .find(|(_, member)| member.card.number == id);
        found.map(|(name, _)| name)
    }

    /// The member numbers of the partitions' owners, in ring order.
    #[must_use]
    pub fn owner_ids(&self) -> Vec<MemberId> {
        let number = |owner| Some(self.members.get(owner)?.card.number);
        self.ring.owners().iter().filter_map(number).collect()
    }

    /// Returns, for each range in ring order, the nodes that should store it for a strong service
    /// with `n` replicas. They are the first `n` distinct owners found by walking the ring from the
    /// range's partition. The walk uses the owners that the ring will have once all transfers have
    /// finished. Dead members are used only if there are too few others.
    #[must_use]
    pub fn placement(&self, n: u16) -> Vec<Vec<MemberId>> {
        let owners = self.future_owners();
        let number = |owner| Some(self.members.get(owner)?.card.number);
        let owners: Vec<MemberId> = owners.iter().filter_map(number).collect();
        let copies = self.copies(n);
        let halves = self
            .resize()
            .is_some_and(|one| one.is_filling() && one.to.get() < one.from.get());
        let wanted = |range: usize| {
            // While the ring is being halved, assign the same members to each pair of ranges that
            // will be merged.
            let first = if halves {
                range.next_multiple_of(2)
            } else {
                range
            };
            let mut wanted = Vec::with_capacity(copies);
            let walk = owners.iter().cycle().skip(first).take(owners.len());
            let alive = walk.clone().filter(|owner| !self.dead().contains(owner));
            for owner in alive.chain(walk) {
                if !wanted.contains(owner) {
                    wanted.push(*owner);
                }
                if wanted.len() == copies {
                    break;
                }
            }
            wanted
        };
        (0..owners.len()).map(wanted).collect()
    }

    /// Whether the ranges of strong services should stop serving so that a resize can proceed. This
    /// requires a majority of each range's nodes to be in sync, so that two ranges that merge have
    /// an in-sync member in common.
    #[must_use]
    pub fn is_sealing(&self) -> bool {
        let has_majorities = |(name, groups): (&String, &Arc<Groups>)| {
            let n = self
                .services
                .get(name)
                .map_or(1, |entry| entry.settings.replicas());
            groups
                .all()
                .iter()
                .zip(self.placement(n))
                .all(|(group, wanted)| {
                    let present = wanted.iter().filter(|id| group.members.contains(id));
                    present.count() > wanted.len() / 2
                })
        };
        resize::is_filled(self) && self.groups.iter().all(has_majorities)
    }

    /// The resize in progress, if the new ring is ready to replace the old one.
    #[must_use]
    pub fn flips(&self) -> Option<&Resize> {
        self.resize.as_ref().filter(|_| self.is_sealed())
    }

    /// Whether every range of the strong services has stopped serving for a resize.
    pub(super) fn is_sealed(&self) -> bool {
        let mut all = self.groups.values().flat_map(|groups| groups.all());
        all.all(|group| group.sealed.is_some()) && self.is_sealing()
    }

    /// Whether a node is in any in-sync set.
    pub(super) fn holds_strong_rows(&self, node: &NodeName) -> bool {
        let id = self.members.get(node).map(|member| member.card.number);
        let mut all = self.groups.values().flat_map(|groups| groups.all());
        id.is_some_and(|id| all.any(|group| group.members.contains(&id)))
    }

    /// The number of copies that a strong range can have: `n`, or the number of owning nodes if
    /// that is smaller.
    fn copies(&self, n: u16) -> usize {
        let owners: BTreeSet<_> = self.future_owners().into_iter().collect();
        owners.len().min(n.into())
    }

    pub(super) fn reconfigure(&mut self, proposals: &[Proposal]) {
        let (size, term) = (self.ring.size(), self.epoch() + 1);
        for Proposal { service, changes } in proposals {
            let name = self.services.name_stored_as(service);
            if let Some(groups) = name.and_then(|name| self.groups.get_mut(name)) {
                for (range, change) in changes.iter().filter(|(range, _)| size.contains(*range)) {
                    Arc::make_mut(groups).reconfigure(*range, change, term);
                }
            }
        }
    }

    /// Creates the in-sync sets of a service that was just converted from causal to strong. Each
    /// set starts with only the range's owner, which has collected the range's rows.
    pub(super) fn add_converted(&mut self, name: &str, n: u16) {
        let groups = Groups::held_by(
            self.owner_ids().into_iter(),
            self.epoch() + 1,
            self.copies(n),
        );
        self.groups.insert(name.to_owned(), Arc::new(groups));
    }

    /// Converts the in-sync sets from the old ring size `from` to the current ring size, right
    /// after a resize has switched rings.
    pub(super) fn resize_groups(&mut self, from: RingSize) {
        let (to, term) = (self.ring.size(), self.epoch() + 1);
        if let Some(split) = Split::of_ranges(from, to) {
            for groups in self.groups.values_mut() {
                *groups = Arc::new(groups.resized(&split, to, term));
            }
        }
    }

    /// Starts a new term in every strong range, after a recovery.
    pub(super) fn renew_groups(&mut self) {
        let term = self.epoch();
        self.groups
            .values_mut()
            .for_each(|groups| Arc::make_mut(groups).renew(term));
    }

    /// Updates the in-sync sets after the services or the members have changed. `term` is the epoch
    /// of that change.
    pub(super) fn fit_groups(&mut self, term: u64) {
        let is_strong = |entry: &Entry| entry.is_hosted() && entry.settings.mode == Mode::Strong;
        let services = &self.services;
        self.groups
            .retain(|name, _| services.get(name).is_some_and(is_strong));
        let strong = services
            .hosted()
            .into_iter()
            .filter(|(_, entry)| is_strong(entry));
        let strong: Vec<_> = strong.collect();
        if strong.is_empty() {
            return;
        }
        let members = self
            .members
            .values()
            .filter(|one| one.status != MemberStatus::Joining);
        let members = members.map(|member| member.card.number).collect();
        let (size, owners) = (self.ring.size(), self.copies(u16::MAX));
        for (name, entry) in strong {
            let copies = owners.min(entry.settings.replicas().into());
            let groups = self.groups.entry(name.to_owned());
            let groups = groups.or_insert_with(|| Arc::new(Groups::empty(size, copies)));
            if let Some(fitted) = groups.fitted(&members, copies, term) {
                *groups = Arc::new(fitted);
            }
            if let Some(cleaned) = groups.after_resize().filter(|_| self.resize.is_none()) {
                *groups = Arc::new(cleaned);
            }
        }
    }

    /// The in-sync set of a range of a strong service, primary first.
    pub fn in_sync(&self, service: &str, range: PartitionId) -> impl Iterator<Item = &NodeName> {
        let groups = self
            .groups
            .get(service)
            .filter(|_| self.ring.size().contains(range));
        let members = groups.and_then(|groups| groups.of(range)).into_iter();
        members
            .flat_map(|group| &group.members)
            .filter_map(|id| self.name_of(*id))
    }
}
