//! Failure detection with the SWIM protocol, whose packets travel as messages on the control links.
//!
//! Each node probes its peers in turn, requests indirect probes when one does not answer, and
//! gossips the results. A node also considers a peer down while its own link to that peer is
//! broken, even if others can reach the peer. Verdicts only select fallbacks, so a wrong one does
//! little harm. No code may assume that two nodes agree. The `foca` crate implements the protocol;
//! this module supplies its timers, its transport and the state of the links.

mod refutations;

use std::collections::{BTreeMap, BTreeSet};
use std::num::{NonZeroU8, NonZeroUsize};
use std::sync::Arc;
use std::time::Duration;

use foca::{Config, Foca, Member, Notification, PeriodicParams, State, Timer};
use rand::rngs::SmallRng;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};
use vnode_ring::NodeName;

use self::refutations::Refutations;
use super::damping::{Damping, Sight};
use super::peers::{Peers, Verdict};
use super::wire::{LIVENESS_BYTES_MAX, PacketCodec};
use crate::task::essential;

/// Interval between probes.
pub const PROBE_EVERY: Duration = Duration::from_millis(180);

/// How long to wait for a probe's answer before requesting indirect probes.
pub const PROBE_ANSWER: Duration = Duration::from_millis(70);

/// How long a suspected node has to refute the suspicion before it is declared down. Together with
/// [`PROBE_EVERY`] this sets the shortest stall that counts as a failure: a node that is paused for
/// 700 ms still refutes in time.
pub const SUSPECT_FOR: Duration = Duration::from_millis(600);

/// The suspicion timeout for a node that has probably exited, because it closed its link and
/// accepts no new connection.
pub const GONE_FOR: Duration = Duration::from_millis(250);

/// Interval at which this node announces itself to known nodes that are not up, so that they find
/// each other again.
pub const ANNOUNCE_EVERY: Duration = Duration::from_millis(250);

/// How long this node's link to a peer may stay broken before this node treats the peer as down,
/// even though other nodes can reach it. The link to a restarted peer is restored much sooner.
const CUT_OFF_AFTER: Duration = Duration::from_secs(1);

/// The failure detector's timeouts are extended by a multiple of the measured round-trip time. This
/// caps that measurement, so that one slow member cannot stall failure detection.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(400);

/// The gossip interval and fan-out.
const GOSSIP_EVERY: Duration = Duration::from_millis(100);
const GOSSIP_TO: NonZeroUsize = NonZeroUsize::MIN.saturating_add(2);

/// Interval between requests for one peer's full member list, in case updates were lost.
const CATCH_UP_EVERY: Duration = Duration::from_secs(5);

/// The number of nodes asked for an indirect probe.
const INDIRECT_PROBES: NonZeroUsize = NonZeroUsize::MIN.saturating_add(2);

/// How many times each node gossips one update. The value is enough for a cluster of 64 nodes.
const MAX_TRANSMISSIONS: NonZeroU8 = NonZeroU8::MIN.saturating_add(9);

/// Maximum queued incoming packets. Further packets are dropped.
const PACKETS_MAX: usize = 1024;

/// A node's SWIM identity. The incarnation rises with each restart and each refutation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    node: NodeName,
    incarnation: u64,
}

impl foca::Identity for Identity {
    type Addr = NodeName;

    /// Always returns `None`, so that foca does not automatically refute a claim that this node is
    /// down. Foca's refutations have no rate limit, so [`Detector::refute`] sends them instead.
    fn renew(&self) -> Option<Identity> {
        None
    }

    fn addr(&self) -> NodeName {
        self.node.clone()
    }

    fn win_addr_conflict(&self, adversary: &Identity) -> bool {
        self.incarnation > adversary.incarnation
    }
}

/// The failure detector for all nodes in `Peers`. It stops when it is dropped, and the other nodes
/// then see this node as down.
#[derive(Debug)]
pub struct Liveness {
    packets: mpsc::Sender<Vec<u8>>,
    leave: mpsc::Sender<oneshot::Sender<()>>,
    sight: watch::Receiver<Sight>,
    task: AbortHandle,
}

