//! Finds the primaries and followers of strong ranges in one view.
//!
//! The cluster map lists services by name and members by number. Every command and replication
//! message needs a node's position in the view instead, so the translation is done once per view.

use std::collections::BTreeMap;

use vnode_ring::strong::MemberId;
use vnode_ring::{PartitionId, View};

/// The positions, in a view's list of nodes, of the members that are up.
pub(crate) struct Primaries {
    members: BTreeMap<MemberId, u16>,
    /// The primary of each range, by service index. A causal service has no ranges here.
    services: Vec<Box<[Option<u16>]>>,
}

impl Primaries {
    /// Builds the table of primaries from `view`. `services` lists the service names in index
    /// order.
    pub(crate) fn new<'a>(view: &View, services: impl Iterator<Item = &'a str>) -> Primaries {
        let members = view.map().members().iter().zip(0..);
        let up = members.filter(|((name, _), _)| view.is_up(name));
        let members: BTreeMap<_, _> = up
            .map(|((_, member), at)| (member.card.number, at))
            .collect();
        let of_service = |name: &str| {
            let groups = view
                .map()
                .groups()
                .get(name)
                .into_iter()
                .flat_map(|groups| groups.all());
            groups
                .map(|group| members.get(&group.primary()?).copied())
                .collect()
        };
        Primaries {
            services: services.map(of_service).collect(),
            members,
        }
    }

    /// A member's index among the view's members; `None` if the member is down.
    pub(crate) fn position_of(&self, member: MemberId) -> Option<u16> {
        self.members.get(&member).copied()
    }

    /// The index of a range's primary in the view's node list; `None` if the primary is down.
    /// `name` returns the service's name, and is called only for a service that was installed after
    /// this table was built.
    #[inline]
    pub(crate) fn of<'a>(
        &self,
        view: &View,
        (service, range): (u16, PartitionId),
        name: impl FnOnce() -> Option<&'a str>,
    ) -> Option<u16> {
        match self.services.get(usize::from(service)) {
            Some(ranges) => *ranges.get(usize::from(range.number()))?,
            None => self.position_of(view.map().groups().get(name()?)?.of(range)?.primary()?),
        }
    }
}
