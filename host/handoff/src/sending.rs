//! An outgoing transfer in progress. It is registered on both nodes and obeys both nodes' limits.
//! It releases its slots whether it succeeds, fails or is cancelled.
//!
//! The sender requests a slot from the receiver before the first row. The slot is a lease of a few
//! seconds, renewed while rows flow, so that a dead sender does not block other transfers.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use vnode::failure::Failure;
#[doc(inline)]
pub use vnode_cluster::worker::Stop;
use vnode_cluster::{failpoint, worker};
use vnode_ring::{NodeName, View};
use vnode_runtime::peer::rpc;
use vnode_runtime::peer::rpc::messages::Receive;
use vnode_runtime::replication::hints;
use vnode_runtime::replication::transfer::{Amount, Kind, TransferKey};
use vnode_runtime::scheduler::vnodes;

use crate::HandoffManager;
use crate::resize::placement;
use crate::transfers::Phase;

/// How often the sender renews the transfer slot that it has leased from the receiver.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which a throttled transfer checks whether its limits have changed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

vnode_runtime::rpc! {
    /// Acquires, renews or releases one of the node's transfer slots.
    pub UpdateSlot { slot: Receive } -> Result<(), String>, tag [1], within Duration::from_secs(2)
}

/// An outgoing transfer that holds one of the limited slots for concurrent transfers.
pub(crate) struct Sending<'a> {
    handoff: &'a HandoffManager,
    which: TransferKey,
    to: NodeName,
    /// When the transfer slot on the receiving node was last renewed; `None` if it was never
    /// granted.
    renewed_at: Option<Instant>,
}

impl HandoffManager {
    /// Acquires a transfer slot on this node and on the receiver.
    pub(crate) async fn begin_sending(
        &self,
        which: TransferKey,
        to: &NodeName,
        attempt: u64,
        total: Amount,
    ) -> Result<Sending<'_>, Stop> {
        let view = self.runtime.view();
        self.transfers()
            .begin(which, (view.me(), to), attempt, total, self.now_ms())
            .map_err(Stop::Held)?;
        let mut sending = Sending {
            handoff: self,
            which,
            to: to.clone(),
            renewed_at: None,
        };
        sending.renew_slot().await?;
        Ok(sending)
    }

    /// Returns whether a transfer may send more. If it is throttled, sleeps only briefly, so that
    /// changed limits take effect at once.
    pub(crate) async fn await_throttle(&self) -> Result<bool, Stop> {
        worker::progress();
        let wait = self.transfers().wait(self.now_ms());
        let wait = wait.map_err(Stop::Held)?;
        if !wait.is_zero() {
            tokio::time::sleep(wait.min(POLL_INTERVAL)).await;
        }
        Ok(wait.is_zero())
    }

    /// Marks an interrupted transfer as waiting, and records the reason for operators.
    pub(crate) fn stopped(&self, which: TransferKey, stop: Stop) {
        match stop {
            Stop::Held(why) => self.transfers().hold(which, why, self.now_ms()),
            Stop::Failed(why) => {
                self.log_event(which, &format!("failed and will be retried: {why}"));
                self.transfers().fail(which, why, self.now_ms());
            }
        }
    }

    /// Begins a round of the worker for one kind of transfer. The round counts as failed if a
    /// transfer keeps failing. A new view ends all backoffs, because a receiver may be up again.
    pub(crate) fn review_failures(&self, kind: Kind, views: &mut watch::Receiver<Arc<View>>) {
        let has_changed = views.borrow_and_update().has_changed();
        let (view, mut transfers) = (self.runtime.view(), self.transfers());
        if has_changed {
            transfers.hurry();
        }
        if let Some(why) = transfers.lasting_failure(kind, |node| view.is_up(node)) {
            worker::note(Stop::Failed(why));
        }
    }

    /// Adds an event about a transfer to the cluster's event feed.
    pub(crate) fn log_event(&self, which: TransferKey, what: &str) {
        let (kind, partition) = (which.kind.as_str(), which.partition);
        let to = self.transfers().all().get(&which).map(|one| one.to.clone());
        let node = to.as_ref().map(NodeName::as_str);
        let goes = node.map_or(String::new(), |to| format!(" to {to}"));
        let text = format!("{kind} transfer of partition {partition}{goes} {what}");
        let epoch = self.runtime.view().map().epoch();
        self.runtime
            .cluster
            .feed()
            .add("transfer", node, epoch, text);
    }

    /// Handles a sender's request to acquire, renew or release an incoming slot.
    pub fn receive(&self, request: Receive) -> Result<(), String> {
        let service = |name: &String| self.runtime.registry.stored_as(name);
        let which = TransferKey {
            kind: request.kind,
            partition: request.partition,
            service: request
                .service
                .as_ref()
                .and_then(service)
                .map(|one| one.index),
        };
        if request.over {
            self.transfers().received(&request.from, which);
            return Ok(());
        }
        if self.runtime.router.is_draining() {
            return Err("the receiver is shutting down".into());
        }
        if which.kind == Kind::Ownership && !hints::is_incoming(&self.runtime, which.partition) {
            return Err("the receiver has not learned of this ownership change yet".into());
        }
        if which.kind == Kind::Ownership
            && let Some(why) = vnodes::lacks_version(&self.runtime, which.partition)
        {
            return Err(why);
        }
        if which.kind == Kind::Ownership && placement::is_renumbering(&self.runtime) {
            return Err("the receiver is still moving its own rows to the cluster's ring".into());
        }
        let slot = self
            .transfers()
            .receive(&request.from, which, self.now_ms());
        failpoint("place-given");
        slot
    }

    fn slot_rpc(&self, which: TransferKey, over: bool) -> UpdateSlot {
        let service = which
            .service
            .and_then(|index| self.runtime.service_at(usize::from(index)));
        let slot = Receive {
            from: self.runtime.cluster.me().name().clone(),
            kind: which.kind,
            partition: which.partition,
            service: service.map(|service| service.storage_name().to_owned()),
            over,
        };
        UpdateSlot { slot }
    }
}