impl Liveness {
    /// Starts the failure detector, which also marks nodes as down in `peers`. Needs a tokio
    /// runtime.
    ///
    /// `gone` is the receiver that `Peers::new` returned. `incarnation` should exceed every
    /// incarnation of the node's last run, as
    /// [`Cluster::next_incarnation`](crate::Cluster::next_incarnation) guarantees. Otherwise peers
    /// treat the node as down until its incarnation has caught up.
    #[must_use]
    pub fn start(
        peers: Arc<Peers>,
        gone: mpsc::Receiver<NodeName>,
        incarnation: u64,
        rng: SmallRng,
    ) -> Liveness {
        let (packets, packets_read) = mpsc::channel(PACKETS_MAX);
        let (leave, leave_read) = mpsc::channel(1);
        let me = peers.me().name().clone();
        let mut damping = Damping::default();
        damping.saw(&me, Verdict::Up, Instant::now());
        let (show, sight) = watch::channel(damping.sight(&BTreeSet::from([me.clone()])));
        let foca = Foca::new(
            Identity {
                node: me,
                incarnation,
            },
            config(),
            rng,
            PacketCodec,
        );
        let runtime = FocaRuntime {
            peers,
            damping,
            refutations: Refutations::default(),
            broken: BTreeMap::new(),
            timers: BTreeMap::new(),
            last_timer_id: 0,
            changed: false,
        };
        let state = Detector {
            foca,
            runtime,
            show,
        };
        let detector = state.run(packets_read, gone, leave_read);
        let task = tokio::spawn(essential("failure detector", detector)).abort_handle();
        Liveness {
            packets,
            leave,
            sight,
            task,
        }
    }

    /// Queues a packet that another node sent with `Peers::tell`. Drops it if the queue is full.
    pub fn hear(&self, packet: Vec<u8>) {
        let _ = self.packets.try_send(packet);
    }

    /// Watches the set of nodes that are up, which always includes this node.
    #[must_use]
    pub fn sight(&self) -> watch::Receiver<Sight> {
        self.sight.clone()
    }

    /// Announces that this node is stopping, so that peers need not detect it. Call it before
    /// shutdown; the detector stops afterwards.
    pub async fn leave(&self) {
        let (done, is_done) = oneshot::channel();
        if self.leave.send(done).await.is_ok() {
            let _ = is_done.await;
        }
    }
}

impl Drop for Liveness {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn config() -> Config {
    Config {
        probe_period: PROBE_EVERY,
        probe_rtt: PROBE_ANSWER,
        num_indirect_probes: INDIRECT_PROBES,
        max_transmissions: MAX_TRANSMISSIONS,
        suspect_to_down_after: SUSPECT_FOR,
        // Never forget members that are down. Identities are not reused, and foca keeps only one
        // entry for each node name.
        remove_down_after: None,
        max_packet_size: NonZeroUsize::MIN.saturating_add(LIVENESS_BYTES_MAX - 1),
        notify_down_members: true,
        periodic_announce: Some(PeriodicParams {
            frequency: CATCH_UP_EVERY,
            num_members: NonZeroUsize::MIN,
        }),
        // Disable foca's announcements to down members, because foca stops them when no other
        // member is up. `Detector::announce` sends them instead.
        periodic_announce_to_down_members: None,
        periodic_gossip: Some(PeriodicParams {
            frequency: GOSSIP_EVERY,
            num_members: GOSSIP_TO,
        }),
    }
}

/// A scheduled action of the failure detector.
enum Due {
    Foca(Timer<Identity>),
    /// The timer that declares this member down, unless the member has refuted the suspicion by
    /// then.
    Gone(Member<Identity>),
    Refute,
    Announce,
}

/// The runtime that foca calls: transport, timers and notifications.
struct FocaRuntime {
    peers: Arc<Peers>,
    damping: Damping,
    refutations: Refutations,
    /// Nodes that SWIM considers up but to which this node has no link, and since when.
    broken: BTreeMap<NodeName, Instant>,
    /// Scheduled actions, ordered by time and then by insertion.
    timers: BTreeMap<(Instant, u64), Due>,
    last_timer_id: u64,
    /// Whether the published set of up nodes may need an update.
    changed: bool,
}

impl FocaRuntime {
    fn later(&mut self, after: Duration, due: Due) {
        self.last_timer_id += 1;
        self.timers
            .insert((Instant::now() + after, self.last_timer_id), due);
    }

    /// Marks a node as down if this node cannot reach it, even though SWIM considers it up.
    /// Otherwise requests would wait for that node instead of using a fallback.
    fn check_links(&mut self, active: &BTreeSet<NodeName>, now: Instant) {
        let broken = active.iter().filter(|node| self.peers.is_broken(node));
        let since = |node: &NodeName| self.broken.get(node).copied().unwrap_or(now);
        self.broken = broken.map(|node| (node.clone(), since(node))).collect();
        for node in active {
            match self.broken.get(node) {
                None => self.damping.saw(node, Verdict::Up, now),
                Some(since) if now.duration_since(*since) >= CUT_OFF_AFTER => {
                    self.damping.saw(node, Verdict::Down, now);
                }
                Some(_) => {}
            }
        }
    }

