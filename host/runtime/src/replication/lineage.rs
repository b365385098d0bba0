//! Exchanges lineages with peers, so that a data directory restored from an older copy is detected
//! before its rows spread. See [`Lineage`].
//!
//! Lineages are exchanged when a node starts, when a data link opens, and before tombstones are
//! removed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use vnode_cluster::worker::{self, Next};
use vnode_ring::{NodeName, View};

use crate::peer::peers_up;
use crate::peer::rpc;
use crate::replication::hints;
use crate::replication::state::persist::save;
use crate::replication::state::{Lineage, member_number};
use crate::{Runtime, join_all};

/// The retry interval for sending this node's lineage to peers that have not received it since
/// startup.
const ANNOUNCE_EVERY: Duration = Duration::from_millis(100);
/// How long the setup of a data link to a peer waits for the control link to that peer. The two
/// links connect at about the same time.
const CONTROL_LINK_WITHIN: Duration = Duration::from_millis(500);
const CONTROL_LINK_POLL: Duration = Duration::from_millis(5);

crate::rpc! {
    /// Exchanges the lineages of two nodes' stores.
    pub Exchange { summary: Summary, action: Action } -> Result<Summary, String>,
    tag [12], within rpc::PATIENT
}

/// The message that a node sends to a peer when they compare the run histories (lineages) of their
/// stores.
#[derive(Serialize, Deserialize)]
pub struct Summary {
    node: NodeName,
    member: u64,
    lineage: Lineage,
    quarantined: bool,
    /// The services in which the sender holds hints destined for the receiver.
    hinted: BTreeSet<String>,
}

/// What a node must do when it receives a peer's lineage (the run history of the peer's store).
/// With every action, the node also compares that lineage with its own. It responds after the
/// action is done.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Compares the two nodes' checkpoint histories, without taking a checkpoint or saving the
    /// histories.
    Compare,
    /// Adds a checkpoint to the store's history, and writes it to disk.
    Checkpoint,
    /// Persists the lineages received from peers.
    Save,
}

/// Sends this node's checkpoint history (its lineage) to every member after startup. Also polls the
/// members that hold hints for this node. Runs until the node stops.
pub async fn announce(runtime: Arc<Runtime>) {
    let mut informed = BTreeSet::new();
    worker::run(runtime.replica_state.changes(), async move || {
        let (view, awaited) = (
            runtime.replica_state.view(),
            runtime.replica_state.awaited(),
        );
        informed.retain(|peer| view.is_up(peer) && !awaited.contains(peer));
        let peers: Vec<_> = peers_up(&view)
            .filter(|peer| !informed.contains(*peer))
            .collect();
        if peers.is_empty() {
            return Ok(Next::OnChange);
        }
        let (me, own) = (member_number(&view), runtime.replica_state.lineage());
        let knows_me = |theirs: Summary| me.is_none_or(|me| theirs.lineage.knows(me, &own));
        let calls = peers
            .iter()
            .map(|peer| exchange(&runtime, peer, Action::Compare));
        let replies = join_all(calls.collect()).await;
        for (peer, reply) in peers.into_iter().zip(replies) {
            if reply.is_ok_and(|theirs| theirs.is_none_or(knows_me)) {
                informed.insert(peer.clone());
            }
        }
        Ok(Next::After(ANNOUNCE_EVERY))
    })
    .await;
}

/// Checks that rows may be replicated over a new data link to `peer`. The two nodes exchange their
/// checkpoint histories, to detect a store that was restored from an older copy.
pub(crate) async fn clear_link(runtime: &Runtime, peer: &NodeName) -> Result<(), String> {
    let started = Instant::now();
    loop {
        match exchange(runtime, peer, Action::Compare).await {
            Ok(theirs) => return require_trusted(runtime, theirs.as_ref()),
            Err(why) if started.elapsed() > CONTROL_LINK_WITHIN => return Err(why),
            Err(_) => tokio::time::sleep(CONTROL_LINK_POLL).await,
        }
    }
}

/// Whether a peer holds hints for this node. Makes an RPC.
pub(crate) async fn has_hints(runtime: &Runtime, peer: &NodeName) -> Result<bool, String> {
    let theirs = exchange(runtime, peer, Action::Compare).await?;
    Ok(theirs.is_some_and(|theirs| is_hinted(runtime, &theirs)))
}

/// Asks a peer by RPC whether its store is quarantined, meaning that it was restored from an older
/// copy and may contain deleted keys.
pub(crate) async fn is_quarantined(runtime: &Runtime, peer: &NodeName) -> Result<bool, String> {
    let theirs = exchange(runtime, peer, Action::Compare).await?;
    Ok(theirs.is_some_and(|theirs| theirs.quarantined))
}

