//! Hinted handoff and cleanup: returns rows held for other nodes, and removes the rows of
//! partitions that were handed off.
//!
//! A *hint* is a row of a partition that this node does not own: a write accepted while the owner
//! was down, or data from before this node joined a cluster. Hints need no separate record. They
//! are the rows of the non-empty partitions that the node does not own, so they survive a restart.
//! (Riak's `riak_core_vnode_manager` waits until a fallback vnode is idle; here handoff starts as
//! soon as the owner is up, whatever the traffic.) Rows are sent in pages and merged by the owner.
//! Each is removed here once the owner has acknowledged it, unless it was written to meanwhile.
//!
//! A partition that was handed off is *kept* for the retention time, unless it is written to, this
//! node leaves or its store fills up. Its rows are then compared by digest with those on the
//! owner's disk: matching rows are removed, and the others are sent. A node whose join is not
//! committed yet also keeps its rows, because the join may be cancelled.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::replica::{Fetched, fetched};
use vnode::request::{Held, Work};
use vnode_cluster::failpoint;
use vnode_cluster::worker::{self, Next};
use vnode_ring::{NodeName, ObjectRef, Role};
use vnode_runtime::replication::hints::{self, Hint};
use vnode_runtime::replication::replicas::{self, To};
use vnode_runtime::replication::row_pages::RowPages;
use vnode_runtime::replication::transfer::{Amount, Kind, TransferKey};
use vnode_runtime::scheduler::cell::VnodeCell;
use vnode_store::{Batch, Changes};
use vnode_wasm::Hook;

use crate::sending::Stop;
use crate::transfers::{Phase, Transfer};
use crate::{HandoffManager, aliases, hooks};

/// Interval between checks for hints whose owner is up.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs hinted handoff until the node stops: sends each hint to its partition's owner.
pub async fn hand_back(handoff: Arc<HandoffManager>) {
    let mut views = handoff.runtime.router.views();
    worker::run(views.clone(), async move || {
        handoff.review_failures(Kind::Hinted, &mut views);
        let (view, hints) = (handoff.runtime.view(), hints::due(&handoff.runtime));
        let named: BTreeSet<TransferKey> = hints.iter().map(Hint::which).collect();
        let still_needed = |which: &TransferKey, _: &Transfer| named.contains(which);
        let moot = handoff.transfers().moot(Kind::Hinted, still_needed);
        for which in moot {
            handoff.transfers().forget(which);
        }
        for hint in hints {
            if !view.ring().size().contains(hint.partition) {
                continue;
            }
            let (which, owner) = (hint.which(), view.ring().owner(hint.partition));
            let now = handoff.now_ms();
            if !view.is_up(owner) {
                let total = size_of_hint(&hint);
                let ends = (view.me(), owner);
                handoff.transfers().await_up(which, ends, total, now);
                continue;
            }
            if !handoff.transfers().is_due(which, now) {
                continue;
            }
            match hand_back_one(&handoff, &hint, owner).await {
                Ok(()) => drop(handoff.transfers().finish(which)),
                Err(stop) => handoff.stopped(which, stop),
            }
        }
        Ok(Next::Within(POLL_INTERVAL))
    })
    .await;
}

pub(crate) fn size_of_hint(&Hint { objects, bytes, .. }: &Hint) -> Amount {
    Amount { objects, bytes }
}

