//! Translates requests that were in flight during a resize to the partitions of the new ring.
//!
//! A resize leaves every row on its node (`vnode_ring::Split`), so a request for an old partition
//! can be served by the vnodes on the same node that now have its rows. Commands are rerouted by
//! their keys. Rows are rerouted by their hashes, which may split one request over two vnodes.

use std::collections::BTreeMap;

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::replica::checksum_matches;
use vnode::request::{Held, Request, Work};
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_ring::{Holder, PartitionId, RingSize, Split};
use vnode_store::{Batch, Changes};

use crate::replication::quorum::wait_for_parts;
use crate::router::route::{self, Route};
use crate::scheduler::executor::Executor;

impl Executor {
    /// Whether the request's partition numbers belong to this executor's current ring. If the range
    /// number does not, adopts the newest view and checks again.
    pub(crate) fn is_numbered(&mut self, request: &Request) -> bool {
        if !self.view.ring().size().contains(request.range) {
            self.adopt_newest();
        }
        let size = self.view.ring().size();
        size.contains(request.range) && size.contains(request.partition)
    }

    /// Reroutes or refuses a request whose partition numbers belong to another ring.
    pub(crate) fn renumber(&mut self, request: Box<Request>) {
        let size = self.view.ring().size();
        match request.work {
            Work::Command | Work::Look => self.route_again(request, size),
            Work::Once | Work::Claim | Work::Watch => {
                let range = size.range_of(request.hash);
                self.submit(Box::new(Request {
                    range,
                    partition: range,
                    ..*request
                }));
            }
            Work::Each | Work::Merge | Work::Fetch => match self.split() {
                Some(split) => self.divide(request, &split, size),
                None => self.refuse_moving(request),
            },
            _ => self.refuse_moving(request),
        }
    }

    fn refuse_moving(&mut self, request: Box<Request>) {
        let partition = request.partition;
        let failure = Failure::Moving { partition };
        self.replies.fail(request.reply_to, &failure);
    }

    /// The mapping from the previous ring's partitions to the current ring's. It exists while
    /// requests may still use the old partition numbers.
    fn split(&self) -> Option<Split> {
        let resize = self.view.map().resize()?;
        let split = resize.split();
        split.filter(|_| resize.to == self.view.ring().size())
    }

    /// Reroutes a command by its keys.
    fn route_again(&mut self, mut request: Box<Request>, size: RingSize) {
        match self.range_of(&request) {
            Some(range) if size.contains(range) => {
                (request.range, request.partition) = (range, range);
                request.work = Work::Command;
                self.submit(request);
            }
            _ => self.refuse_moving(request),
        }
    }

    fn range_of(&self, request: &Request) -> Option<PartitionId> {
        let target = GuestCommand {
            service: request.service.into(),
            command: request.command.into(),
        };
        let command_table = self.command_table();
        match route::locate(&self.runtime, &command_table, target, &request.words) {
            Ok(Route::One { partition, .. }) => Some(partition),
            _ => None,
        }
    }

    /// Splits a request for a partition of the previous ring among the new vnodes that received its
    /// rows.
    fn divide(&mut self, request: Box<Request>, split: &Split, size: RingSize) {
        let mut parts = match request.work {
            Work::Each => self
                .range_of(&request)
                .map_or(Vec::new(), |range| vec![(range, request.words.clone())]),
            Work::Merge => rows_by_range(&request.words, size),
            _ => keys_by_range(&request.words, size),
        };
        let source = request.partition;
        let successor = |range| split.target_of_range(source, range);
        let (Some((range, words)), rest) = (parts.pop(), parts) else {
            return self.refuse_moving(request);
        };
        if rest.is_empty() {
            return self.submit(Box::new(Request {
                range,
                partition: successor(range),
                words,
                ..*request
            }));
        }
        if request.work != Work::Merge {
            // The answers of several vnodes would have to be combined, so make the caller retry.
            return self.refuse_moving(request);
        }
        let copy = request.copy();
        let deadline = request.arrived + request.consistency.within();
        let parts: Vec<_> = rest.into_iter().chain([(range, words)]).collect();
        let addresses = wait_for_parts(self, request.reply_to, parts.len(), deadline);
        for ((range, words), reply_to) in parts.into_iter().zip(addresses) {
            self.submit(Box::new(Request {
                range,
                partition: successor(range),
                words,
                reply_to,
                ..copy.copy()
            }));
        }
    }

    /// The vnodes that must receive a request that was created on the previous ring. Each is a
    /// replica on the current ring, paired with the old partition that its rows came from.
    pub(crate) fn resize_targets(&self, request: &Request) -> Vec<(Holder, PartitionId)> {
        let size = self.view.ring().size();
        let range = rows_by_range(&request.words, size);
        let range = match request.work {
            Work::Merge => range.first().map(|(range, _)| *range),
            Work::Each => self.range_of(request),
            _ => None,
        };
        let (Some(range), Some(split)) = (range, self.split()) else {
            return Vec::new();
        };
        let holders = self.view.holders(range, request.consistency.n.into());
        let sources = holders.iter().filter_map(|holder| {
            let sources = split.sources(holder.partition);
            let mut own = sources.into_iter();
            let source =
                own.find(|source| split.target_of_range(*source, range) == holder.partition)?;
            Some((*holder, source))
        });
        sources.collect()
    }
}

/// Splits the rows of a merge by their ranges on a ring of this size. The parts carry no checksum,
/// so damaged rows yield no parts.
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
    for pair in words.chunks_exact(2) {
        if let [_, held] = pair
            && let Some(held) = Held::from_bytes(held)
        {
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
    fn replicated_rows_are_split_by_range_after_a_resize_only_if_their_checksum_matches() {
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
}