    fn take_due(&mut self, now: Instant) -> Option<Due> {
        let first = self
            .timers
            .first_entry()
            .filter(|first| first.key().0 <= now)?;
        Some(first.remove())
    }

    fn wake_at(&self) -> Option<Instant> {
        let first = self.timers.keys().next().map(|&(at, _)| at);
        first.into_iter().chain(self.damping.due()).min()
    }
}

impl foca::Runtime<Identity> for &mut FocaRuntime {
    fn notify(&mut self, notification: Notification<'_, Identity>) {
        let now = Instant::now();
        self.changed = true;
        match notification {
            Notification::MemberUp(member) => self.damping.saw(&member.node, Verdict::Up, now),
            Notification::MemberDown(member) => self.damping.saw(&member.node, Verdict::Down, now),
            Notification::Rename(_, member) => self.damping.restarted(&member.node, now),
            Notification::Defunct => {
                if let Some(wait) = self.refutations.called_down(now) {
                    self.later(wait, Due::Refute);
                }
            }
            Notification::Active | Notification::Idle | Notification::Rejoin(_) => {}
        }
    }

    fn send_to(&mut self, to: Identity, data: &[u8]) {
        self.peers.tell(&to.node, data);
    }

    /// Schedules a SWIM timer. The configured timeouts suit a LAN, so each timeout is extended by
    /// the measured time of the network round trips that it covers.
    fn submit_after(&mut self, timer: Timer<Identity>, after: Duration) {
        let round_trips = match timer {
            Timer::SendIndirectProbe { .. } | Timer::ChangeSuspectToDown { .. } => 1,
            // A probe takes three round trips: one for the direct attempt and two for the indirect
            // attempt.
            Timer::ProbeRandomMember(_) => 3,
            _ => 0,
        };
        let round_trip = self.peers.longest_round_trip().min(ROUND_TRIP_MAX);
        self.later(after + round_trip * round_trips, Due::Foca(timer));
    }
}

/// The failure detector's task.
struct Detector {
    foca: Foca<Identity, PacketCodec, SmallRng, foca::NoCustomBroadcast>,
    runtime: FocaRuntime,
    show: watch::Sender<Sight>,
}

impl Detector {
    async fn run(
        mut self,
        mut packets: mpsc::Receiver<Vec<u8>>,
        mut gone: mpsc::Receiver<NodeName>,
        mut leave: mpsc::Receiver<oneshot::Sender<()>>,
    ) {
        self.runtime.later(Duration::ZERO, Due::Announce);
        let peers = Arc::clone(&self.runtime.peers);
        loop {
            let wake_at = self.runtime.wake_at().unwrap_or_else(Instant::now);
            // Handle packets before timers, so that after a stall the queued answers are read
            // before any node is suspected.
            tokio::select! { biased;
                Some(done) = leave.recv() => {
                    log(self.foca.leave_cluster(&mut self.runtime));
                    let _ = done.send(());
                    return;
                }
                Some(packet) = packets.recv() => self.take(&packet),
                Some(node) = gone.recv() => self.suspect_exited(&node),
                // Until a peer hears from a restarted node, it may still declare the previous run
                // down, and would then fail the commands that it has sent to the new one.
                () = peers.link_opened() => self.announce(),
                () = sleep_until(wake_at) => {}
            }
            let now = Instant::now();
            while let Some(due) = self.runtime.take_due(now) {
                self.act(due);
            }
            if self.runtime.damping.due().is_some_and(|due| due <= now) {
                self.runtime.damping.settle(now);
                self.runtime.changed = true;
            }
            if std::mem::take(&mut self.runtime.changed) {
                self.publish();
            }
        }
    }

    fn act(&mut self, due: Due) {
        match due {
            Due::Foca(timer) if self.is_refuted(&timer) => {}
            Due::Foca(timer) => log(self.foca.handle_timer(timer, &mut self.runtime)),
            Due::Gone(member) => self.declare_down(&member),
            Due::Refute => self.refute(),
            Due::Announce => {
                self.announce();
                // The set of known nodes may have changed.
                self.runtime.changed = true;
                self.runtime.later(ANNOUNCE_EVERY, Due::Announce);
            }
        }
    }

    /// Handles a SWIM packet. Packets are dropped while a refutation is pending, because they are
    /// addressed to this node's old identity. Otherwise two nodes that consider each other down
    /// would reply to each other in a loop until the refutation.
    fn take(&mut self, packet: &[u8]) {
        if !self.runtime.refutations.is_waiting() {
            log(self.foca.handle_data(packet, &mut self.runtime));
        }
    }

