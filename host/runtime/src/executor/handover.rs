//! Hands coordination of a node's causal ranges to substitute replicas during a graceful restart,
//! and takes it back afterwards. This ensures that no range has two coordinating replicas.
//!
//! To [`stop`], a node makes its peers delay new commands for it. It waits until all earlier
//! commands are answered, and then makes the peers route around it.
//!
//! To [`resume`], a node forwards its commands to the substitutes until it has caught up and every
//! peer routes through it. It then delays new commands until the forwarded commands are answered.
//!
//! A node that crashes skips these steps, and peers of release 0.1.0 take no part in them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use vnode_cluster::worker::{self, Next};
use vnode_ring::backoff::Backoff;
use vnode_ring::{NodeName, View};

use super::delivery::Delivery;
use super::{Executor, query_executors};
use crate::peer::peers_up;
use crate::peer::rpc;
pub use crate::peer::rpc::payloads::Stage;
use crate::replication::lineage;
use crate::replication::quorum::{Duty, is_returning};
use crate::{Runtime, join_all};

/// A restarted node holds commands back while it tries to resume coordinating its ranges. This is
/// the maximum hold time for one attempt; the hold time doubles after each failed attempt.
const HOLD_MAX: Duration = Duration::from_secs(60);
/// How often a node checks whether it can run the commands that it is holding back during a
/// handover.
const HOLD_POLL: Duration = Duration::from_millis(2);
/// How often a restarted node polls its peers to see whether it may resume coordinating.
const RESUME_POLL: Duration = Duration::from_millis(50);
/// How long this node waits for its data links to open before it reports ready without them.
const LINKS_WITHIN: Duration = Duration::from_secs(10);

crate::rpc! {
    /// Announces the stage that the sender has reached in a graceful stop or restart.
    pub Announce { from: NodeName, stage: Stage } -> bool, tag [19], within rpc::PATIENT
}

/// The progress of this node's handover, in which other replicas coordinate its ranges during a
/// graceful restart.
pub struct Handover {
    has_resumed: AtomicBool,
    has_stopped: AtomicBool,
    /// Whether the data links to and from the peers have opened; see [`check_links`].
    is_linked: AtomicBool,
    /// Set while this node has caught up after a restart, but must wait for a peer before it
    /// coordinates its ranges again. Holds the peer's name and the time at which the wait began.
    blocked: Mutex<Option<(NodeName, Instant)>>,
}

impl Handover {
    pub(crate) fn new(first_view: &View) -> Handover {
        Handover {
            has_resumed: AtomicBool::new(!is_returning(first_view)),
            has_stopped: AtomicBool::new(false),
            is_linked: AtomicBool::new(!is_returning(first_view)),
            blocked: Mutex::default(),
        }
    }

    /// Whether this node has resumed coordinating its own ranges.
    pub fn has_resumed(&self) -> bool {
        self.has_resumed.load(Ordering::Acquire)
    }

    /// Whether the data links to and from all peers have opened since this node last caught up.
    #[doc(hidden)]
    pub fn is_linked(&self) -> bool {
        self.is_linked.load(Ordering::Acquire)
    }

    /// The peer, if any, that has kept this restarted node from coordinating commands for longer
    /// than `patience`.
    pub fn blocked_by(&self, patience: Duration) -> Option<NodeName> {
        let (peer, since) = self.blocked.lock().clone()?;
        (since.elapsed() > patience).then_some(peer)
    }

    fn set_blocked_by(&self, peer: Option<&NodeName>) {
        let mut blocked = self.blocked.lock();
        let since = blocked.take().map_or_else(Instant::now, |(_, since)| since);
        *blocked = peer.map(|peer| (peer.clone(), since));
    }

    /// Whether this node has handed its ranges over for a graceful stop. Peers then send commands
    /// to other replicas, and must not open new links to this node.
    pub(crate) fn has_stopped(&self) -> bool {
        self.has_stopped.load(Ordering::Acquire)
    }

