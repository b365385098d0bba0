//! Frees expired rows in the background, whether or not they are read.
//!
//! Each replica reports its earliest deadline to its service's schedule. When that deadline passes,
//! the partition is scanned incrementally. Deadlines are not indexed, so each partition is also
//! scanned once after the node starts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vnode::request::Replies;
use vnode::service::Service;
use vnode_cluster::worker::{self, Next};
use vnode_ring::PartitionId;
use vnode_store::Page;

use crate::blocking::run_blocking;
use crate::{Runtime, strong};

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long a causal replica keeps a value past its deadline, in case its own clock is ahead.
const SKEW_MARGIN_MS: u64 = 5_000;
/// The delay before a sweep is retried on a vnode that is busy, or that is not the primary of its
/// strong range.
const RETRY_AFTER_MS: u64 = 3_000;
/// The pause after each step of removing expired rows, as a multiple of the step's duration. It
/// limits that work to a tenth of a core.
const PAUSE_FACTOR: u32 = 9;

/// Removes expired rows from each partition when its next scan is due. Runs until the node stops.
pub async fn sweep(runtime: Arc<Runtime>) {
    let mut surveyed = BTreeSet::new();
    sleep(CHECK_EVERY).await;
    worker::run((), async move || {
        runtime.clock.verified().await;
        for service in runtime.services() {
            if !surveyed.contains(&service.index) && uses_expiry(&runtime, service) {
                surveyed.insert(service.index);
                for partition in runtime.ring_size().partitions() {
                    service.expiry.add(partition, 0);
                }
            }
            for partition in service.expiry.take_due(expired_by(&runtime, service)) {
                sweep_partition(&runtime, service, partition).await;
            }
        }
        Ok(Next::After(CHECK_EVERY))
    })
    .await;
}

fn uses_expiry(runtime: &Runtime, service: &Service) -> bool {
    let commands = runtime.registry.command_table();
    let version = commands.guest_version(service.index.into());
    version.is_some_and(|version| version.guest.uses_expiry())
}

/// The expiry cutoff: rows whose deadline is at or before this time may be freed now.
fn expired_by(runtime: &Runtime, service: &Service) -> u64 {
    let margin = if service.is_strong() {
        0
    } else {
        SKEW_MARGIN_MS
    };
    runtime.clock.now_ms().saturating_sub(margin)
}

async fn sweep_partition(runtime: &Arc<Runtime>, service: &Service, partition: PartitionId) {
    let index = service.index;
    loop {
        let (now_ms, shared) = (expired_by(runtime, service), Arc::clone(runtime));
        let stepped = run_blocking(move || step(&shared, (index, partition), now_ms)).await;
        let (page, took) = stepped.unwrap_or_default();
        sleep(took * PAUSE_FACTOR).await;
        match page {
            Some(Page::More) => {}
            Some(Page::Last) => return,
            None => {
                let view = runtime.view();
                if view.ring().size().contains(partition) || view.map().resize().is_some() {
                    service.expiry.add(partition, now_ms + RETRY_AFTER_MS);
                }
                return;
            }
        }
    }
}

/// Removes the expired rows from one page of a vnode's rows. Returns the result and the time taken.
/// Blocks the thread.
fn step(
    runtime: &Runtime,
    (service, partition): (u16, PartitionId),
    now_ms: u64,
) -> (Option<Page>, Duration) {
    // A sweep could start the log of a resize's target before it has received its last rows.
    if !runtime.view().ring().size().contains(partition) {
        return (None, Duration::ZERO);
    }
    let cell = runtime.scheduler.cell(service.into(), partition);
    let (begun, mut replies) = (Instant::now(), Replies::default());
    let cells = runtime.scheduler.cells();
    let page = cells.with_unreserved(cell, |vnode| {
        let page = vnode.sweep_expired(now_ms, &mut replies);
        if !replies.is_empty() {
            // Deliver the sweep's replication messages before the vnode is released, so that the
            // vnode's later messages cannot overtake them.
            strong::deliver(runtime, cell, replies);
        }
        page
    });
    runtime.scheduler.wake(cell);
    (page.flatten(), begun.elapsed())
}
