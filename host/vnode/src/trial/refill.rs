//! Keeps the new version's indexes complete when a guard has to store the old version's writes.

use std::collections::BTreeSet;

use vnode_replica::entities::shared::Updates;
use vnode_replica::tables::TableKey;
use vnode_wasm::VnodeState;

use crate::guard::Guard;

/// Adds to the uncommitted writes a message that fills the indexes of each entity in them.
pub(super) fn request(guard: &Guard, state: &mut VnodeState) {
    if !guard.fills_indexes() {
        return;
    }
    let mut entities = BTreeSet::new();
    for key in state.pending_keys() {
        if TableKey::of(&key).is_some_and(|row| entities.insert(row.entity)) {
            let placement = state.placement();
            let owner = placement.hash_of(&key);
            let mut updates = Updates::new(&placement.service, placement.hash);
            updates.note(&key, [None, None]);
            updates.fill();
            state.add_effects(owner, updates.messages);
        }
    }
}
