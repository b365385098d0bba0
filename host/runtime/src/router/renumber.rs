//! Translates requests that were in flight during a resize to the partitions of the new ring.
//!
//! A resize leaves every row on its node (`vnode_ring::Split`), so a request for an old partition
//! can be served by the vnodes on the same node that now have its rows. Commands are rerouted by
//! their keys. Rows are rerouted by their hashes, which may split one request over two vnodes.

use std::collections::BTreeMap;

use vnode::args::CommandArgs;
use vnode::replica::checksum_matches;
use vnode::request::{Held, Request, Work};
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_ring::{Holder, PartitionId, RingSize, Split, View};
use vnode_store::{Batch, Changes};

use crate::router::route::{self, Route};
use crate::router::routes::Routes;

/// The result of translating a request whose partition numbers belong to another ring.
pub(crate) enum Renumbered {
    /// The request now uses the current ring's partition numbers, and must be routed again.
    Whole(Box<Request>),
    /// The request was split into these parts, and is answered once all of them are answered. The
    /// parts have no reply address yet.
    Divided(Box<Request>, Vec<Box<Request>>),
    /// The request cannot be mapped to the current ring, so its sender must retry.
    Refused(Box<Request>),
}

/// Translates a request's range and partition numbers to the ring of `routes`.
pub(crate) fn renumber(routes: &Routes, mut request: Box<Request>) -> Renumbered {
    let size = routes.view().ring().size();
    let range = match request.work {
        Work::Command | Work::Look => {
            range_of(routes, &request).filter(|range| size.contains(*range))
        }
        Work::Once | Work::Claim | Work::Watch => Some(size.range_of(request.hash)),
        Work::Each | Work::Merge | Work::Fetch => return divide(routes, request),
        _ => None,
    };
    let Some(range) = range else {
        return Renumbered::Refused(request);
    };
    (request.range, request.partition) = (range, range);
    if request.work == Work::Look {
        request.work = Work::Command;
    }
    Renumbered::Whole(request)
}

/// The mapping from the previous ring's partitions to the current ring's. It exists while requests
/// may still use the old partition numbers.
fn split(view: &View) -> Option<Split> {
    let resize = view.map().resize()?;
    resize.split().filter(|_| resize.to == view.ring().size())
}

/// Returns the ring range that a command's keys hash to.
fn range_of(routes: &Routes, request: &Request) -> Option<PartitionId> {
    let target = GuestCommand {
        service: request.service.into(),
        command: request.command.into(),
    };
    match route::locate(routes.runtime(), routes.commands(), target, &request.words) {
        Ok(Route::One { partition, .. }) => Some(partition),
        _ => None,
    }
}

/// Splits a request for a partition of the previous ring among the new vnodes that received its
/// rows.
fn divide(routes: &Routes, request: Box<Request>) -> Renumbered {
    let Some(split) = split(routes.view()) else {
        return Renumbered::Refused(request);
    };
    let size = routes.view().ring().size();
    let mut parts = match request.work {
        Work::Each => range_of(routes, &request)
            .map_or(Vec::new(), |range| vec![(range, request.words.clone())]),
        Work::Merge => merge_parts(routes.view(), &request),
        _ => keys_by_range(&request.words, size),
    };
    let part = |of: Request, (range, words)| {
        let partition = split.target_of_range(of.partition, range);
        Box::new(Request {
            range,
            partition,
            words,
            ..of
        })
    };
    match parts.len() {
        1 => Renumbered::Whole(part(*request, parts.remove(0))),
        2.. if request.work == Work::Merge => {
            let parts = parts
                .into_iter()
                .map(|one| part(request.copy(), one))
                .collect();
            Renumbered::Divided(request, parts)
        }
        // Refuse to split any request other than a merge, because only the answers to a split merge
        // can be combined.
        _ => Renumbered::Refused(request),
    }
}

