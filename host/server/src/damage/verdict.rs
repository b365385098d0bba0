//! Decides whether a node may give up its damaged rows. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use vnode_api::text::count;
use vnode_ring::service::{Mode, storage_name};
use vnode_ring::{ClusterMap, NodeName, PartitionId};
use vnode_store::damage::Damage;

/// The most ranges of one service that a message lists.
const LISTED_MAX: usize = 8;

/// Ranges, by the storage name of their service.
pub(crate) type Ranges = BTreeMap<String, BTreeSet<PartitionId>>;

/// The whole copies that another member has confirmed.
pub(crate) struct Confirmed<'a> {
    pub(crate) node: &'a NodeName,
    pub(crate) ranges: &'a Ranges,
    /// Whether its strong copies may be outdated. As in a failover, two such copies are needed.
    pub(crate) is_restored: bool,
}

/// What a damaged node does. The worst outcome of any range applies to the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outcome {
    /// Another member has confirmed a whole copy.
    #[default]
    Repair,
    /// Another member should have a copy, but none has confirmed it.
    Wait,
    /// No other member has a copy.
    OnlyCopy,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Verdict {
    pub(crate) outcome: Outcome,
    /// Whether another member can serve at least one of the damaged ranges.
    pub(crate) has_stand_in: bool,
    /// The damaged ranges of which no whole copy is known.
    lacking: Ranges,
}

impl Verdict {
    /// Judges the damage of node `me`, given the whole copies that other members have confirmed.
    pub(crate) fn new(
        damage: &Damage,
        (map, me): (&ClusterMap, &NodeName),
        whole: &[Confirmed<'_>],
    ) -> Verdict {
        let mut verdict = Verdict::default();
        if damage.partitions.is_none() && map.services().is_empty() {
            // Below feature level 2, the map does not say what the store has held.
            verdict.outcome = Outcome::OnlyCopy;
        }
        for (service, ranges) in damaged_ranges(damage, map) {
            let entry = map.services().stored_as(&service);
            let is_strong = entry.is_some_and(|entry| entry.settings.mode == Mode::Strong);
            for range in ranges {
                let holders = holders(map, &service, range).unwrap_or_else(|| vec![me]);
                let confirms = |one: &&Confirmed<'_>| {
                    let ranges = one.ranges.get(&service);
                    holders.contains(&one.node) && ranges.is_some_and(|all| all.contains(&range))
                };
                let copies = Vec::from_iter(whole.iter().filter(confirms));
                if copies.len() > 1 || copies.iter().any(|one| !(is_strong && one.is_restored)) {
                    verdict.has_stand_in = true;
                } else if !holders.is_empty() {
                    let is_alone = holders.iter().all(|holder| *holder == me);
                    let outcome = if is_alone {
                        Outcome::OnlyCopy
                    } else {
                        Outcome::Wait
                    };
                    verdict.outcome = verdict.outcome.max(outcome);
                    verdict
                        .lacking
                        .entry(service.clone())
                        .or_default()
                        .insert(range);
                }
            }
        }
        verdict
    }

    /// Says what is damaged and what is lost.
    pub(crate) fn describe(&self, damage: &Damage) -> String {
        let name = |(service, ranges): (&String, &BTreeSet<PartitionId>)| {
            let listed = Vec::from_iter(ranges.iter().take(LISTED_MAX).map(ToString::to_string));
            let more = if ranges.len() > LISTED_MAX {
                ", ..."
            } else {
                ""
            };
            let ranges = count(ranges.len(), "range");
            format!("{ranges} of {service} ({}{more})", listed.join(", "))
        };
        let lacking = Vec::from_iter(self.lacking.iter().map(name)).join(" and ");
        let share = if damage.partitions.is_some() {
            "some"
        } else {
            "all"
        };
        match lacking.is_empty() {
            true => damage.cause.clone(),
            false => format!(
                "{}; {share} rows in {lacking} cannot be read, and no other whole copy is known",
                damage.cause
            ),
        }
    }

    pub(crate) fn remedy(&self) -> &'static str {
        match self.outcome {
            Outcome::Repair => "restart the node, and it repairs itself from the other copies",
            Outcome::Wait => {
                "start or upgrade the members that have the other copies, and the node repairs \
                 itself; if those are lost too, stop it and give the rows up with `host scrub \
                 --accept-loss DIR`"
            }
            Outcome::OnlyCopy => {
                "stop the node and put an intact copy of the file back; or give those rows up with \
                 `host scrub --accept-loss DIR`, start the node, and run `host backup restore` if \
                 you have a backup"
            }
        }
    }
}

/// The ranges of which the damaged partitions may have held rows.
fn damaged_ranges(damage: &Damage, map: &ClusterMap) -> Ranges {
    let (size, services) = (map.ring().size(), map.services());
    let Some(partitions) = &damage.partitions else {
        let hosted = services.hosted().into_iter();
        let stored = hosted.map(|(name, entry)| storage_name(name, entry.generation));
        return stored
            .map(|service| (service, size.partitions().collect()))
            .collect();
    };
    let mut all = Ranges::new();
    for (service, id) in partitions {
        let n = match services.stored_as(service) {
            None if services.purged_on(service).is_some() => continue,
            Some(entry) if entry.settings.mode != Mode::Strong => entry.settings.replicas(),
            _ => 1,
        };
        let (partition, ranges) = (
            PartitionId::from_id(*id),
            all.entry(service.clone()).or_default(),
        );
        match size.contains(partition) {
            true => ranges.extend((0..n).map(|steps| size.before(partition, steps))),
            // The partition belongs to the other ring of a resize.
            false => ranges.extend(size.partitions()),
        }
    }
    all
}

/// The members that should have every row of a range; `None` if the cluster lacks the service.
fn holders<'m>(map: &'m ClusterMap, stored: &str, range: PartitionId) -> Option<Vec<&'m NodeName>> {
    let (name, ring) = (map.services().name_stored_as(stored)?, map.ring());
    Some(match map.groups().get(name) {
        Some(groups) => {
            let members = groups.of(range)?.members.iter();
            members.filter_map(|id| map.name_of(*id)).collect()
        }
        None => (0..map.services().get(name)?.settings.replicas())
            .map(|steps| ring.owner(ring.size().after(range, steps)))
            .collect(),
    })
}
