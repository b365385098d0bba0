//! Reads a snapshot of a service, for `host export` and `host sql`.

use std::hash::{BuildHasher, RandomState};

use anyhow::Context;
use vnode_api::backup::INTERRUPTED;
use vnode_api::routes;
use vnode_history::snapshot::{Origin, Page, SnapshotRequest};
use vnode_ring::strong::{decode, encode};

use super::backup::remote::Remote;
use super::client::ClientError;
use super::report::Failure;

const ATTEMPTS_MAX: usize = 8;
const FOREIGN: &str = "the node's answer cannot be decoded; use the CLI of the node's version";

pub(super) fn describe(remote: &Remote, service: &str) -> anyhow::Result<Origin> {
    decode(&step(remote, service, &SnapshotRequest::Describe)?).context(FOREIGN)
}

/// Passes each page to `take`.
pub(super) fn read(
    remote: &Remote,
    service: &str,
    mut take: impl FnMut(&Page) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let (reader, mut at) = (RandomState::new().hash_one(()), None);
    loop {
        let answer = step(remote, service, &SnapshotRequest::Read(reader, at))?;
        let page: Page = decode(&answer).context(FOREIGN)?;
        take(&page)?;
        at = page.next;
        if at.is_none() {
            return Ok(());
        }
    }
}

/// Repeats an attempt whose [`read`] is interrupted, as it is by a failover.
pub(super) fn until_whole<T>(mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let is_interrupted = |error: &anyhow::Error| {
        matches!(error.downcast_ref(), Some(ClientError::Refused { body, .. })
            if body.get("code").is_some_and(|code| code == INTERRUPTED))
    };
    for _ in 0..ATTEMPTS_MAX {
        match attempt() {
            Err(error) if is_interrupted(&error) => {}
            outcome => return outcome,
        }
    }
    let failure = Failure::new(format!("the snapshot was interrupted {ATTEMPTS_MAX} times"));
    Err(failure
        .next("try again once `host status` is healthy, or with fewer writes")
        .into())
}

fn step(remote: &Remote, service: &str, request: &SnapshotRequest) -> Result<Vec<u8>, ClientError> {
    remote.download(routes::read_snapshot(service, &encode(request)))
}