/// Sends the hints of one partition to its owner, page by page.
async fn hand_back_one(
    handoff: &HandoffManager,
    hint: &Hint,
    owner: &NodeName,
) -> Result<(), Stop> {
    let runtime = &handoff.runtime;
    let total = size_of_hint(hint);
    if runtime.replica_state.has_rows_to_spread() {
        return Err(Stop::Held(aliases::FILLING.into()));
    }
    let mut sending = handoff.begin_sending(hint.which(), owner, 0, total).await?;
    // Do not remove rows of a partition that is being handed to this node. One check is enough,
    // because new incoming transfers are refused while this transfer runs.
    if hints::is_incoming(runtime, hint.partition)
        || !runtime.view().ring().is_owner(owner, hint.partition)
    {
        return Err(Stop::Held("the partition is changing owner".into()));
    }
    sending.enter(match hint.kept_until {
        Some(_) => Phase::Cleanup,
        None => Phase::Copying,
    });
    let may_go_back = hints::may_go_back(runtime);
    let mut pages = RowPages::new(runtime, &hint.service, hint.partition);
    let mut count = 0;
    while let Some(rows) = pages.next().await? {
        if !rows.is_empty() {
            let cell = runtime.scheduler.cells().lock(hint.seat);
            let kept = cell.is_some_and(|cell| VnodeCell::kept_until(&cell).is_some());
            let confirmed = send_to_owner(handoff, hint, owner, kept, &rows).await?;
            let (objects, bytes) = (confirmed.len() as u64 / 2, rows.len() as u64);
            count += confirmed.len() / 2;
            if !may_go_back {
                remove(handoff, hint, confirmed).await?;
            }
            sending.moved(Amount { objects, bytes }, None).await?;
        }
    }
    if may_go_back {
        if let Some(mut cell) = runtime.scheduler.cells().lock(hint.seat) {
            cell.keep_until(Instant::now());
        }
    } else if count > 0 && hint.kept_until.is_some() {
        hooks::finish_handoff(runtime, hint.seat).await;
        drop(hooks::call_hook(runtime, hint.seat, &Hook::Deleted).await);
        runtime
            .scheduler
            .cells()
            .with(hint.seat, |vnode| vnode.rest());
        runtime.scheduler.wake(hint.seat);
    }
    Ok(())
}

/// Ensures that the owner has `rows` on disk. If `kept` is set, the rows were retained after a
/// handoff, and only those that the owner lacks are sent. Returns each row's key and local digest.
async fn send_to_owner(
    handoff: &HandoffManager,
    hint: &Hint,
    owner: &NodeName,
    kept: bool,
    rows: &[u8],
) -> Result<CommandArgs, Failure> {
    let runtime = &handoff.runtime;
    // Send to the owner itself, never to a fallback. The fallback could be this node, which would
    // then acknowledge its own rows and delete the only copy.
    let owner = To::Vnode(owner, hint.partition, Role::Primary);
    let mut confirmed = Vec::new();
    for change in Changes::new(rows) {
        if let Some(object) = change.object
            && let Ok(parsed) = ObjectRef::parse(object)
        {
            let held = Held {
                hash: change.row.hash,
                digest: parsed.digest(),
            };
            confirmed.push(change.row.key.to_vec());
            confirmed.push(held.to_bytes().to_vec());
        }
    }
    let args = CommandArgs::copy(confirmed.iter().map(Vec::as_slice));
    let lacking = match kept {
        true => lacking(handoff, hint, owner, args.clone(), rows).await?,
        false => rows.to_vec(),
    };
    if !lacking.is_empty() {
        replicas::merge_durably(runtime, &hint.service, hint.partition, owner, &lacking).await?;
        let count = Changes::new(&lacking).count();
        runtime.repairs.handed_back(count);
    }
    Ok(args)
}

/// Removes the local rows that the owner has acknowledged, unless they have changed since they were
/// sent.
async fn remove(
    handoff: &HandoffManager,
    hint: &Hint,
    confirmed: CommandArgs,
) -> Result<(), Failure> {
    failpoint("owner-confirmed");
    let (runtime, service, range) = (&handoff.runtime, &hint.service, hint.partition);
    let here = To::Here(range);
    replicas::request(runtime, service, range, here, Work::Forget, confirmed).await?;
    failpoint("rows-removed");
    Ok(())
}

/// Returns the `rows` that are missing from the owner's disk or have a different version there.
async fn lacking(
    handoff: &HandoffManager,
    hint: &Hint,
    owner: To<'_>,
    args: CommandArgs,
    rows: &[u8],
) -> Result<Vec<u8>, Failure> {
    let answer =
        replicas::confirm(&handoff.runtime, &hint.service, hint.partition, owner, args).await?;
    let objects = Changes::new(rows).filter(|change| change.object.is_some());
    let objects: Vec<_> = objects.collect();
    let digest_results =
        fetched(&answer, objects.len()).ok_or_else(|| Failure::of_answer(&answer))?;
    let mut lacking = Batch::new();
    for (change, result) in objects.iter().zip(digest_results) {
        if let (Some(object), false) = (change.object, result == Fetched::Same) {
            lacking.pass_on(change.row, object);
        }
    }
    Ok(lacking.as_bytes().to_vec())
}
