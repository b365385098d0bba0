//! The state of a primary in one term: its followers, the progress of its own disk writes, and
//! whether it may serve commands.

use std::collections::BTreeMap;

use super::follower::{Follower, Source};
use super::window::Window;
use super::{Answer, Context, Effect, MemberId, Position, Report, Request, Rows, Rule, applies};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Primary {
    pub(super) followers: BTreeMap<MemberId, Follower>,
    /// The primary may serve commands, because all members of the in-sync set have caught up in
    /// this term (rule 6).
    pub(super) is_open: bool,
    /// Whether the primary has proposed to stop the range for a resize. If so, it must not write
    /// again in this term.
    pub(super) is_sealing: bool,
    /// The primary has proposed another node as primary. That proposal may be committed at any time
    /// until the term ends.
    pub(super) is_handing_over: bool,
    /// The primary's disk is known to have been restored from an older image.
    pub(super) is_restored: bool,
    /// The number of ticks since the term began, capped at `Context::patience`.
    pub(super) age: u16,
    pub(super) disk: Disk,
    /// The number of `Follower` records that the primary has created in this term.
    followed: u32,
}

/// The sync state of the primary's own disk. Client replies wait for this disk as they do for a
/// follower.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Disk {
    durable: Option<Position>,
    confirmed: u64,
    /// The disk sync in progress, if any. Holds the sequence number of the last client reply that
    /// the sync covers, and the log position that it makes durable.
    syncing: Option<(u64, Option<Position>)>,
    /// Whether the last disk sync failed. If so, the next sync is delayed until the next timer
    /// tick.
    has_failed: bool,
    waited: u16,
}

impl Disk {
    pub(super) fn is_slow(&self, patience: u16) -> bool {
        self.waited >= patience
    }
}

impl Primary {
    /// Updates `followers` to have an entry for every other in-sync member, and for every live node
    /// that should store the range.
    pub(super) fn follow(&mut self, context: &Context) {
        let Context {
            me,
            group,
            wanted,
            down,
            ..
        } = context;
        let up = wanted.iter().filter(|id| !down.contains(id));
        let others = || {
            group
                .members
                .iter()
                .chain(up.clone())
                .filter(|id| *id != me)
        };
        self.followers
            .retain(|id, one| one.is_newcomer || others().any(|other| other == id));
        for id in others() {
            self.followers.entry(*id).or_insert_with(|| {
                self.followed += 1;
                Follower::new(self.followed)
            });
        }
    }

