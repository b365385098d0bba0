//! Runs the continuous backup on the claimant, and follows its progress on the other nodes.
//!
//! The backup has a thread of its own, since a destination can block it for minutes. Nothing waits
//! for that thread, not even a node that stops.
#![allow(clippy::disallowed_methods, reason = "not simulated")]

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use vnode_backup::continuous::{self, Report, Schedule, Writer};
use vnode_backup::{Error, Repository};
use vnode_cluster::worker::{self, Next, Round, Worker};
use vnode_ring::View;
use vnode_runtime::peer::rpc;

use super::Shared;
use crate::backups::GetBackup;
use crate::http::NodeSource;

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The pause after the destination could not be opened or claimed.
const CLAIM_AGAIN_AFTER: Duration = Duration::from_secs(2);

/// Runs for as long as the node does.
pub(super) async fn run(node: Arc<Shared>, destination: String) {
    let now_ms = node.runtime().clock.now_ms();
    node.health().backups.update(|progress| {
        progress.destination.clone_from(&destination);
        progress.wanted_ms = now_ms;
    });
    let keeper = Keeper {
        node,
        destination,
        thread: None,
    };
    worker::run((), keeper).await;
}

struct Keeper {
    node: Arc<Shared>,
    destination: String,
    thread: Option<Thread>,
}

/// The thread that writes the backup. It ends soon after this is dropped.
struct Thread {
    handle: JoinHandle<()>,
    is_stopped: Arc<AtomicBool>,
}

impl Drop for Thread {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }
}

impl Worker for Keeper {
    async fn round(&mut self) -> Round {
        if vnode_cluster::fails("backup-keeper") {
            return Ok(Next::After(CHECK_EVERY));
        }
        self.thread.take_if(|one| one.handle.is_finished());
        let (node, view) = (Arc::clone(&self.node), self.node.runtime().view());
        let (backups, now_ms) = (&node.health().backups, node.runtime().clock.now_ms());
        let is_upgraded = node.runtime().is_at_level_5();
        let is_writer = is_upgraded && view.claimant() == Some(view.me());
        if let Some(thread) = self.thread.as_ref().filter(|_| !is_writer) {
            // The next thread starts only when this one has ended.
            thread.is_stopped.store(true, Ordering::Relaxed);
        }
        let failure = match view.claimant() {
            _ if is_writer && self.thread.is_some() => None,
            _ if is_writer => self.start().err().map(|error| error.to_string()),
            _ if !is_upgraded => {
                Some("it needs feature level 5\n  next: upgrade every node".into())
            }
            None => Some(
                "the cluster has no claimant (Raft leader)\n  next: start the nodes that are down"
                    .into(),
            ),
            Some(claimant) => match rpc::call(node.runtime(), claimant, &GetBackup {}).await {
                Ok(Some(progress)) if progress.destination == self.destination => {
                    backups.adopt(progress);
                    None
                }
                Ok(_) => Some(format!(
                    "the claimant, {claimant}, does not have this destination\n  next: give \
                     every node the same --backup-to"
                )),
                Err(error) => Some(format!(
                    "the claimant, {claimant}, does not answer: {error}"
                )),
            },
        };
        if failure.is_some() {
            backups.update(|progress| progress.set_failure(failure, now_ms));
        }
        Ok(Next::After(CHECK_EVERY))
    }
}

impl Keeper {
    fn start(&mut self) -> std::io::Result<()> {
        let (node, is_stopped) = (&self.node, Arc::<AtomicBool>::default());
        // Mark the progress as this node's own, so that it reports the problems even if its first
        // round never ends.
        node.health().backups.update(|_| {});
        let job = Job {
            destination: self.destination.clone(),
            schedule: Schedule {
                every: node.config.backup.every,
                keep: node.config.backup.keep,
            },
            node: Arc::downgrade(node),
            is_stopped: Arc::clone(&is_stopped),
        };
        let source = NodeSource::new(node);
        let thread = std::thread::Builder::new().name("backup".into());
        let handle = thread.spawn(move || job.run(source))?;
        self.thread = Some(Thread { handle, is_stopped });
        Ok(())
    }
}

/// The work of the thread.
struct Job {
    destination: String,
    schedule: Schedule,
    node: Weak<Shared>,
    is_stopped: Arc<AtomicBool>,
}

impl Job {
    fn run(self, mut source: NodeSource) {
        if let Err(error) = self.back_up(&mut source) {
            let failure = Some(error);
            self.wait(
                Report {
                    failure,
                    ..Report::default()
                },
                CLAIM_AGAIN_AFTER,
            );
        }
    }

    fn back_up(&self, source: &mut NodeSource) -> Result<(), Error> {
        let repository =
            Repository::open(&self.destination, true, |name| std::env::var(name).ok())?;
        let mut is_checked = false;
        while let Some(node) = self.node.upgrade() {
            let view = node.runtime().view();
            // A node that has just joined a cluster gets here before the keeper stops its thread.
            // It must not take the destination from that cluster's claimant.
            if view.claimant() != Some(view.me()) {
                break;
            }
            let writer = Writer {
                cluster: view.map().cluster().to_string(),
                node: node.name.to_string(),
                run: node.run_id.clone(),
            };
            let (is_new, now_ms) = (is_new(&node, &view), node.runtime().clock.now_ms());
            if is_new && is_checked {
                node.health()
                    .backups
                    .update(|progress| progress.wanted_ms = now_ms);
            }
            drop(node);
            if !is_new {
                let wait = &mut |report, pause| self.wait(report, pause);
                return continuous::run(source, (&repository, writer), self.schedule, wait);
            }
            // Check the destination once now, so that a wrong one is reported before there is data
            // to lose.
            if !std::mem::replace(&mut is_checked, true) {
                continuous::check(&repository, &writer.cluster)?;
            }
            if !self.wait(Report::default(), CHECK_EVERY) {
                break;
            }
        }
        Ok(())
    }

    /// Publishes a report and sleeps. Returns false if the thread must end.
    fn wait(&self, report: Report, pause: Duration) -> bool {
        let is_running = || !self.is_stopped.load(Ordering::Relaxed);
        if let Some(node) = self.node.upgrade().filter(|_| is_running()) {
            publish(&node, report);
            drop(node);
            std::thread::sleep(pause);
        }
        is_running() && self.node.strong_count() > 0
    }
}

/// Whether this is a single node with no state beyond its flags. Such a node may still join a
/// cluster, so it must not claim the destination, or that cluster would find it taken.
fn is_new(node: &Shared, view: &View) -> bool {
    let map = view.map();
    map.members().len() == 1
        && map.users().is_empty()
        && map.services().hosted().len() <= node.config.vnodes.len()
        && !node.has_rows()
}

fn publish(node: &Shared, report: Report) {
    let now_ms = node.runtime().clock.now_ms();
    node.health().backups.update(|progress| {
        let error = report.failure.map(|error| error.to_string());
        match (&progress.failure, &error) {
            (None, Some(error)) => tracing::warn!(error, "the continuous backup is failing"),
            (Some(_), None) => tracing::info!("the continuous backup is working again"),
            _ => {}
        }
        progress.set_failure(error, now_ms);
        (progress.restorable_ms, progress.causal_ms) = (report.restorable_ms, report.causal_ms);
        progress.warnings = report.warnings;
    });
}
