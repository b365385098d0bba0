//! Hinted handoff: what this node holds for others goes home when they are up; and cleanup: what it has handed over is removed.
//!
//! A *hint* is a row of a partition that this node does not own: a write that came here while the owner was not up, or what
//! this node held before it joined a cluster. Rows are where they are, so nothing has to be kept besides them: the list of
//! hints is the list of partitions that are not owned and not empty, before and after a restart (riak keeps vnodes for this,
//! `riak_core_vnode_manager`, and looks at them when nothing was written for a while; here it starts as soon as the owner is
//! seen, whatever the traffic). Rows are sent in pages, merged by the owner, and removed here once the owner has acknowledged
//! them and if nothing was written to them meanwhile.
//!
//! A partition that was handed over is *kept* for the retention time, unless it is written to, this node leaves or its store gets full. Then
//! its owner is asked row by row whether it has the same on its disk; what it has is removed, what it lacks is sent. Likewise a node
//! whose join is not committed yet keeps what it has brought, since it may be taken back.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::replica::{Fetched, fetched};
use vnode::request::{Held, Work};
use vnode_cluster::failpoint;
use vnode_ring::{NodeName, ObjectRef, Role};
use vnode_runtime::replication::hints::{self, Hint};
use vnode_runtime::replication::replicas::{self, To};
use vnode_runtime::replication::transfer::{Amount, Kind, Which};
use vnode_runtime::scheduler::cell::VnodeCell;
use vnode_store::{Batch, Changes};
use vnode_wasm::Hook;

use crate::sending::Stop;
use crate::transfers::{Phase, Transfer};
use crate::{HandoffManager, aliases, hooks};

