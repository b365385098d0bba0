//! Decides which change to a range's in-sync set or primary a node proposes.
//!
//! Raft may commit a proposal at any time until the current term ends. Each proposal must therefore
//! stay safe for that long, whatever the proposing node does next.

use super::primary::Primary;
use super::{Context, MemberId, Reconfiguration, Report};

/// The reconfiguration that a primary wants to propose for the next term.
pub(super) enum Intent {
    /// Propose no change.
    Stay,
    /// Propose this reconfiguration immediately.
    Change(Reconfiguration),
    /// Propose this reconfiguration, which names another primary, once all running commands have
    /// been replied to.
    HandOver(Reconfiguration),
    /// Propose that the range stops serving commands for a ring resize, once every member has every
    /// log entry.
    Seal,
}

/// Returns `members` with `primary` moved to the front.
fn led_by(primary: MemberId, members: &[MemberId]) -> Vec<MemberId> {
    let others = members.iter().copied().filter(|id| *id != primary);
    std::iter::once(primary).chain(others).collect()
}

/// Removes the members for which `should_remove` is true. Never removes the primary, and never
/// shrinks the in-sync set below its minimum size.
fn shrink(
    context: &Context,
    members: &mut Vec<MemberId>,
    should_remove: impl Fn(MemberId) -> bool,
) {
    while context.group.is_enough(members.len() - 1)
        && let Some(at) = members
            .iter()
            .rposition(|id| should_remove(*id))
            .filter(|at| *at > 0)
    {
        members.remove(at);
    }
}

/// The reconfiguration that a node proposes while it is not acting as primary, if any. `in_sync`
/// says whether the node has caught up in this term.
pub(super) fn of_follower(
    context: &Context,
    own: Report,
    in_sync: bool,
) -> Option<Reconfiguration> {
    let Context {
        me,
        group,
        wanted,
        down,
        ..
    } = context;
    let first_up = |ids: &[MemberId]| ids.iter().find(|id| !down.contains(id)) == Some(me);
    let mut members = group.members.clone();
    match group.primary() {
        _ if group.sealed.is_some() && context.is_sealing => return None,
        None if !first_up(wanted) || context.is_resigning => return None,
        None if group.term == 0 => members.push(*me),
        // All members of the in-sync set are lost. Form a new set from the live nodes that should
        // store the range; the one with the highest log position will become primary.
        None => members.extend(wanted.iter().filter(|id| !down.contains(id))),
        Some(primary) if primary != *me && first_up(&members) => {
            members = led_by(*me, &members);
            if own.trusted && own.position.is_some() {
                shrink(context, &mut members, |id| down.contains(&id));
            }
        }
        Some(_) if !context.takes_part() && (members.contains(me) || context.may_join()) => {}
        Some(_) if context.is_resigning && in_sync => {
            shrink(context, &mut members, |id| id == *me);
            if members == group.members {
                return None;
            }
        }
        Some(_) => return None,
    }
    Some(group.with_members(members))
}

/// Decides which reconfiguration a primary should propose. `released` is the sequence number of the
/// last client reply that the primary has allowed to be sent.
pub(super) fn of_primary(
    context: &Context,
    primary: &Primary,
    own: Report,
    released: u64,
) -> Intent {
    let group = &context.group;
    if !primary.is_open
        && let Some(further) = primary.further(context, own.position)
    {
        return Intent::Change(group.with_members(led_by(further, &group.members)));
    }
    if !primary.is_complete(context, own) {
        return Intent::Stay;
    }

    let is_failing = |id: MemberId| {
        let follower = primary.followers.get(&id);
        context.down.contains(&id) || follower.is_some_and(|one| one.is_slow(context.patience))
    };
    let newcomers = || primary.followers.iter().filter(|(_, one)| one.is_newcomer);
    let ready = newcomers().filter(|(id, one)| one.confirmed >= released && !is_failing(**id));
    let mut members = group.members.clone();
    members.extend(ready.map(|(id, _)| *id));
    shrink(context, &mut members, is_failing);
    if context.wanted.iter().all(|id| members.contains(id)) {
        shrink(context, &mut members, |id| !context.wanted.contains(&id));
    }
    // Start a new term to clear either of two states that otherwise last for the whole term:
    // - Client replies wait for a follower that is joining the in-sync set, but that follower is
    //   failing.
    // - The primary stopped writing for a resize, but the range no longer needs to stop.
    let is_stuck =
        newcomers().any(|(id, _)| is_failing(*id)) || primary.is_sealing && !context.is_sealing;
    if members != group.members || is_stuck {
        return Intent::Change(group.with_members(members));
    }
    if context.is_sealing && primary.is_open {
        return Intent::Seal;
    }

    let is_fit = |id: &&MemberId| {
        let is_in_sync = primary
            .followers
            .get(id)
            .is_some_and(|one| one.is_in_sync());
        members.contains(id) && (**id == context.me || is_in_sync && !is_failing(**id))
    };
    let resigns = context.is_resigning && group.is_enough(members.len() - 1);
    let mut candidates = context.wanted.iter().chain(&members).filter(is_fit);
    match candidates.find(|id| !resigns || **id != context.me) {
        // Unless this primary is resigning, wait before handing the range over to the preferred
        // primary. That node may have just come back up, and some members may still see it as down.
        Some(&next) if next != context.me && (resigns || primary.age >= context.patience) => {
            let mut members = led_by(next, &members);
            members.retain(|id| !resigns || *id != context.me);
            match primary.disk.is_slow(context.patience) && resigns {
                true => Intent::Change(group.with_members(members)),
                false => Intent::HandOver(group.with_members(members)),
            }
        }
        _ => Intent::Stay,
    }
}
