//! Delivers the messages of indexes while the guest lists no tables, and so lacks their commands.

use vnode::Serial;
use vnode::history::HistoryRequest;
use vnode::origin::receipt_of;
use vnode::service::Service;
use vnode::tasks::answer_of;
use vnode_replica::entities::shared;
use vnode_replica::history::BucketSpan;
use vnode_replica::tasks::Invocation;
use vnode_ring::strong::encode;

use super::attempt::{Failed, Taken, args_of, find};
use crate::Runtime;
use crate::router::submit::Submission;

/// Whether a message of a service to itself is one of those.
pub(super) fn applies(runtime: &Runtime, service: &Service, run: &Invocation) -> bool {
    (shared::is_fill(run) || shared::source_of(run).is_some())
        && service.is_strong()
        && runtime.is_at_level_4()
        && find(runtime, service, run).is_err()
}

/// Has the host apply an update. A fill is dropped, because the next deploy fills every entity.
pub(super) async fn deliver(
    runtime: &Runtime,
    service: &Service,
    taken: &Taken,
    run: &Invocation,
) -> Result<(), Failed> {
    if shared::is_fill(run) {
        return Ok(());
    }
    let hash = service.hash_of(args_of(run).next().unwrap_or_default());
    let (ticket, _) = taken.ticket(runtime, (service, service));
    let request = HistoryRequest::UpdateIndex(hash, ticket, run.clone());
    let request = encode(&(service.timeline.era(), BucketSpan::of_hash(hash), request));
    let mut submission = Submission::for_tag(runtime, service, hash, Serial::History(&request));
    submission.now_ms = Some(taken.sent_at(runtime, (service, service))?);
    let (receipt, time_ms): (Vec<u8>, u64) = answer_of(&submission.send(runtime, true).await?)?;
    service.timeline.observe(time_ms);
    receipt_of(&receipt)?.map_err(Failed::Rejected)
}