/// How often it is looked for hints whose owner is up.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Hands back what this node holds for others, for as long as the node runs.
pub async fn hand_back(handoff: Arc<HandoffManager>) {
    let mut views = handoff.runtime.router.views();
    loop {
        let (view, hints) = (handoff.runtime.view(), hints::due(&handoff.runtime));
        let named: BTreeSet<Which> = hints.iter().map(Hint::which).collect();
        let is_there = |which: &Which, _: &Transfer| named.contains(which);
        let moot = handoff.transfers().moot(Kind::Hinted, is_there);
        for which in moot {
            handoff.transfers().forget(which);
        }
        for hint in hints {
            if !view.ring().size().contains(hint.partition) {
                continue;
            }
            let (which, owner) = (hint.which(), view.ring().owner(hint.partition));
            let now = handoff.runtime.clock.steady_ms();
            if !view.is_up(owner) {
                let total = Amount {
                    objects: hint.objects,
                    bytes: hint.bytes,
                };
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
        tokio::select! {
            () = tokio::time::sleep(LOOK_EVERY) => {}
            changed = views.changed() => match changed {
                // Somebody may have come back: no reason to wait any longer.
                Ok(()) => handoff.transfers().hurry(),
                Err(_) => return,
            },
        }
    }
}

/// Hands the rows of one partition back, page by page.
async fn hand_back_one(
    handoff: &HandoffManager,
    hint: &Hint,
    owner: &NodeName,
) -> Result<(), Stop> {
    let total = Amount {
        objects: hint.objects,
        bytes: hint.bytes,
    };
    if handoff.runtime.replica_state.has_rows_to_spread() {
        return Err(Stop::Held(aliases::FILLING.into()));
    }
    let mut sending = handoff.begin_sending(hint.which(), owner, 0, total).await?;
    // From now on nobody is let in who brings it: if nobody was, what is removed here is nowhere needed here.
    if hints::is_incoming(&handoff.runtime, hint.partition)
        || !handoff
            .runtime
            .view()
            .ring()
            .is_owner(owner, hint.partition)
    {
        return Err(Stop::Held("the partition is changing owner".into()));
    }
    sending.enter(match hint.kept_until {
        Some(_) => Phase::Cleanup,
        None => Phase::Copying,
    });
    let may_go_back = hints::may_go_back(&handoff.runtime);
    let mut place = Vec::new();
    let mut count = 0;
    loop {
        let (rows, next) =
            replicas::local_rows(&handoff.runtime, &hint.service, hint.partition, &place).await?;
        if !rows.is_empty() {
            let cell = handoff.runtime.scheduler.cells().lock(hint.seat);
            let kept = cell.is_some_and(|cell| VnodeCell::kept_until(&cell).is_some());
            let there = send_home(handoff, hint, owner, kept, &rows).await?;
            let (objects, bytes) = (there.len() as u64 / 2, rows.len() as u64);
            count += there.len() / 2;
            if !may_go_back {
                remove(handoff, hint, there).await?;
            }
            sending.moved(Amount { objects, bytes }, None).await?;
        }
        if next.is_empty() {
            break;
        }
        place = next;
    }
    if may_go_back {
        if let Some(mut cell) = handoff.runtime.scheduler.cells().lock(hint.seat) {
            cell.keep_until(Instant::now());
        }
    } else if count > 0 && hint.kept_until.is_some() {
        hooks::finish_handoff(&handoff.runtime, hint.seat).await;
        drop(hooks::tell_guest(&handoff.runtime, hint.seat, &Hook::Deleted).await);
        handoff
            .runtime
            .scheduler
            .cells()
            .with(hint.seat, |vnode| vnode.rest());
        handoff.runtime.scheduler.wake(hint.seat);
    }
    Ok(())
}

/// Sees that the owner has these rows on its disk. Of rows that were handed over before it only has to say so. Returns the key of
/// each, and what is held here under it.
async fn send_home(
    handoff: &HandoffManager,
    hint: &Hint,
    owner: &NodeName,
    kept: bool,
    rows: &[u8],
) -> Result<CommandArgs, Failure> {
    // The owner alone: who stands in for it may be this node, and would agree with itself.
    let owner = To::Vnode(owner, hint.partition, Role::Primary);
    let mut there = Vec::new();
    for change in Changes::new(rows) {
        if let Some(object) = change.object
            && let Ok(parsed) = ObjectRef::parse(object)
        {
            let held = Held {
                hash: change.row.hash,
                digest: parsed.digest(),
            };
            there.push(change.row.key.to_vec());
            there.push(held.to_bytes().to_vec());
        }
    }
    let words = CommandArgs::copy(there.iter().map(Vec::as_slice));
    let lacking = match kept {
        true => lacking(handoff, hint, owner, words.clone(), rows).await?,
        false => rows.to_vec(),
    };
    if !lacking.is_empty() {
        replicas::entrust(
            &handoff.runtime,
            &hint.service,
            hint.partition,
            owner,
            &lacking,
        )
        .await?;
        let count = Changes::new(&lacking).count();
        handoff.runtime.repairs.handed_back(count);
    }
    Ok(words)
}

/// Removes rows that the owner has, unless they have changed here.
async fn remove(handoff: &HandoffManager, hint: &Hint, there: CommandArgs) -> Result<(), Failure> {
    failpoint("owner-confirmed");
    let here = To::Here(hint.partition);
    replicas::request(
        &handoff.runtime,
        &hint.service,
        hint.partition,
        here,
        Work::Forget,
        there,
    )
    .await?;
    failpoint("rows-removed");
    Ok(())
}

/// Those of these rows that the owner has not got like that on its disk.
async fn lacking(
    handoff: &HandoffManager,
    hint: &Hint,
    owner: To<'_>,
    words: CommandArgs,
    rows: &[u8],
) -> Result<Vec<u8>, Failure> {
    let answer = replicas::confirm(
        &handoff.runtime,
        &hint.service,
        hint.partition,
        owner,
        words,
    )
    .await?;
    let objects = Changes::new(rows).filter(|change| change.object.is_some());
    let objects: Vec<_> = objects.collect();
    let said = fetched(&answer, objects.len()).ok_or_else(|| Failure::of_answer(&answer))?;
    let mut lacking = Batch::new();
    for (change, said) in objects.iter().zip(said) {
        if let (Some(object), false) = (change.object, said == Fetched::Same) {
            lacking.pass_on(change.row, object);
        }
    }
    Ok(lacking.as_bytes().to_vec())
}
