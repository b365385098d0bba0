//! Checks whether a node can safely adopt the cluster map of a forced recovery. That map may lack
//! changes that the node has already applied.

use super::ClusterMap;
use crate::service::{Entry, Mode, is_staged, serving_name, storage_name};

/// See [`ClusterMap::undone_by`].
pub(super) fn undone_operation(map: &ClusterMap, recovered: &ClusterMap) -> Option<String> {
    let (size, theirs) = (map.ring.size(), recovered.resize());
    let finds_rows = recovered.ring.size() == size || theirs.is_some_and(|one| one.from == size);
    let filling = map.resize().filter(|ours| ours.is_filling());
    let knows_copies = filling.is_none_or(|ours| theirs.is_some_and(|one| one.id == ours.id));
    if !finds_rows || !knows_copies {
        return Some("a resize of the ring".into());
    }
    // Look for a backup restore that is in progress here but unknown to the recovered map, or
    // that has finished here but not in the recovered map. Adopting the recovered map would
    // delete the restored rows, or reuse their storage name for other rows.
    let is_unknown_restore = |(name, entry): &(&str, &Entry)| {
        let stored = storage_name(name, entry.generation);
        let is_known = recovered.services.stored_as(&stored).is_some()
            || recovered.services.purged_on(&stored).is_some();
        match is_staged(name) {
            true => !is_known,
            false => recovered.services.get(&stored).is_some() && stored != *name,
        }
    };
    if let Some((name, _)) = map.services.hosted().into_iter().find(is_unknown_restore) {
        return Some(format!("a restore of {}", serving_name(name)));
    }
    let hosted = map.services.hosted().into_iter();
    let mut deployed = hosted.map(|(name, entry)| (name, entry.generation));
    if let Some((service, _)) = deployed.find(|(service, generation)| {
        let theirs = recovered.services.get(service);
        theirs.is_some_and(|theirs| theirs.generation < *generation)
    }) {
        return Some(format!("a purge of {service}"));
    }
    if let Some(service) = map.groups.keys().find(|service| {
        let theirs = recovered.services.get(service);
        theirs.is_some_and(|theirs| theirs.settings.mode != Mode::Strong)
    }) {
        return Some(format!("a conversion of {service}"));
    }
    let (service, _) = map.versions.iter().find(|(service, ours)| {
        match recovered.versions.get(*service) {
            Some(theirs) => theirs.ceiling() < ours.ceiling(),
            // If the recovered map lacks the service entirely, the nodes will add it again from
            // their own configuration, which undoes any rollout.
            None => ours.rollout().is_some() && recovered.services.get(service).is_none(),
        }
    })?;
    Some(format!("a rollout of {service}"))
}