    /// The initial `Duty` of an executor, which determines whether it coordinates commands.
    pub(crate) fn first_duty(&self) -> Duty {
        match self.has_resumed() {
            true => Duty::Coordinating,
            false => Duty::Returning,
        }
    }
}

/// How long commands may be delayed while the coordination of a range moves between nodes. The
/// limit is a third of the request timeout, so that the delayed commands still have time to run.
fn hold_for(runtime: &Runtime) -> Duration {
    runtime.limits.request_timeout / 3
}

/// Resumes coordinating this node's ranges once that is safe, taking over from the replicas that
/// coordinated them while the node was down.
pub async fn resume(runtime: Arc<Runtime>) {
    let (first, mut attempts) = (hold_for(&runtime), 1);
    let max = HOLD_MAX.max(first);
    if runtime.handover.has_resumed() {
        return;
    }
    drop(timeout(first, await_links(&runtime)).await);
    set_duty(&runtime, Duty::Deferring).await;
    worker::run((), async move || {
        if runtime.handover.has_resumed() {
            return Ok(Next::Done);
        }
        if !runtime.replica_state.is_ready() || !peers_let_resume(&runtime).await {
            return Ok(Next::After(RESUME_POLL));
        }
        let hold_for = Backoff { first, max }.after(attempts);
        set_duty(&runtime, Duty::Resuming).await;
        // Limit the wait for forwarded commands. Two nodes that resume at the same time could
        // otherwise deadlock, each delaying the commands that the other has forwarded.
        let drained = timeout(hold_for, await_forwarded(&runtime)).await.is_ok();
        // Check the peers again, since the last forwarded commands may have left hints for this
        // node.
        if drained && timeout(hold_for, peers_let_resume(&runtime)).await == Ok(true) {
            set_duty(&runtime, Duty::Coordinating).await;
            runtime.handover.has_resumed.store(true, Ordering::Release);
        } else {
            set_duty(&runtime, Duty::Deferring).await;
            attempts += 1;
        }
        Ok(Next::After(RESUME_POLL))
    })
    .await;
}

/// Waits until every peer that is up has links to this node. A peer may see the node as up before
/// it can connect, for example after a change of address.
async fn await_links(runtime: &Runtime) {
    loop {
        let view = runtime.view();
        let calls = peers_up(&view).map(|peer| announce_stage(runtime, peer, Stage::Returned));
        let answers = join_all(calls.collect()).await;
        if answers.into_iter().all(|answer| answer == Ok(true)) {
            return;
        }
        sleep(RESUME_POLL).await;
    }
}

/// Opens the data links in both directions whenever this node finishes catching up.
///
/// A failed link refuses requests until it is reconnected. Links fail while a node starts, and
/// while it is quarantined because its store may contain deleted keys. A quarantine may begin at
/// any time, even after the node has resumed coordinating commands.
#[doc(hidden)]
pub async fn check_links(runtime: Arc<Runtime>) {
    worker::run(runtime.replica_state.changes(), async move || {
        let (state, is_linked) = (&runtime.replica_state, &runtime.handover.is_linked);
        if !state.is_ready() {
            is_linked.store(false, Ordering::Release);
        } else if !runtime.handover.is_linked() {
            let both = async { tokio::join!(await_links(&runtime), await_own_links(&runtime)) };
            if timeout(LINKS_WITHIN, both).await.is_err() {
                tracing::warn!(
                    "timed out opening the data links to a peer; serving commands anyway"
                );
            }
            is_linked.store(state.is_ready(), Ordering::Release);
        }
        Ok(Next::OnChange)
    })
    .await;
}

/// Waits until every executor has a link to every peer that is up. A quarantined peer is skipped:
/// it accepts no links, and checks the links itself when its quarantine ends.
async fn await_own_links(runtime: &Runtime) {
    let is_done = async |peer: &NodeName| {
        let name = peer.clone();
        let open = query_executors(runtime, move |executor| {
            executor.dispatcher.delivery.outbound.connect(&name)
        });
        !open.await.contains(&false) || lineage::is_quarantined(runtime, peer).await == Ok(true)
    };
    loop {
        let view = runtime.view();
        let answers = join_all(peers_up(&view).map(is_done).collect()).await;
        if !answers.contains(&false) {
            return;
        }
        sleep(RESUME_POLL).await;
    }
}

