//! Removes the receipts and sequence numbers of messages once they are no longer needed.
//!
//! A receipt is needed while its message can still arrive: while it is in its sender's outbox, and
//! until the last attempt to deliver it has gone stale. Each round therefore lists all outboxes,
//! waits for earlier attempts to go stale, and removes the older receipts of all other senders.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bincode::Decode;
use tokio::time::{Instant, sleep};
use vnode::Serial;
use vnode::failure::Failure;
use vnode::service::Service;
use vnode::tasks::answer_of;
use vnode_cluster::features::FeatureLevel;
use vnode_cluster::worker::{self, Next, Stop};
use vnode_replica::entities::jobs::family;
use vnode_replica::tasks::{CleanupStep, Outboxes, Record, Records};
use vnode_ring::service::{Mode, is_staged};
use vnode_ring::strong::encode;
use vnode_ring::{ClusterId, PartitionId, RingSize};

use super::{entities, led_ranges, request, stream_as, stream_of, uses_tasks};
use crate::Runtime;

/// The bounds of [`validity_ms`]. The lower one exceeds the clock error that a node leaves
/// uncorrected.
const VALIDITY_MIN_MS: u64 = 2_500;
const VALIDITY_MAX_MS: u64 = 300_000;
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The pause after each step of a scan, as a multiple of the step's duration.
const PAUSE_FACTOR: u32 = 9;

/// How long a message to this service may be sent after it was read from its outbox, and how long
/// the service then accepts it. The cleanup assumes that clocks differ by less than this too.
fn validity_ms(runtime: &Runtime, service: &Service) -> u64 {
    let of_node = u64::try_from(runtime.limits.tombstone_grace.as_millis()).unwrap_or(u64::MAX);
    let own = service.settings().limits.tombstone_grace_ms;
    (own.map_or(of_node, |own| own.min(of_node))).clamp(VALIDITY_MIN_MS, VALIDITY_MAX_MS)
}

/// Whether a step of a delivery that began at `begun_ms` is too old for its receiver.
pub(super) fn is_stale(
    runtime: &Runtime,
    receiver: &Service,
    (begun_ms, now_ms): (u64, u64),
) -> bool {
    let age_ms = now_ms.saturating_sub(begun_ms);
    age_ms > VALIDITY_MIN_MS
        && receiver.is_strong()
        && runtime.cluster.feature_level() >= FeatureLevel::V3
        && age_ms > validity_ms(runtime, receiver)
}

/// Everything that decides where a message with a receipt can come from. A round is void if this
/// changes.
#[derive(PartialEq, Eq)]
struct Senders {
    cluster: ClusterId,
    size: RingSize,
    /// The name and id of each strong service that may have tasks.
    services: Vec<(String, u64)>,
}

impl Senders {
    fn current(runtime: &Runtime) -> Senders {
        let view = runtime.view();
        let hosted = view.map().services().hosted().into_iter();
        let senders = hosted.filter(|(name, entry)| {
            let local = runtime.registry.service(name);
            entry.settings.mode == Mode::Strong
                && !is_staged(name)
                && (entry.has_tasks || local.is_some_and(|one| uses_tasks(&view, one)))
        });
        Senders {
            cluster: view.map().cluster(),
            size: view.ring().size(),
            services: senders.map(|(name, one)| (name.into(), one.id)).collect(),
        }
    }

    /// The streams that have a pending message or a dead letter. Fails unless every range answers.
    async fn streams(&self, runtime: &Runtime) -> Result<BTreeSet<u64>, Failure> {
        let mut streams = BTreeSet::new();
        for (name, _) in &self.services {
            let service = runtime.registry.service(name).ok_or_else(void)?;
            for range in self.size.partitions() {
                let mut from = None;
                loop {
                    let step = CleanupStep::Outboxes(from);
                    let page: Option<Outboxes> = call(runtime, service, range, &step).await?;
                    let Some(Outboxes { queues, next }) = page else {
                        continue;
                    };
                    for queue in queues {
                        streams.insert(stream_of(runtime, service, queue));
                        streams.insert(stream_as(runtime, (service, service.name()), queue));
                    }
                    if next.is_none() {
                        break;
                    }
                    from = next;
                }
            }
        }
        Ok(streams)
    }
}

/// The streams of all strong services that have a pending message or a dead letter.
pub async fn pending_streams(runtime: &Runtime) -> Result<BTreeSet<u64>, Failure> {
    let senders = Senders::current(runtime);
    let streams = senders.streams(runtime).await?;
    (Senders::current(runtime) == senders)
        .then_some(streams)
        .ok_or_else(void)
}

fn void() -> Failure {
    Failure::NotActive("the services or the clock have changed".into())
}

