//! Lists the keys that a rolled-back version wrote, and restores their earlier values.
//!
//! The node that coordinated a write keeps the [undo record](vnode::guard::undo) for that write. To
//! restore a key, that node first merges the values of all replicas. If the key has not been
//! written again, the node writes the earlier value and replicates it like any other row.

mod preview;
mod replaced;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use vnode::Vnode;
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::guard::Guard;
use vnode::guard::undo::Undo;
use vnode::replica::{Fetched, fetched, is_done};
use vnode::request::{Held, Replies, Work};
use vnode::service::Service;
use vnode_ring::service::Guarding;
use vnode_ring::{Holder, NodeName, PartitionId, Rollout, Stage, Versions};
use vnode_runtime::peer::rpc;
use vnode_runtime::peer::rpc::messages::UndoRpc;
use vnode_runtime::replication::replicas::{self, To, page_words};
use vnode_runtime::scheduler::vnodes::with_vnode;
use vnode_runtime::{join_all, strong};
use vnode_store::{Batch, Changes, RowKey};

#[doc(hidden)]
pub use self::preview::CanRestore;
pub use self::replaced::FindReplaced;
use crate::{RolloutManager, driver};

/// Maximum number of keys in one RPC.
const PAGE_KEYS: usize = 128;
/// Timeout for a node to restore one page of keys.
const PAGE_WITHIN: Duration = Duration::from_secs(30);
/// Timeout for all nodes to switch back to the old version.
const RETURN_WITHIN: Duration = Duration::from_secs(5);

vnode_runtime::rpc! {
    /// Requests the keys that a rolled-back guest version wrote.
    pub GetUndoPage { page: UndoRpc } -> Result<UndoPage, String>, tag [18], within PAGE_WITHIN
}

/// One page of a node's list of the keys whose writes a rollback can undo.
#[derive(Default, Serialize, Deserialize)]
pub struct UndoPage {
    /// The keys, each with whether it has been restored.
    keys: Vec<(Vec<u8>, bool)>,
    unrecorded: u64,
    /// Whether the node has restarted since the rollout began.
    restarted: bool,
}

/// The keys that a new guest version wrote in commands that were not compared with the old version.
#[derive(Default)]
pub struct Writes {
    /// Maps each key that the new guest version wrote to whether its earlier value has been
    /// restored.
    pub keys: BTreeMap<Vec<u8>, bool>,
    /// Reasons why `keys` may be incomplete.
    pub gaps: Vec<String>,
}

impl RolloutManager {
    /// Collects from all members the keys that a rollout's new version wrote. If `restore` is set,
    /// the members first restore the earlier values.
    pub async fn writes(&self, service: &str, rollout: u64, restore: bool) -> Writes {
        self.await_rolled_back(service).await;
        let (view, mut writes) = (self.runtime.view(), Writes::default());
        let last = view
            .map()
            .versions()
            .get(service)
            .and_then(Versions::rollout);
        let is_last = last.is_some_and(|last| last.id == rollout);
        if is_last && view.map().guarding(service) == Guarding::Lifted {
            let gap = "the rollout has stopped running commands in both versions; since then, \
                       writes were recorded only for commands that the new version added";
            writes.gaps.push(gap.into());
        }
        for node in view.nodes() {
            let request = UndoRpc {
                service: service.to_owned(),
                rollout,
                after: None,
                restore,
            };
            let outcome = match view.is_up(node) {
                true => self.collect_writes(node, request, &mut writes).await,
                false => Err("the node is not up".into()),
            };
            writes
                .gaps
                .extend(outcome.err().map(|why| format!("{node}: {why}")));
        }
        writes
    }

    /// Waits, up to a timeout, until the live nodes have finished rolling back. Until then they may
    /// add keys to their undo records.
    async fn await_rolled_back(&self, service: &str) {
        let mut views = self.runtime.router.views();
        let returned = views.wait_for(|view| {
            let rollout = view
                .map()
                .versions()
                .get(service)
                .and_then(Versions::rollout);
            let rolled_back = rollout.filter(|one| one.stage == Stage::RolledBack);
            rolled_back.is_none_or(|one| driver::nodes(view, service, one).0.is_empty())
        });
        drop(tokio::time::timeout(RETURN_WITHIN, returned).await);
    }

