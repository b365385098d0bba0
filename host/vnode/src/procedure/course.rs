//! Runs a procedure's log in one instance, round by round.

use std::time::Duration;

use vnode_wasm::GuestError;
use vnode_wasm::app::{Cue, Cursor, Progress, RunsRounds, Turn};

use super::renaming::Renaming;
use super::resync::Resync;
use super::{Log, Round, comparison};
use crate::guest_version::GuestVersion;

/// How far a procedure has come in one instance.
#[derive(Default)]
pub(super) struct Course {
    cursor: Cursor,
    /// Set once the replay has made other requests than the log has.
    resync: Option<Box<Resync>>,
    renaming: Renaming,
}

impl Course {
    pub(super) fn is_concurrent(&self) -> bool {
        self.cursor.is_concurrent()
    }

    pub(super) fn drawn(&self) -> u64 {
        self.cursor.drawn()
    }

    pub(super) fn has_left_log(&self) -> bool {
        self.resync.is_some()
    }

    /// Whether the next round is one that another instance has finished before.
    pub(super) fn is_replaying(&self, log: &Log) -> bool {
        self.resync.is_none() && self.cursor.rounds() < log.rounds.len()
    }

    /// Runs the next round. Returns `None` if that has only replayed a part of the log.
    pub(super) fn run(
        &mut self,
        log: &Log,
        (version, instance): (&GuestVersion, &mut impl RunsRounds),
        budget: Duration,
        is_quiet: bool,
    ) -> Result<Option<Progress>, GuestError> {
        let (cursor, guest) = (&mut self.cursor, &version.guest);
        if log.keeps_caches {
            cursor.keep_stream();
        }
        if let Some(resync) = &mut self.resync {
            resync.catch_up(log);
            let Some(next) = resync.next_results(cursor.is_concurrent()) else {
                return resync.take_requests().map(Some);
            };
            cursor.advance_clock(next.now_ms);
            let cue = Cue::Resume(&next.results);
            let turn = turn_of(log, cue, budget, is_quiet || next.is_replayed);
            let progress = self
                .renaming
                .run((version, instance), (turn, &[]), cursor)?;
            return resync.accept(progress, guest.descriptor());
        }
        let position = cursor.rounds();
        let round = |back| log.rounds.get(position.checked_sub(log.dropped + back)?);
        let (previous, logged): (Option<&Round>, Option<&Round>) = (round(1), round(0));
        cursor.advance_clock(previous.and_then(|round| round.now_ms));
        let start = Cue::Start(&log.name, &log.input);
        let cue = previous.map_or(start, |round| Cue::Resume(&round.results));
        let turn = turn_of(log, cue, budget, is_quiet || logged.is_some());
        let last_calls = previous.map_or(&[][..], |round| &round.calls);
        let progress = self
            .renaming
            .run((version, instance), (turn, last_calls), cursor)?;
        match logged {
            None => Ok(Some(progress)),
            Some(one) if comparison::repeats(&progress, one, log) => Ok(None),
            Some(_) => {
                let resync = Box::new(Resync::new(log, position, guest.descriptor()));
                self.resync
                    .insert(resync)
                    .accept(progress, guest.descriptor())
            }
        }
    }
}

fn turn_of<'a>(log: &'a Log, cue: Cue<'a>, budget: Duration, is_quiet: bool) -> Turn<'a> {
    Turn {
        id: log.id,
        context: &log.context,
        budget,
        is_quiet,
        cue,
    }
}
