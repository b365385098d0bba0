//! Node-level support for strong services. The replication protocol itself runs in the vnodes.
//!
//! - [`Controller`] turns each view into the layouts of the services.
//! - [`control`] is the task that drives the timers of busy vnodes and commits their proposals.
//! - `primaries` finds the primaries and followers in a view.
//! - `leaderless` holds the commands whose range has no reachable primary.
//! - `followers` carries a primary's messages to its followers, and their answers.
//! - `laggards` finds the followers that are slow.
//! - `confirmation` is the message in which a node confirms the reads of many ranges.
//! - `fullness` chooses the primaries while stores are full.
//! - [`health`] summarizes the state of the ranges for operators.

pub(crate) mod confirmation;
pub mod control;
pub(crate) mod followers;
mod fullness;
pub mod health;
pub(crate) mod laggards;
pub(crate) mod leaderless;
pub(crate) mod primaries;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::request::{Consistency, Replies, Request, Work};
use vnode::service::Service;
use vnode::strong::Event;
use vnode::strong::coordination::{Conditions, Identity, Layout};
use vnode_ring::strong::{self, MemberId};
use vnode_ring::{PartitionId, Role, View};

use crate::Runtime;
use crate::replication::state::member_number;
use crate::scheduler::inbox::Message;
use crate::scheduler::vnodes::with_vnode;

/// This node's state as a member of in-sync sets.
#[derive(Default)]
pub struct Controller {
    state: Mutex<State>,
    /// Wakes the control task.
    wake: Arc<Notify>,
    /// Whether the node's strong replicas have all been in sync at some point since it started.
    has_caught_up: AtomicBool,
}

#[derive(Clone, Default)]
struct State {
    /// The node's identity in the strong replication protocol. It is set once the node has recorded
    /// its startup in the cluster map.
    identity: Option<Identity>,
    is_stopping: bool,
    is_unhealthy: bool,
    /// The members whose stores refuse new data.
    full: Vec<MemberId>,
    /// The number of active [suspensions](control::suspend_if_alone). Commands of strong services
    /// do not run while it is above zero.
    suspensions: usize,
}

impl Controller {
    /// This node's identity in the strong protocol. `None` unless the node has registered in the
    /// cluster of `view`, and `view` is recent enough to include that registration.
    fn identity(&self, view: &View) -> Option<Identity> {
        self.state.lock().identity.filter(|identity| {
            identity.cluster == Identity::cluster_of(view.map())
                && Some(identity.me) == member_number(view)
                && identity.started <= view.map().epoch()
        })
    }

    /// Whether the node's strong replicas have caught up. Also true if the cluster has no strong
    /// services, or if no majority of the nodes is up.
    ///
    /// Without a majority, the node cannot catch up. It still counts as ready, because an
    /// orchestrator may wait for it to be ready before starting the next node.
    pub fn is_ready(&self, view: &View) -> bool {
        let up = view.nodes().iter().filter(|node| view.is_up(node)).count();
        self.has_caught_up.load(Ordering::Relaxed)
            || view.map().groups().is_empty()
            || up <= view.nodes().len() / 2
    }
}

/// The member numbers of the nodes that are not up.
pub(crate) fn down(view: &View) -> Vec<MemberId> {
    let members = view.map().members().iter();
    members
        .filter(|(name, _)| !view.is_up(name))
        .map(|(_, member)| member.card.number)
        .collect()
}

/// Computes each strong service's layout (its in-sync sets and placement) from `view`, and notifies
/// the service's vnodes. The caller holds the scheduler's topology lock, and has not published the
/// view yet.
pub fn follow(runtime: &Runtime, view: &View) {
    let (controller, map) = (&runtime.strong, view.map());
    let identity = controller
        .identity(view)
        .filter(|_| !map.groups().is_empty());
    let State {
        is_stopping,
        is_unhealthy,
        full,
        ..
    } = controller.state.lock().clone();
    let conditions = Conditions {
        down: down(view),
        can_reconfigure: view.claimant().is_some_and(|claimant| view.is_up(claimant)),
        is_resigning: is_stopping || is_unhealthy || runtime.peer_health.is_damaged(),
        is_sealing: identity.is_some() && map.is_sealing(),
    };
    let place = |n| {
        let mut placement = map.placement(n);
        for wanted in placement.iter_mut().filter(|_| !full.is_empty()) {
            fullness::prefer(wanted, &full, &conditions.down);
        }
        Arc::new(placement)
    };
    let is_restored = runtime.cluster.restores().rows_are_restored();
    let mut placements = BTreeMap::new();
    for service in runtime.services() {
        let known = map
            .groups()
            .get(service.name())
            .zip(map.services().get(service.name()));
        let layout = identity.zip(known).map(|(identity, (groups, entry))| {
            let n = entry.settings.replicas();
            Layout {
                identity,
                map: Arc::clone(map),
                groups: Arc::clone(groups),
                placement: Arc::clone(placements.entry(n).or_insert_with(|| place(n))),
                is_replicated: groups
                    .all()
                    .iter()
                    .all(|group| group.is_enough(group.members.len())),
                conditions: conditions.clone(),
            }
        });
        service.coordination.set_restored(is_restored);
        if service.coordination.set_layout(layout, &controller.wake) {
            // Notify only the vnodes of the current ring. During a resize, the vnodes of the new
            // ring are notified when they begin to serve.
            for range in runtime.ring_size().partitions() {
                notify(runtime, service, range, &Event::Changed);
            }
        }
    }
}

/// Builds an internal request of the strong replication protocol, which belongs to no client
/// command.
fn request(
    service: u16,
    range: PartitionId,
    (work, words): (Work, CommandArgs),
    within: Duration,
) -> Box<Request> {
    let consistency = Consistency::single(within);
    Box::new(Request {
        service,
        role: Role::Fallback,
        tries: u8::MAX,
        ..Request::internal(work, words, range, consistency, Instant::now())
    })
}

/// A request that notifies a local vnode of an event. It never times out.
pub(crate) fn notification(service: u16, range: PartitionId, event: &Event) -> Box<Request> {
    request(
        service,
        range,
        (Work::Notify, CommandArgs::one(strong::encode(event).into())),
        Duration::MAX,
    )
}

/// Notifies the local vnode of a range of an event.
pub fn notify(runtime: &Runtime, service: &Service, range: PartitionId, event: &Event) {
    let cell = runtime.scheduler.cell(service.index.into(), range);
    runtime.scheduler.send(
        cell,
        Message::Here(notification(service.index, range, event)),
    );
}

/// Fails the commands whose replies a strong vnode is still withholding. Call this before removing
/// the vnode's cell.
pub fn retire(runtime: &Runtime, cell: usize, vnode: &mut vnode::Vnode) {
    let mut replies = Replies::default();
    vnode.retire_copy(&mut replies);
    deliver(runtime, cell, replies);
}

/// Makes an executor deliver the replies that a vnode produced outside the executor's normal
/// processing loop.
pub fn deliver(runtime: &Runtime, cell: usize, replies: Replies) {
    runtime
        .scheduler
        .send(cell, Message::Returned(cell, replies));
}

/// Calls [`retire`] on a vnode that is still in its cell.
///
/// # Errors
/// The node is stopping.
pub async fn retire_in_place(runtime: &Runtime, cell: usize) -> Result<(), Failure> {
    with_vnode(runtime, cell, |vnode| retire(runtime, cell, vnode)).await
}