impl Sending<'_> {
    /// Moves the transfer to `phase`, and logs the change.
    pub(crate) fn enter(&self, phase: Phase) {
        let changed = self
            .handoff
            .transfers()
            .enter(self.which, phase, self.handoff.now_ms());
        if changed {
            let what = format!("entered the {} phase", phase.as_str());
            self.handoff.log_event(self.which, &what);
        }
    }

    /// Records that `amount` was delivered, up to `cursor`. Waits until more may be sent.
    pub(crate) async fn moved(
        &mut self,
        amount: Amount,
        cursor: Option<(u16, Option<Vec<u8>>)>,
    ) -> Result<(), Stop> {
        let handoff = self.handoff;
        handoff
            .transfers()
            .moved(self.which, amount, cursor, handoff.now_ms());
        loop {
            if self
                .renewed_at
                .is_none_or(|renewed_at| renewed_at.elapsed() > RENEW_INTERVAL)
            {
                self.renew_slot().await?;
            }
            if handoff.await_throttle().await? {
                return Ok(());
            }
        }
    }

    async fn renew_slot(&mut self) -> Result<(), Stop> {
        let message = self.handoff.slot_rpc(self.which, false);
        let answer = rpc::call(&self.handoff.runtime, &self.to, &message).await;
        let answer = answer.map_err(Failure::from)?;
        answer.map_err(|why| Stop::Held(format!("{}: {why}", self.to)))?;
        self.renewed_at = Some(Instant::now());
        Ok(())
    }
}

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        self.handoff.transfers().rest(self.which);
        // Skip releasing the receiver's slot if the tokio runtime has already shut down, as it has
        // when the node is stopping.
        if let (Ok(tasks), Some(_)) = (tokio::runtime::Handle::try_current(), self.renewed_at) {
            let runtime = Arc::clone(&self.handoff.runtime);
            let (to, release) = (self.to.clone(), self.handoff.slot_rpc(self.which, true));
            tasks.spawn(async move {
                // Ignore errors: if the release request is lost, the transfer slot expires anyway.
                drop(rpc::call(&runtime, &to, &release).await);
            });
        }
    }
}
