//! Stores a stream that RESTORE has decoded.

use guest_sdk::prelude::*;

use super::group::{Delivery, Position};
use super::id::Id;
use super::log::{Counters, Stream};
use crate::rdb;
use crate::storage::Collection;
use crate::storage::codec::corrupt;

/// Fills an empty collection, and saves it.
pub(in crate::commands) fn restore(empty: Collection, dumped: rdb::stream::Stream) -> Result<()> {
    let id = |(ms, sequence)| Id::new(ms, sequence);
    let mut stream = Stream::of(empty)?;
    for (entry, words) in dumped.entries {
        stream.append(id(entry), &Vec::from_iter(words.iter().map(Vec::as_slice)))?;
    }
    stream.set_counters(Counters {
        last: id(dumped.last),
        last_deleted: id(dumped.last_deleted),
        added: dumped.added,
    })?;
    for (name, dumped) in dumped.groups {
        let (last, read) = (id(dumped.last), dumped.read);
        stream.create_group(&name, Position { last, read })?;
        let mut group = stream.group(&name)?.ok_or_else(corrupt)?;
        for (name, consumer) in dumped.consumers {
            group.set_seen(&name, consumer.seen_ms)?;
            for (entry, (at_ms, count)) in consumer.pending {
                group.deliver(&Delivery {
                    id: id(entry),
                    consumer: name.clone(),
                    at_ms,
                    count,
                })?;
            }
        }
    }
    stream.save()
}
