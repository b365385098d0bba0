//! Reads and maintains the history of a service across its ranges. Any node can do so, and none
//! keeps state for it.
//! This crate is internal to the host. Its API may change in any release, except for the items that
//! releases up to 0.1.3 have documented.
//!
//! - [`feed`] follows all changes from a cursor.
//! - [`entity`] reads and restores one entity, and [`erasure`] erases it.
//! - [`past`] hands rows and records to the CLI, which restores or replays a whole service.
//! - [`retention`] deletes old records.
//! - [`snapshot`] reads the current rows, and [`intents`] waits for transactions in flight.

pub mod entity;
pub mod erasure;
pub mod feed;
pub mod intents;
pub mod past;
pub mod retention;
pub mod snapshot;
mod steps;

use bincode::Decode;
use vnode::failure::Failure;
use vnode::history::HistoryRequest;
use vnode::service::Service;
use vnode::tasks::answer_of;
use vnode_replica::history::{BucketSpan, Entry, OlderPage, OlderQuery, Record, Summary};
use vnode_ring::strong::encode;
use vnode_runtime::backup::call_history;
use vnode_runtime::{Runtime, join_all};

/// Why a history cannot answer.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The service keeps no history.
    #[error("the service keeps no history")]
    Off,
    /// The cursor is from before the oldest record, or from another era.
    #[error("changes after this cursor are no longer kept")]
    Gone,
    /// The history has every change only after this time.
    #[error("the history does not reach back that far")]
    TooOld(u64),
    /// The entity was erased after the time that was asked for.
    #[error("the entity has been erased since, and its history with it")]
    Erased,
    /// A range did not answer, or refused.
    #[error(transparent)]
    Failed(#[from] Failure),
}

/// The history of one service in one era.
#[derive(Clone, Copy)]
pub struct History<'a> {
    runtime: &'a Runtime,
    service: &'a Service,
    era: u64,
}

impl<'a> History<'a> {
    /// The service's current history.
    pub fn of(runtime: &'a Runtime, service: &'a Service) -> Result<History<'a>, HistoryError> {
        let history = History::even_if_off(runtime, service);
        (history.era != 0)
            .then_some(history)
            .ok_or(HistoryError::Off)
    }

    fn even_if_off(runtime: &'a Runtime, service: &'a Service) -> History<'a> {
        History {
            runtime,
            service,
            era: service.timeline.era(),
        }
    }

    /// Summarizes every range. A range that has not begun to record does so now.
    pub async fn summaries(self) -> Result<Vec<(BucketSpan, Summary)>, Failure> {
        let ranges = BucketSpan::ALL.split(self.runtime.ring_size());
        let summarize = async |span| Ok((span, self.call(span, HistoryRequest::Summarize).await?));
        let all = join_all(ranges.map(summarize).collect()).await;
        all.into_iter().collect()
    }

    /// Reads the next page of a query.
    async fn older(self, query: OlderQuery) -> Result<OlderPage, Failure> {
        let first = BucketSpan::one(query.span.first);
        self.call(first, HistoryRequest::Older(query)).await
    }

    /// Sends a request to the primary of the range that has these buckets.
    async fn call<T: Decode<()>>(
        self,
        span: BucketSpan,
        request: HistoryRequest,
    ) -> Result<T, Failure> {
        let hash = request.entity().unwrap_or(span.hashes().0);
        let writes = matches!(request, HistoryRequest::Restore(..));
        let request = encode(&(self.era, span, request));
        answer_of(&call_history(self.runtime, self.service, hash, &request, writes).await?)
    }
}

fn record_of(entry: &Entry) -> Result<Record, Failure> {
    let damaged = || Failure::Usage(format!("the record {} is damaged", entry.id));
    entry.record().ok_or_else(damaged)
}