/// Maps a request that was created before a resize to the vnodes of the current ring that must
/// receive it. Each vnode is paired with the old partition that its rows came from.
pub(crate) fn resize_targets(routes: &Routes, request: &Request) -> Vec<(Holder, PartitionId)> {
    let range = match request.work {
        Work::Merge => merge_parts(routes.view(), request)
            .first()
            .map(|(range, _)| *range),
        Work::Each => range_of(routes, request),
        _ => None,
    };
    let (Some(range), Some(split)) = (range, split(routes.view())) else {
        return Vec::new();
    };
    let holders = routes.view().holders(range, request.consistency.n.into());
    let sources = holders.iter().filter_map(|holder| {
        let sources = split.sources(holder.partition);
        let mut own = sources.into_iter();
        let source =
            own.find(|source| split.target_of_range(*source, range) == holder.partition)?;
        Some((*holder, source))
    });
    sources.collect()
}

/// Splits a merge request by the ranges of the current ring. One without rows waits for the earlier
/// writes to its range, so it goes to every range that has inherited them.
fn merge_parts(view: &View, request: &Request) -> Vec<(PartitionId, CommandArgs)> {
    let (size, words) = (view.ring().size(), &request.words);
    let old_size = view.map().resize().map(|resize| resize.from);
    match old_size.filter(|old| words.get(0).is_empty() && old.contains(request.range)) {
        None => rows_by_range(words, size),
        Some(old) => {
            let ranges = overlapping(old.hash_range(request.range), size);
            ranges.map(|range| (range, words.clone())).collect()
        }
    }
}

/// The ranges that have any of the hashes from `first` to `last`.
fn overlapping((first, last): (u64, u64), size: RingSize) -> impl Iterator<Item = PartitionId> {
    size.partitions().filter(move |range| {
        let (from, to) = size.hash_range(*range);
        from <= last && first <= to
    })
}

/// Splits the rows of a merge request by their ranges on a ring of this size. Returns no parts if
/// the rows fail their checksum, because the parts carry no checksum that would reveal the damage
/// later.
fn rows_by_range(words: &CommandArgs, size: RingSize) -> Vec<(PartitionId, CommandArgs)> {
    if !checksum_matches(words) {
        return Vec::new();
    }
    let mut parts: BTreeMap<PartitionId, Batch> = BTreeMap::new();
    for change in Changes::new(words.get(0)) {
        if let Some(object) = change.object {
            let rows = parts.entry(size.range_of(change.row.hash)).or_default();
            rows.pass_on(change.row, object);
        }
    }
    let parts = parts.into_iter();
    parts
        .map(|(range, rows)| (range, CommandArgs::copy([rows.as_bytes()])))
        .collect()
}

/// Groups the keys of a fetch request by range.
fn keys_by_range(words: &CommandArgs, size: RingSize) -> Vec<(PartitionId, CommandArgs)> {
    let mut parts: BTreeMap<PartitionId, Vec<&[u8]>> = BTreeMap::new();
    let words: Vec<&[u8]> = words.iter().collect();
    for pair @ [_, held] in words.as_chunks().0 {
        if let Some(held) = Held::from_bytes(held) {
            let keys = parts.entry(size.range_of(held.hash)).or_default();
            keys.extend_from_slice(pair);
        }
    }
    let parts = parts.into_iter();
    parts
        .map(|(range, keys)| (range, CommandArgs::copy(keys)))
        .collect()
}

#[cfg(test)]
mod tests {
    use vnode::replica::page_checksum;
    use vnode_store::RowKey;

    use super::*;

    #[test]
    fn replication_batch_is_split_for_a_resized_ring_only_if_its_checksum_is_valid() {
        let mut batch = Batch::default();
        for hash in [0, u64::MAX] {
            batch.pass_on(RowKey { hash, key: b"k" }, b"object");
        }
        let parts = |checksum: u64| {
            let words = CommandArgs::copy([batch.as_bytes(), &checksum.to_le_bytes()]);
            rows_by_range(&words, RingSize::new(8).unwrap()).len()
        };
        let checksum = page_checksum(batch.as_bytes());
        assert_eq!((parts(checksum), parts(checksum ^ 1)), (2, 0));
    }

    #[test]
    fn a_range_overlaps_two_ranges_of_a_doubled_ring_and_one_of_a_halved_ring() {
        let [small, large] = [8, 16].map(|size| RingSize::new(size).unwrap());
        for (from, to, count) in [(small, large, 2), (large, small, 1)] {
            for range in from.partitions() {
                assert_eq!(overlapping(from.hash_range(range), to).count(), count);
            }
        }
    }
}
