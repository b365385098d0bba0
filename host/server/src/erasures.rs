//! Has the store purge its files after each erasure that the cluster map records.
//!
//! Every node does so, because the files of one that has handed a range away still hold its rows.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use vnode_ring::View;
use vnode_runtime::Runtime;

use crate::health::Problem;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A purge that is still pending this long after the erasure is reported.
const OVERDUE_MS: u64 = 3_600_000;

/// Requests purges for as long as the node runs.
pub(crate) async fn purge_files(runtime: Arc<Runtime>) {
    let mut views = runtime.router.views();
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        let pending = pending(&runtime, &view);
        if let Some((epoch, purges)) = pending.zip(runtime.engine.purges())
            && !may_have_erased_rows(&runtime, &view)
        {
            purges.request(epoch);
        }
        tokio::select! {
            biased;
            changed = views.changed() => if changed.is_err() { return },
            () = sleep(CHECK_EVERY), if pending.is_some() => {}
        }
    }
}

/// The epoch of the latest erasure, unless the files have been purged since.
pub(crate) fn pending(runtime: &Runtime, view: &View) -> Option<u64> {
    let latest = view.map().erasures().values().map(|one| one.epoch).max()?;
    (runtime.engine.purges()?.served() != Some(latest)).then_some(latest)
}

/// Whether this node has a copy that may have missed an erasure. It will catch up or be deleted.
fn may_have_erased_rows(runtime: &Runtime, view: &View) -> bool {
    let (map, size) = (view.map(), view.ring().size());
    let has_erasure =
        |name: &str| map.erasures().contains_key(name) && map.groups().contains_key(name);
    let mut cells = runtime.scheduler.cells().views(size);
    map.resize().is_some()
        || runtime.registry.pending(map).into_iter().any(has_erasure)
        || cells.any(|cell| {
            let name = runtime
                .service_at(cell.service)
                .map_or("", |one| one.name());
            has_erasure(name)
                && cell.figures.store.bytes > 0
                && !map
                    .in_sync(name, cell.partition)
                    .any(|node| node == view.me())
        })
}

/// Reports that the files cannot be purged.
pub(crate) fn problem(runtime: &Runtime, view: &View) -> Option<Problem> {
    pending(runtime, view)?;
    let erased_ms = view.map().erasures().values().map(|one| one.at_ms).max()?;
    let is_overdue = runtime.clock.now_ms().saturating_sub(erased_ms) > OVERDUE_MS;
    let overdue = || is_overdue.then(|| "they have not been rewritten within an hour".into());
    let why = runtime.engine.purges()?.obstacle().or_else(overdue)?;
    Some(Problem::new(
        "erasure_incomplete",
        format!("the store's files may still hold erased data: {why}"),
        "the node keeps trying; it needs spare disk space, its copies in sync, and no resize",
    ))
}