/// Prepares the removal of tombstones older than `before_ms`. Each member takes a checkpoint, and
/// then all members store all checkpoints. Afterwards, a store restored from any earlier copy is
/// detected as stale.
pub(crate) async fn fence(runtime: &Runtime, view: &View, before_ms: u64) -> Result<(), String> {
    if view.nodes().len() == 1 {
        return Ok(());
    }
    act(runtime, Action::Checkpoint).await?;
    broadcast(runtime, view, Action::Checkpoint).await?;
    runtime
        .replica_state
        .change_lineage(|lineage| lineage.reap_before(before_ms));
    act(runtime, Action::Save).await?;
    broadcast(runtime, view, Action::Save).await
}

async fn broadcast(runtime: &Runtime, view: &View, action: Action) -> Result<(), String> {
    let own = summary(runtime, view.me())?;
    let calls = peers_up(view).map(|peer| exchange(runtime, peer, action));
    for reply in join_all(calls.collect()).await {
        let Some(theirs) = reply? else { continue };
        require_trusted(runtime, Some(&theirs))?;
        let known_here = runtime
            .replica_state
            .lineage()
            .knows(theirs.member, &theirs.lineage);
        if !known_here || !theirs.lineage.knows(own.member, &own.lineage) {
            return Err(format!(
                "{} or this node has not yet recorded the other's latest store checkpoint",
                theirs.node
            ));
        }
    }
    Ok(())
}

/// Handles a peer's request to exchange lineages, the run histories that reveal a store restored
/// from an older copy.
pub async fn answer(
    runtime: &Runtime,
    theirs: &Summary,
    action: Action,
) -> Result<Summary, String> {
    if runtime.handover.has_stopped() {
        return Err("the node is stopping".into());
    }
    require_current_member(&runtime.view(), theirs)?;
    compare(runtime, &theirs.node, Some(theirs));
    act(runtime, action).await?;
    summary(runtime, &theirs.node)
}

/// Exchanges store run histories (lineages) with a peer. Returns the peer's `Summary`, or `None` if
/// the peer runs a release that does not support this.
async fn exchange(
    runtime: &Runtime,
    peer: &NodeName,
    action: Action,
) -> Result<Option<Summary>, String> {
    let summary = summary(runtime, peer)?;
    let reply = rpc::if_supported(rpc::call(runtime, peer, &Exchange { summary, action }).await)?;
    let theirs = reply.transpose()?;
    if let Some(theirs) = &theirs {
        require_current_member(&runtime.view(), theirs)?;
    }
    compare(runtime, peer, theirs.as_ref());
    Ok(theirs)
}

fn compare(runtime: &Runtime, peer: &NodeName, theirs: Option<&Summary>) {
    let started_ms = runtime.clock.started_ms();
    if let Some(theirs) = theirs {
        runtime
            .replica_state
            .compare(theirs.member, &theirs.lineage, started_ms);
    }
    let has_hints = theirs.is_some_and(|theirs| is_hinted(runtime, theirs));
    runtime.replica_state.heard_from(peer, has_hints);
}

/// Whether a peer has hints for a service that this node runs or is about to run.
fn is_hinted(runtime: &Runtime, theirs: &Summary) -> bool {
    theirs.hinted.iter().any(|name| {
        runtime.view().map().services().stored_as(name).is_some()
            || runtime.registry.stored_as(name).is_some()
    })
}

async fn act(runtime: &Runtime, action: Action) -> Result<(), String> {
    match action {
        Action::Compare => return Ok(()),
        Action::Checkpoint => runtime.replica_state.change_lineage(Lineage::checkpoint),
        Action::Save => {}
    }
    save(runtime).await
}

fn summary(runtime: &Runtime, peer: &NodeName) -> Result<Summary, String> {
    let view = runtime.view();
    let name = view.me();
    let mut hints = hints::due(runtime);
    // A read-only node reports no hints, because it cannot delete the hints that it has already
    // delivered.
    hints.retain(|hint| {
        view.ring().is_owner(peer, hint.partition) && !runtime.peer_health.is_read_only()
    });
    Ok(Summary {
        node: name.clone(),
        member: member_number(&view).ok_or_else(|| format!("{name} is not a member"))?,
        lineage: runtime.replica_state.lineage(),
        quarantined: runtime.replica_state.is_quarantined(),
        hinted: hints
            .iter()
            .map(|hint| hint.service.storage_name().to_owned())
            .collect(),
    })
}

/// Rejects a peer whose data directory belongs to a member that has since been replaced. The age of
/// that directory cannot be checked, because the old member's checkpoints were discarded.
fn require_current_member(view: &View, theirs: &Summary) -> Result<(), String> {
    match view.map().members().get(&theirs.node) {
        Some(member) if member.card.number != theirs.member => Err(format!(
            "the data directory of {} belongs to a member that has since been replaced",
            theirs.node
        )),
        _ => Ok(()),
    }
}

fn require_trusted(runtime: &Runtime, theirs: Option<&Summary>) -> Result<(), String> {
    match runtime.replica_state.is_quarantined() || theirs.is_some_and(|one| one.quarantined) {
        true => Err("a restored data directory is being checked for deleted keys".into()),
        false => Ok(()),
    }
}
