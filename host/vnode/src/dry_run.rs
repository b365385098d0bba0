//! Guest instances whose writes are discarded. A dry-run instance has no rows of its own, and
//! borrows the vnode's rows for each call.

use std::sync::Arc;
use std::time::Duration;

use vnode_wasm::{GuestError, Instance, VnodeState};

use crate::guest_version::GuestVersion;

/// Starts a guest instance whose writes are discarded. While its `init` runs, the instance borrows
/// the vnode's rows from `rows`.
pub(crate) fn start(
    rows: &mut VnodeState,
    version: &GuestVersion,
    hash_seed: u64,
    budget: Duration,
) -> Result<Instance, GuestError> {
    let state = rows.dry_run(Arc::clone(&version.guest));
    let mut state = state.map_err(|error| GuestError::Contract(error.to_string()))?;
    state.set_hash_seed(hash_seed);
    state.trade_rows(rows);
    let mut started = Instance::start_within(state, budget);
    match &mut started {
        Ok(instance) => instance.state().trade_rows(rows),
        Err(failed) => failed.0.trade_rows(rows),
    }
    started.map_err(|failed| failed.1)
}

/// Lends the vnode's rows to `instance` while `run` executes. `owner` is the state of the serving
/// instance, which normally holds the rows.
pub(crate) fn with_rows<T>(
    instance: &mut Instance,
    owner: &mut VnodeState,
    run: impl FnOnce(&mut Instance, &mut VnodeState) -> T,
) -> T {
    instance.state().trade_rows(owner);
    let result = run(instance, owner);
    instance.state().trade_rows(owner);
    result
}
