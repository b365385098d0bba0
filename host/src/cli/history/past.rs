//! Reads the rows and the records from which an earlier state of a service is reconstructed.

use anyhow::Context;
use vnode_api::{routes, time};
use vnode_history::past::{Outline, PastRequest, Rows};
use vnode_replica::cursor;
use vnode_replica::history::{BucketSpan, ChangeId, OlderPage, OlderQuery, Record};
use vnode_ring::strong::{decode, encode};

use crate::cli::backup::remote::Remote;
use crate::cli::report::Failure;

const FOREIGN: &str = "the node's answer cannot be decoded; use the CLI of the node's version";

/// One reading of a service's past.
pub(super) struct Past<'a> {
    remote: &'a Remote,
    service: String,
    pub(super) outline: Outline,
}

impl<'a> Past<'a> {
    pub(super) fn of(remote: &'a Remote, service: &str) -> anyhow::Result<Past<'a>> {
        let outline = decode(&step(remote, service, &PastRequest::Begin)?).context(FOREIGN)?;
        Ok(Past {
            remote,
            service: service.to_owned(),
            outline,
        })
    }

    /// Passes the current rows of the buckets' entities to `take`, page by page.
    pub(super) fn rows(
        &self,
        span: BucketSpan,
        mut take: impl FnMut(&[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let (first, last) = span.hashes();
        let mut next = Some(cursor::encode(first, b""));
        while let Some(from) = next {
            let answer = step(self.remote, &self.service, &PastRequest::Rows(from, last))?;
            let page: Rows = decode(&answer).context(FOREIGN)?;
            take(&page.rows)?;
            next = page.next;
        }
        Ok(())
    }

    /// Passes the records after a time to `take`, those of each bucket newest first, until it
    /// returns false. Returns the time after which none was missing.
    pub(super) fn records(
        &self,
        (span, after_ms): (BucketSpan, u64),
        mut take: impl FnMut(ChangeId, Record) -> anyhow::Result<bool>,
    ) -> anyhow::Result<u64> {
        let mut since_ms = 0;
        let mut next = Some(OlderQuery {
            span,
            before: None,
            after_ms,
            entity: None,
        });
        while let Some(query) = next {
            let request = PastRequest::Records(self.outline.era, query);
            let answer = step(self.remote, &self.service, &request)?;
            let page: OlderPage = decode(&answer).context(FOREIGN)?;
            (next, since_ms) = (page.next, since_ms.max(page.since_ms));
            for entry in page.entries {
                if !take(entry.id, entry.record().context(FOREIGN)?)? {
                    return Ok(since_ms);
                }
            }
        }
        Ok(since_ms)
    }
}

fn step(remote: &Remote, service: &str, request: &PastRequest) -> anyhow::Result<Vec<u8>> {
    Ok(remote.download(routes::read_past(service, &encode(request)))?)
}

/// Fails if the history begins after a time.
pub(super) fn check_reach(since_ms: u64, to_ms: u64) -> Result<(), Failure> {
    let failure = || {
        Failure::refused(format!(
            "the history does not reach back to {}",
            time::format(to_ms)
        ))
        .next(format!(
            "nothing was changed; choose {} or later",
            time::format(since_ms)
        ))
    };
    (since_ms <= to_ms).then_some(()).ok_or_else(failure)
}
