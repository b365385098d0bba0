//! Hands a service's rows and records to a client that reconstructs an earlier state.
//!
//! The client reads rows first, while they keep changing, and then undoes the records from the
//! newest back to its time. Every row that changed meanwhile has such a record.

use bincode::{Decode, Encode};
use vnode::backup::{BackupAnswer, BackupRequest};
use vnode::failure::Failure;
use vnode::service::Service;
use vnode_replica::history::{BucketSpan, OlderQuery};
use vnode_replica::{Read, cursor, is_transient};
use vnode_ring::service::Settings;
use vnode_ring::strong::encode;
use vnode_ring::{HashId, RingSize};
use vnode_runtime::Runtime;
use vnode_runtime::backup::call_range;
use vnode_store::{Batch, Change, Changes};

use crate::{History, HistoryError};

/// A request of the client. The order of the variants is part of the wire format.
#[derive(Debug, Encode, Decode)]
pub enum PastRequest {
    /// Returns an [`Outline`].
    Begin,
    /// Returns the [`Rows`] from a cursor up to a hash.
    Rows(Vec<u8>, u64),
    /// Returns an [`OlderPage`](vnode_replica::history::OlderPage) of this era.
    Records(u64, OlderQuery),
}

/// The extent of the history, and how the service places its keys.
#[derive(Debug, Encode, Decode)]
pub struct Outline {
    /// The era of the history.
    pub era: u64,
    /// The history has every change after this time.
    pub since_ms: u64,
    /// The time on the node's clock.
    pub now_ms: u64,
    /// The size of the ring.
    #[bincode(with_serde)]
    pub ring_size: RingSize,
    /// How the service hashes its keys.
    #[bincode(with_serde)]
    pub hash: HashId,
    /// The name with which it hashes them.
    pub hashed_name: String,
    /// The service's settings.
    #[bincode(with_serde)]
    pub settings: Settings,
}

/// A page of a service's current rows.
#[derive(Debug, Encode, Decode)]
pub struct Rows {
    /// The rows, encoded as in a batch.
    pub rows: Vec<u8>,
    /// The cursor of the next page.
    pub next: Option<Vec<u8>>,
}

/// Reads a page of the rows from a cursor up to a hash. The service needs no history.
/// Stored replies are left out, because no record could undo them.
pub async fn rows(
    runtime: &Runtime,
    service: &Service,
    (from, to_hash): (Vec<u8>, u64),
) -> Result<Rows, Failure> {
    let size = runtime.ring_size();
    let range = size.range_of(cursor::row(&from).hash);
    let last = size.hash_range(range).1.min(to_hash);
    let request = BackupRequest::Read(Read {
        from,
        to_hash: last,
        watch: None,
    });
    let answer = call_range(runtime, service, range, &request, service.consistency()).await?;
    let (BackupAnswer::Page(page, _), true) = (answer, runtime.ring_size() == size) else {
        return Err(Failure::Moving { partition: range });
    };
    let next_range = || (last < to_hash).then(|| cursor::encode(last + 1, b""));
    let mut recorded = Batch::new();
    for Change { row, object, .. } in Changes::new(&page.rows) {
        if let Some(object) = object.filter(|object| !is_transient(row.key, object)) {
            recorded.pass_on(row, object);
        }
    }
    Ok(Rows {
        rows: recorded.as_bytes().to_vec(),
        next: page.next.or_else(next_range),
    })
}

impl History<'_> {
    /// Serves one request, and returns the encoded answer.
    pub async fn serve(self, request: PastRequest) -> Result<Vec<u8>, HistoryError> {
        let (runtime, service) = (self.runtime, self.service);
        Ok(match request {
            PastRequest::Begin => {
                let summaries = self.summaries().await?.into_iter();
                encode(&Outline {
                    era: self.era,
                    since_ms: summaries.map(|(_, one)| one.since_ms).max().unwrap_or(0),
                    now_ms: service.timeline.time(runtime.clock.now_ms()),
                    ring_size: runtime.ring_size(),
                    hash: service.placement.hash,
                    hashed_name: service.placement.service.to_string(),
                    settings: service.settings(),
                })
            }
            PastRequest::Rows(from, to_hash) => {
                // At the start of a range, let the transactions that are decided reach its rows.
                let start = cursor::row(&from);
                if start.key.is_empty() {
                    self.settle(BucketSpan::of_hash(start.hash)).await?;
                }
                encode(&rows(runtime, service, (from, to_hash)).await?)
            }
            PastRequest::Records(era, _) if era != self.era => return Err(HistoryError::Gone),
            PastRequest::Records(_, mut query) => {
                // The query moves the service's time, so it must not name the future.
                query.after_ms =
                    (query.after_ms).min(service.timeline.time(runtime.clock.now_ms()));
                encode(&self.older(query).await?)
            }
        })
    }
}
