//! Detects guest behaviour that is allowed, but that loses data or fails in a cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use vnode_protocol::descriptor::{CommandKind, MergePolicy};
use vnode_ring::HashId;
use vnode_wasm::Guest;

use super::rig::{Plan, Rig};
use super::script::{Commands, Step};

/// A fragment of the error that the host returns when a command uses a key of another tag.
const MISPLACED: &str = "give the keys the same {tag}";

/// Runs the guest's write commands, and returns one warning for each unsafe pattern found.
pub fn warnings(guest: &Arc<Guest>) -> Vec<String> {
    let (descriptor, nothing) = (guest.descriptor(), BTreeSet::new());
    let commands = Commands::new(guest, &nothing);
    let last_write_wins = descriptor.merge == MergePolicy::LastWrite && !guest.is_strong();
    let (mut reading, mut straying) = (BTreeSet::new(), BTreeSet::new());
    for (earlier, step) in commands.writes_of(1).iter().zip(&commands.writes_of(2)) {
        let spec = commands.spec(step.command);
        let Some(spec) = spec.filter(|spec| spec.kind == CommandKind::Write) else {
            continue;
        };
        if last_write_wins && depends_on(guest, earlier, step) == Ok(true) {
            reading.insert(spec.name.as_str());
        }
        let first = spec.key_positions(step.args.len() + 1).next();
        let key = first.and_then(|position| step.args.get(position.checked_sub(1)?));
        if let (Some(key), Some(keys)) = (key, &spec.keys) {
            let routed = [keys.prefix.as_bytes(), key].concat();
            if writes_outside(
                guest,
                step,
                HashId::V1
                    .hash(descriptor.name.as_bytes(), &routed)
                    .prefix(),
            ) == Ok(true)
            {
                straying.insert(spec.name.as_str());
            }
        }
    }
    let lost_update = "read-modify-write under last-write-wins loses updates when a node fails; \
                       make the service strong";
    let stray_key = "the command uses a key with a different {tag} than its own key, which fails \
                     in a sharded service; give all keys of the command the same tag";
    let hazards = [(reading, lost_update), (straying, stray_key)].into_iter();
    hazards
        .filter(|(names, _)| !names.is_empty())
        .map(|(names, hazard)| format!("{}: {hazard}", Vec::from_iter(names).join(", ")))
        .collect()
}

/// Detects a read-modify-write: returns true if running `earlier` first changes the values that
/// `step` stores.
fn depends_on(guest: &Arc<Guest>, earlier: &Step, step: &Step) -> Result<bool, String> {
    let (mut alone, mut second) = (Rig::new(guest, Plan::USUAL)?, Rig::new(guest, Plan::USUAL)?);
    alone.play(step);
    second.play(earlier);
    second.play(step);
    let (alone, second) = (alone.values()?, second.values()?);
    Ok(alone
        .iter()
        .any(|(key, values)| second.get(key) != Some(values)))
}

/// Whether `step` writes, or tries to write, a key whose tag does not hash to `tag`.
fn writes_outside(guest: &Arc<Guest>, step: &Step, tag: u64) -> Result<bool, String> {
    let mut rig = Rig::new(guest, Plan::USUAL)?;
    let is_refused = String::from_utf8_lossy(&rig.play(step).reply).contains(MISPLACED);
    Ok(is_refused || rig.bytes().iter().any(|((hash, _), _)| *hash != tag))
}
