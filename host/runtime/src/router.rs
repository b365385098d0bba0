//! Routes a command to the vnodes that run it, and combines their replies into one.
//!
//! Routing is pure. In [`route`], the descriptor locates the keys and their hash gives the range.
//! In `decision`, the view gives the node. A command with one key is one request, which the
//! executor that read it forwards. Every other command runs as a task that sends several requests
//! and aggregates their replies ([`call`], [`coverage`]).

mod aggregation;
pub(crate) mod atomic;
pub mod call;
pub mod coverage;
pub(crate) mod decision;
pub(crate) mod deferred;
#[doc(hidden)]
pub mod files;
#[doc(hidden)]
pub mod host_commands;
pub mod once;
pub mod options;
pub(crate) mod permissions;
#[doc(hidden)]
pub mod procedure;
pub(crate) mod read;
pub mod remote_coverage;
pub(crate) mod renumber;
pub mod reply;
#[doc(hidden)]
pub mod results;
pub mod retry;
pub mod route;
pub(crate) mod routes;
mod scan_cursor;
#[doc(hidden)]
pub mod sessions;
pub(crate) mod slots;
pub(crate) mod submit;
pub mod trace;
pub(crate) mod transaction;
pub(crate) mod waiting;
pub(crate) mod witness;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use tokio::sync::watch;
use vnode_ring::{RingSize, View};

use crate::replication::wait::Reroutes;

/// Holds the cluster view used for routing. Also assigns command ids, counts running commands, and
/// tracks whether the node is draining.
pub struct Router {
    /// Set when the node is assembled.
    #[doc(hidden)]
    pub host_commands: OnceLock<host_commands::Handler>,
    /// The cached results of routes and procedures.
    #[doc(hidden)]
    pub results: results::ResultCache,
    views: watch::Sender<Arc<View>>,
    next_id: AtomicU64,
    draining: AtomicBool,
    /// Whether the node is about to drain. Each receiver belongs to work that must be handed over
    /// to another node first.
    stopping: watch::Sender<bool>,
    calls: AtomicUsize,
    file_lanes: vnode_files::Lanes,
    revocations: sessions::Batches,
    pub(crate) reroutes: Reroutes,
}

impl Router {
    pub(crate) fn new(view: Arc<View>, first_id: u64) -> Router {
        Router {
            host_commands: OnceLock::new(),
            results: results::ResultCache::default(),
            reroutes: Reroutes::default(),
            views: watch::Sender::new(view),
            next_id: AtomicU64::new(first_id),
            draining: AtomicBool::new(false),
            stopping: watch::Sender::new(false),
            calls: AtomicUsize::new(0),
            file_lanes: vnode_files::Lanes::default(),
            revocations: sessions::Batches::default(),
        }
    }

    /// This node's current view of the cluster.
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.views.borrow())
    }

    /// Subscribes to view changes.
    pub fn views(&self) -> watch::Receiver<Arc<View>> {
        self.views.subscribe()
    }

    /// The number of partitions in the current view.
    pub fn ring_size(&self) -> RingSize {
        self.views.borrow().ring().size()
    }

    /// Publishes `view` as the view by which commands are routed.
    pub fn publish(&self, view: Arc<View>) {
        self.views.send_replace(view);
    }

    /// Wakes the subscribers of the view channel without changing the view.
    pub(crate) fn republish(&self) {
        self.views.send_modify(|_| {});
    }

    /// A new command id.
    pub fn next_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Reserves `count` command ids.
    pub fn next_ids(&self, count: u64) -> Range<u64> {
        let first = self.next_id.fetch_add(count, Ordering::Relaxed);
        first..first.saturating_add(count)
    }

    /// Returns a receiver that reports when the node is about to drain. The node delays its drain
    /// until the receiver is dropped.
    pub(crate) fn stopping(&self) -> watch::Receiver<bool> {
        self.stopping.subscribe()
    }

    /// Asks the runners of queues to hand over while commands still run, and waits until they have.
    pub async fn announce_stop(&self) {
        self.stopping.send_replace(true);
        self.stopping.closed().await;
    }

    /// Refuses all later commands with `TRYAGAIN`.
    pub fn drain(&self) {
        self.draining.store(true, Ordering::Relaxed);
        // Wake blocked commands and subscribers, so that they notice the drain.
        self.republish();
    }

    /// Whether the node is draining.
    pub fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    /// Whether no command is running as an async task.
    pub fn is_idle(&self) -> bool {
        self.calls.load(Ordering::Acquire) == 0
    }

    /// Counts a command that runs as an async task as in progress, until the returned guard is
    /// dropped.
    fn begin_call(&self) -> CallGuard<'_> {
        self.calls.fetch_add(1, Ordering::AcqRel);
        CallGuard(&self.calls)
    }
}

struct CallGuard<'a>(&'a AtomicUsize);

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}