    pub(super) fn member_followers<'a>(
        &'a self,
        context: &'a Context,
    ) -> impl Iterator<Item = (MemberId, &'a Follower)> {
        let member_followers = context.group.members.iter().skip(1);
        member_followers.filter_map(|id| Some((*id, self.followers.get(id)?)))
    }

    /// The followers that must acknowledge a write before the client gets its reply (rules 4 and
    /// 7).
    fn awaited<'a>(&'a self, context: &'a Context) -> impl Iterator<Item = &'a Follower> {
        let is_awaited = |(id, one): &(&MemberId, &Follower)| {
            context.group.members.contains(id) || one.is_newcomer && applies(Rule::AwaitNewcomer)
        };
        self.followers.iter().filter(is_awaited).map(|(_, one)| one)
    }

    /// The in-sync follower with the highest log position, if that is ahead of the primary's
    /// position `own` (rule 6).
    pub(super) fn further(&self, context: &Context, own: Option<Position>) -> Option<MemberId> {
        let positions = self
            .member_followers(context)
            .filter_map(|(id, one)| Some((one.report?.position, id)));
        let (position, id) = positions.max()?;
        (position > own && applies(Rule::Furthest)).then_some(id)
    }

    /// Whether the primary's rows are known to include every acknowledged write.
    ///
    /// Every in-sync member should have those writes, but a restarted node may have been restored
    /// from an old disk image. Unless all members have reported, the primary therefore needs one
    /// of:
    /// - a copy that has been in sync since its node started;
    /// - two restarted copies, provided that the primary's own disk is not known to be restored.
    pub(super) fn is_complete(&self, context: &Context, own: Report) -> bool {
        if self.is_open {
            return true;
        }
        let reports = || self.member_followers(context).map(|(_, one)| one.report);
        let copies = || {
            reports()
                .flatten()
                .chain([own])
                .filter(|one| one.position.is_some())
        };
        let has_evidence = reports().all(|report| report.is_some())
            || copies().any(|copy| copy.trusted || !applies(Rule::Evidence))
            || copies().count() >= 2 && !(self.is_restored && applies(Rule::KnownRestore));
        has_evidence && self.further(context, own.position).is_none()
    }

    /// The sequence number of the last client reply that is fully replicated and may be sent.
    pub(super) fn confirmed(&self, context: &Context) -> u64 {
        let awaited = self.awaited(context).map(|one| one.confirmed);
        let all = awaited.chain([self.disk.confirmed]);
        let confirmed = if applies(Rule::WaitForAll) {
            all.min()
        } else {
            all.max()
        };
        confirmed.filter(|_| self.is_open).unwrap_or(0)
    }

    /// Whether every in-sync member has acknowledged all of the primary's log entries, and the
    /// primary's own disk is synced.
    pub(super) fn is_drained(&self, context: &Context) -> bool {
        let is_synced = self.disk.syncing.is_none() && !self.disk.has_failed;
        is_synced && self.awaited(context).all(Follower::is_idle)
    }

    /// Whether commands must wait, so that a follower that is catching up can gain on them.
    pub(super) fn throttles(&self, window: &Window) -> bool {
        window.is_long() && self.followers.values().any(Follower::is_gaining)
    }

    pub(super) fn tick(&mut self, patience: u16, window: &Window) {
        self.age = patience.min(self.age + 1);
        self.followers
            .values_mut()
            .for_each(|one| one.tick(patience, window));
        if std::mem::take(&mut self.disk.has_failed) || self.disk.syncing.is_some() {
            self.disk.waited = patience.min(self.disk.waited + 1);
        }
    }

    pub(super) fn on_answer(
        &mut self,
        context: &Context,
        (from, seq): (MemberId, u64),
        answer: Answer,
        window: &Window,
        rows: &mut impl Rows,
    ) {
        if let Some(follower) = self.followers.get_mut(&from) {
            follower.on_answer(seq, answer, window, rows);
        } else if let Some((ticket, durable)) = self.disk.syncing.take_if(|_| from == context.me) {
            match answer {
                Answer::Installed => {
                    self.disk = Disk {
                        durable,
                        confirmed: ticket,
                        ..Disk::default()
                    }
                }
                _ => self.disk.has_failed = true,
            }
        }
    }

    /// Emits the disk syncs and follower requests that are due. `ticket` is the sequence number of
    /// the latest client reply that waits for replication. With `has_deferred`, the log entries
    /// after that reply are not due.
    pub(super) fn advance(
        &mut self,
        context: &Context,
        (is_complete, ticket, has_deferred): (bool, u64, bool),
        window: &mut Window,
        rows: &mut impl Rows,
        effects: &mut Vec<Effect>,
    ) {
        let (term, position) = (context.group.term, window.position());
        let is_due = !has_deferred || self.disk.confirmed < ticket;
        if self.disk.durable == position {
            self.disk.confirmed = ticket;
        } else if is_due && self.disk.syncing.is_none() && !self.disk.has_failed {
            self.disk.syncing = Some((ticket, position));
            effects.push(Effect::Sync { term });
        }

        // Newcomers are marked first, so that the window keeps the log entries that they lack.
        for (id, follower) in &mut self.followers {
            let is_member = context.group.members.contains(id);
            follower.is_newcomer |= !is_member && context.can_reconfigure && follower.is_in_sync();
        }
        let settled = self.trim(context, window);
        let source = Source {
            window,
            is_complete,
            ticket,
            has_deferred,
            settled,
        };
        for (id, follower) in &mut self.followers {
            if !context.down.contains(id)
                && let Some((seq, body)) = follower.next(&source, rows)
            {
                effects.push(Effect::Send(*id, Request { term, seq, body }));
            }
        }

        let in_sync = self
            .member_followers(context)
            .all(|(_, one)| one.is_in_sync());
        self.is_open |=
            is_complete && in_sync && context.group.is_enough(context.group.members.len());
    }

    /// Drops the log entries that no replica needs. Returns the number of the last log entry that
    /// every in-sync member has.
    fn trim(&self, context: &Context, window: &mut Window) -> u64 {
        let number = |at: Option<Position>| at.map_or(0, |at| at.number);
        let awaited = self.awaited(context).map(Follower::at);
        let settled = awaited
            .chain([self.disk.durable])
            .map(number)
            .min()
            .unwrap_or(0);
        // A stalled follower outside the in-sync set must not fill the window and block commands.
        let is_kept = |one: &&Follower| !window.is_long() || one.is_gaining();
        let others = self.followers.values().filter(is_kept);
        let others = others.filter_map(Follower::at);
        let needed = others.fold(settled, |least, at| least.min(at.number));
        window.trim(needed);
        settled
    }
}