    /// Adds the keys in one node's undo record to `writes`. An error explains why some keys may be
    /// missing.
    async fn collect_writes(
        &self,
        node: &NodeName,
        mut request: UndoRpc,
        writes: &mut Writes,
    ) -> Result<(), String> {
        loop {
            let page = if node == self.runtime.view().me() {
                self.undo_page(&request).await?
            } else {
                let page = request.clone();
                let answer = rpc::call(&self.runtime, node, &GetUndoPage { page }).await;
                rpc::if_supported(answer)?.transpose()?.unwrap_or_default()
            };
            request.after = page.keys.last().map(|(key, _)| key.clone());
            for (key, restored) in page.keys {
                // Several nodes may have coordinated writes to the same key. The key counts as
                // restored only if all of them restored it.
                *writes.keys.entry(key).or_insert(true) &= restored;
            }
            match (&request.after, page.unrecorded, page.restarted) {
                (Some(_), ..) => {}
                (None, 0, false) => return Ok(()),
                (None, 0, true) => {
                    return Err(
                        "the node started during the rollout, and has no record of earlier writes"
                            .into(),
                    );
                }
                (None, count, _) => {
                    return Err(format!(
                        "the undo record was full, so {count} writes were not recorded"
                    ));
                }
            }
        }
    }

    /// Returns the next page of this node's undo record, restoring its keys first if requested.
    ///
    /// # Errors
    /// If the keys cannot be restored now. Retrying is safe.
    pub async fn undo_page(&self, request: &UndoRpc) -> Result<UndoPage, String> {
        let mut page = UndoPage {
            restarted: request.rollout <= self.first_epoch,
            ..UndoPage::default()
        };
        let service = self.runtime.registry.service(&request.service);
        let Some((service, guard)) =
            service.and_then(|one| Some((one, one.guard(request.rollout)?)))
        else {
            return Ok(page);
        };
        let entries = || guard.undo().page(request.after.as_deref(), PAGE_KEYS);
        if request.restore {
            self.check_rolled_back(service, request.rollout)?;
            let mut ranges = BTreeMap::<_, Vec<_>>::new();
            let (mut due, hash_of) = (entries(), |key: &[u8]| service.placement.hash_of(key));
            if service.is_strong() {
                // All keys of an atomic group must be restored together, so include the group's
                // keys that are outside this page.
                let group_of = |key: &[u8]| service.placement.atomic_group(hash_of(key));
                let groups: BTreeSet<u64> = due.iter().map(|(key, _)| group_of(key)).collect();
                due = guard.undo().select(|key| groups.contains(&group_of(key)));
            }
            for (key, undo) in due.into_iter().filter(|(_, undo)| !undo.restored) {
                let range = self.runtime.ring_size().range_of(hash_of(&key));
                ranges.entry(range).or_default().push((key, undo));
            }
            let restores = ranges
                .iter()
                .map(|(range, keys)| self.restore(service, &guard, *range, keys));
            for restored in join_all(restores.collect()).await {
                restored.map_err(|failure| {
                    format!("restoring the keys failed; run the restore again: {failure}")
                })?;
            }
        }
        page.keys = entries()
            .into_iter()
            .map(|(key, undo)| (key, undo.restored))
            .collect();
        page.unrecorded = guard.undo().unrecorded();
        Ok(page)
    }

    /// Checks that this node no longer runs the version of the rollout with this id: it has been
    /// rolled back, or the last rollout has replaced it.
    fn check_rolled_back(&self, service: &Service, id: u64) -> Result<(), String> {
        let view = self.runtime.view();
        let rollout = view
            .map()
            .versions()
            .get(service.name())
            .and_then(Versions::rollout);
        let has_left = |last: &Rollout| {
            let is_replaced = service
                .guard_before(last)
                .is_some_and(|one| one.rollout() == id);
            match last.stage {
                Stage::RolledBack => last.id == id && last.has_reported(view.me()),
                Stage::Done => is_replaced && last.has_reported(view.me()),
                Stage::Finalized => is_replaced,
                _ => false,
            }
        };
        match rollout.is_some_and(has_left) {
            true => Ok(()),
            false => Err("the node has not rolled back yet; run the restore again".into()),
        }
    }