/// Cleans up the ranges of a service that this node leads, until the service is purged.
pub(super) async fn run((runtime, service): (Arc<Runtime>, Arc<Service>)) {
    sleep(CHECK_EVERY).await;
    worker::run((), async move || {
        worker::unmonitored(runtime.clock.verified()).await;
        if service.is_retired() {
            return Ok(Next::Done);
        }
        let mut pause = CHECK_EVERY;
        if runtime.cluster.feature_level() >= FeatureLevel::V3
            && let Err(failure) = round(&runtime, &service).await
        {
            let why = format!(
                "cannot remove old receipts of {}: {failure}",
                service.name()
            );
            worker::note(Stop::in_view(&runtime.view(), why));
            pause += Duration::from_millis(validity_ms(&runtime, &service));
        }
        Ok(Next::After(pause))
    })
    .await;
}

async fn round(runtime: &Runtime, service: &Service) -> Result<(), Failure> {
    let (view, agenda) = (runtime.view(), &service.agenda);
    let mut ranges = led_ranges(&view, service);
    ranges.retain(|range| agenda.may_have_records(*range));
    if ranges.is_empty() {
        return Ok(());
    }
    let senders = Senders::current(runtime);
    if senders.services.is_empty() && !uses_tasks(&view, service) {
        return Ok(());
    }
    // An attempt may be almost stale when it arrives, and the clocks may differ by as much again.
    let validity_ms = validity_ms(runtime, service);
    let round = Round {
        runtime,
        service,
        validity_ms,
        before_ms: runtime.clock.now_ms().saturating_sub(2 * validity_ms),
        needed: match service.is_strong() {
            true => Some(needed_streams(runtime, service, &senders).await?),
            false => None,
        },
        senders,
    };
    // One period for a listed message to be sent, one for it to go stale, and one for the clocks.
    worker::unmonitored(sleep(Duration::from_millis(3 * validity_ms))).await;
    for range in ranges {
        agenda.begin_cleanup(range);
        let is_clean = round.sweep(range).await;
        if !matches!(is_clean, Ok(true)) {
            agenda.note_records(range);
        }
        is_clean?;
    }
    Ok(())
}

/// The streams of pending messages, and the [`family`] of each running job of the service.
async fn needed_streams(
    runtime: &Runtime,
    service: &Service,
    senders: &Senders,
) -> Result<BTreeSet<u64>, Failure> {
    let mut streams = senders.streams(runtime).await?;
    if runtime.is_at_level_4() {
        let jobs = entities::jobs(runtime, service).await?.jobs;
        streams.extend(
            jobs.iter()
                .filter(|job| job.is_running())
                .map(|job| family(job.id)),
        );
    }
    Ok(streams)
}

/// What one round has learned before it removes anything.
struct Round<'a> {
    runtime: &'a Runtime,
    service: &'a Service,
    senders: Senders,
    validity_ms: u64,
    /// Records with an earlier timestamp were written before the outboxes were listed.
    before_ms: u64,
    /// The streams whose receipts must stay; `None` if the service was not strong, and so had none.
    needed: Option<BTreeSet<u64>>,
}

impl Round<'_> {
    /// Whether the senders and the validity are unchanged, and the clock has not gone back.
    fn still_holds(&self) -> bool {
        Senders::current(self.runtime) == self.senders
            && validity_ms(self.runtime, self.service) <= self.validity_ms
            && self.runtime.clock.now_ms() >= self.before_ms + 4 * self.validity_ms
    }

    fn is_needed(&self, record: &Record) -> bool {
        let needed = self.needed.as_ref();
        let has = |stream| needed.is_none_or(|all| all.contains(&stream));
        record
            .stream()
            .is_some_and(|stream| has(stream) || has(family(stream)))
    }

    /// Removes the records of a range that are not needed. Returns whether none are left.
    async fn sweep(&self, range: PartitionId) -> Result<bool, Failure> {
        let (runtime, service, before_ms) = (self.runtime, self.service, self.before_ms);
        let (mut next, mut is_clean) = (Some(Vec::new()), true);
        while let Some(after) = next {
            let (begun, step) = (Instant::now(), CleanupStep::Find { after, before_ms });
            let found: Records = call(runtime, service, range, &step).await?;
            let took = begun.elapsed();
            let (kept, records): (Vec<_>, Vec<_>) =
                found.old.into_iter().partition(|one| self.is_needed(one));
            (next, is_clean) = (found.next, is_clean && kept.is_empty() && !found.has_newer);
            if !records.is_empty() {
                if !self.still_holds() {
                    return Err(void());
                }
                let step = CleanupStep::Remove { records, before_ms };
                call::<()>(runtime, service, range, &step).await?;
            }
            if next.is_some() {
                sleep(took * PAUSE_FACTOR).await;
            }
        }
        Ok(is_clean)
    }
}

async fn call<T: Decode<()>>(
    runtime: &Runtime,
    service: &Service,
    range: PartitionId,
    step: &CleanupStep,
) -> Result<T, Failure> {
    worker::progress();
    answer_of(&request(runtime, service, range, Serial::Cleanup(&encode(step))).await?)
}