/// Whether every peer that is up has resumed routing commands to this node, and has no hints left
/// for it.
async fn peers_let_resume(runtime: &Runtime) -> bool {
    let view = runtime.view();
    let lets_resume = async |peer| {
        announce_stage(runtime, peer, Stage::Returned).await == Ok(true)
            && lineage::has_hints(runtime, peer).await == Ok(false)
    };
    let answers = join_all(peers_up(&view).map(lets_resume).collect()).await;
    let blocker = peers_up(&view).zip(answers).find(|(_, lets)| !lets);
    let blocker = blocker.map(|(peer, _)| peer);
    runtime.handover.set_blocked_by(blocker);
    blocker.is_none()
}

async fn await_forwarded(runtime: &Runtime) {
    let has_detours = |executor: &mut Executor| {
        let replicator = &executor.dispatcher.delivery.replicator;
        replicator.has_detours(executor.routes().view().me())
    };
    while query_executors(runtime, has_detours).await.contains(&true) {
        sleep(HOLD_POLL).await;
    }
}

async fn set_duty(runtime: &Runtime, duty: Duty) {
    let done = query_executors(runtime, move |executor| {
        executor.dispatcher.delivery.replicator.set_duty(duty);
        executor.dispatcher.retry_deferred();
    });
    done.await;
}

/// Before a graceful stop, hands the coordination of this node's ranges to other replicas. The
/// future `drained` must complete once this node's clients have received their replies. A short
/// timeout limits the wait for slow commands and peers.
pub async fn stop(runtime: &Runtime, drained: impl Future<Output = ()>) {
    let view = runtime.view();
    let pause = async |peer| {
        while announce_stage(runtime, peer, Stage::Stopping).await == Ok(false) {
            sleep(HOLD_POLL).await;
        }
    };
    let paused = join_all(peers_up(&view).map(pause).collect());
    let finished = async { tokio::join!(paused, drained) };
    if timeout(hold_for(runtime), finished).await.is_err() {
        tracing::warn!(
            "running commands did not finish in time, so their ranges are handed over to other \
             replicas anyway; in causal services, their writes may conflict with later writes"
        );
    }
    runtime.handover.has_stopped.store(true, Ordering::Release);
    let calls = peers_up(&view).map(|peer| announce_stage(runtime, peer, Stage::Stopped));
    drop(timeout(hold_for(runtime), join_all(calls.collect())).await);
}

async fn announce_stage(runtime: &Runtime, peer: &NodeName, stage: Stage) -> Result<bool, String> {
    let from = runtime.view().me().clone();
    let answer = rpc::if_supported(rpc::call(runtime, peer, &Announce { from, stage }).await)?;
    Ok(answer.unwrap_or(true))
}

/// Handles a peer's announcement that it has reached a [`Stage`] of its graceful stop or restart.
pub async fn answer(runtime: &Runtime, peer: NodeName, stage: Stage) -> bool {
    // The peer may hang at any stage of the handover, so its announcement expires after a timeout.
    let until = Instant::now() + 2 * hold_for(runtime);
    let answers = query_executors(runtime, move |executor| {
        let Delivery {
            outbound,
            replicator,
            ..
        } = &mut executor.dispatcher.delivery;
        match stage {
            // A quarantined node has nothing to wait for, because it opens no links and coordinates
            // no commands.
            Stage::Returned if executor.runtime.replica_state.is_quarantined() => true,
            Stage::Returned => outbound.connect(&peer) && !replicator.has_detours(&peer),
            Stage::Stopping => outbound.mark_stopping(&peer, until),
            Stage::Stopped => {
                outbound.mark_stopped(&peer, until);
                executor.dispatcher.retry_deferred();
                true
            }
        }
    });
    !answers.await.contains(&false)
}