    async fn restore(
        &self,
        service: &Arc<Service>,
        guard: &Guard,
        range: PartitionId,
        keys: &[(Vec<u8>, Undo)],
    ) -> Result<(), Failure> {
        let (runtime, view) = (&*self.runtime, self.runtime.view());
        if service.is_strong() {
            return self.restore_strong(service, guard, range, keys).await;
        }
        let holders = view.holders(range, service.n());
        // Restore the earlier values only on the coordinating replica, because no other replica is
        // certain to have seen every later write.
        let coordinator = view.coordinator(range, service.n());
        let Some(Holder { partition, .. }) = coordinator.filter(|one| view.is_here(one)) else {
            return Ok(());
        };
        let cell = runtime.scheduler.cell(service.index.into(), partition);
        for (key, _) in keys {
            let row = RowKey {
                hash: service.placement.hash_of(key),
                key,
            };
            let digest = with_vnode(runtime, cell, |vnode| vnode.digest(row)).await??;
            let held = Held {
                hash: row.hash,
                digest,
            }
            .to_bytes();
            for holder in holders {
                let (to, words) = (
                    To::Holder(*holder),
                    CommandArgs::copy([key.as_slice(), &held]),
                );
                let answer =
                    replicas::request(runtime, service, range, to, Work::Fetch, words).await?;
                let theirs = fetched(&answer, 1).and_then(|all| all.first().copied());
                if let Fetched::Object(object) =
                    theirs.ok_or_else(|| Failure::of_answer(&answer))?
                {
                    let mut rows = Batch::new();
                    rows.pass_on(row, object);
                    let (here, words) = (To::Here(partition), page_words(rows.as_bytes()));
                    replicas::request(runtime, service, range, here, Work::Merge, words).await?;
                }
            }
        }
        let restore = |vnode: &mut Vnode| vnode.restore(keys, runtime.clock.now_ms());
        let rows = with_vnode(runtime, cell, restore).await??;
        if rows.is_empty() {
            return Ok(());
        }
        for change in Changes::new(&rows) {
            guard.undo().mark_restored(change.row.key);
        }
        // Send the restored rows to all replicas. If this fails, anti-entropy or hinted handoff
        // delivers them later.
        for holder in holders {
            replicas::merge_durably(runtime, service, range, To::Holder(*holder), &rows).await?;
        }
        Ok(())
    }

    /// Restores keys of a strong service. The range's primary writes the earlier values as a new
    /// log entry.
    async fn restore_strong(
        &self,
        service: &Arc<Service>,
        guard: &Guard,
        range: PartitionId,
        keys: &[(Vec<u8>, Undo)],
    ) -> Result<(), Failure> {
        let (runtime, view) = (&*self.runtime, self.runtime.view());
        if view.map().in_sync(service.name(), range).next() != Some(view.me()) {
            return Ok(());
        }
        let cell = runtime.scheduler.cell(service.index.into(), range);
        let restore = |vnode: &mut Vnode| {
            let (mut replies, rows) = (
                Replies::default(),
                vnode.restore(keys, runtime.clock.now_ms())?,
            );
            let confirmed = vnode.confirm(&mut replies);
            strong::deliver(runtime, cell, replies);
            Ok::<_, Failure>((rows, confirmed))
        };
        let (rows, confirmed) = with_vnode(runtime, cell, restore).await??;
        let answer = confirmed.await.map_err(|_| Failure::Draining)?;
        is_done(&answer).ok_or_else(|| Failure::of_answer(&answer))?;
        Changes::new(&rows).for_each(|change| guard.undo().mark_restored(change.row.key));
        Ok(())
    }
}