    /// Refutes the claim that this node is down by taking a higher incarnation, which peers treat
    /// like a restart. The new incarnation is announced to all peers, so that a peer that remembers
    /// an even higher one responds at once.
    fn refute(&mut self) {
        let Some(leap) = self.runtime.refutations.refute(Instant::now()) else {
            return;
        };
        let Identity { node, incarnation } = self.foca.identity().clone();
        let incarnation = incarnation.saturating_add(leap);
        let me = Identity { node, incarnation };
        log(self.foca.change_identity(me, &mut self.runtime));
        for node in self.runtime.peers.nodes() {
            self.announce_to(node);
        }
        let text = "this node announced a higher incarnation number because peers wrongly \
                    considered it down";
        match leap {
            1 => tracing::info!(incarnation, "{text}"),
            // This is a repeated refutation, so log it only at debug level.
            _ => tracing::debug!(incarnation, leap, "{text}"),
        }
    }

    /// Whether the suspicion that `timer` belongs to has already been refuted. Such a timer must be
    /// dropped: foca 2.0.0 would still notify the suspected node that it is down, and that node
    /// would change its identity needlessly.
    fn is_refuted(&self, timer: &Timer<Identity>) -> bool {
        let Timer::ChangeSuspectToDown {
            member_id,
            incarnation,
            ..
        } = timer
        else {
            return false;
        };
        self.member(&member_id.node)
            .is_none_or(|member| member.id() != member_id || member.incarnation() != *incarnation)
    }

    /// Announces this node to the known nodes that are not up, and checks the links to the nodes
    /// that are up.
    fn announce(&mut self) {
        let active: BTreeSet<NodeName> = self
            .foca
            .iter_members()
            .map(|member| member.id().node.clone())
            .collect();
        for node in self.runtime.peers.nodes() {
            if !active.contains(&node) {
                self.announce_to(node);
            }
        }
        self.runtime.check_links(&active, Instant::now());
    }

    fn announce_to(&mut self, node: NodeName) {
        // The incarnation does not matter, because the message is addressed by node name.
        let any_incarnation = Identity {
            node,
            incarnation: 0,
        };
        log(self.foca.announce(any_incarnation, &mut self.runtime));
    }

    fn member(&self, node: &NodeName) -> Option<Member<Identity>> {
        self.foca
            .iter_members()
            .find(|member| member.id().node == *node)
            .cloned()
    }

    /// Marks a node as suspect without probing it, because its process seems to have exited. The
    /// node has [`GONE_FOR`] to refute the suspicion through other nodes.
    fn suspect_exited(&mut self, node: &NodeName) {
        let Some(member) = self.member(node) else {
            return;
        };
        let suspect = Member::new(member.id().clone(), member.incarnation(), State::Suspect);
        log(self
            .foca
            .apply_many(std::iter::once(suspect.clone()), true, &mut self.runtime));
        log(self.foca.gossip(&mut self.runtime));
        self.runtime.later(GONE_FOR, Due::Gone(suspect));
    }

    fn declare_down(&mut self, suspect: &Member<Identity>) {
        if self.runtime.peers.is_open(&suspect.id().node) {
            return;
        }
        // Declare the node down only if its entry is unchanged. If it has refuted the suspicion or
        // restarted, its identity or incarnation differs.
        if self.member(&suspect.id().node).as_ref() == Some(suspect) {
            let down = Member::new(suspect.id().clone(), suspect.incarnation(), State::Down);
            log(self
                .foca
                .apply_many(std::iter::once(down), true, &mut self.runtime));
        }
    }

    /// Publishes which nodes are up after flap damping. `Peers` gets the undamped states instead,
    /// so that RPCs can be sent to any node that responds.
    fn publish(&mut self) {
        let peers = &self.runtime.peers;
        let mut known: BTreeSet<NodeName> = peers.nodes().into_iter().collect();
        for node in &known {
            if let Some(verdict) = self.runtime.damping.seen(node) {
                peers.set_down(node, verdict);
            }
        }
        known.insert(peers.me().name().clone());
        let sight = self.runtime.damping.sight(&known);
        self.show.send_if_modified(|old| {
            let changed = *old != sight;
            if changed {
                *old = sight;
            }
            changed
        });
    }
}

/// Logs a foca error at debug level. Bad packets come from other nodes and are harmless.
fn log(result: Result<(), foca::Error>) {
    if let Err(error) = result {
        tracing::debug!(%error, "the failure detector could not process a packet or timer event");
    }
}

#[cfg(test)]
mod tests;
