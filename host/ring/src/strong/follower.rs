//! What a primary tracks about each follower, and how it chooses the next request for that
//! follower.

use super::window::Window;
use super::{Answer, Body, Position, Report, Rows, Rule, Span, applies};

/// A follower in the in-sync set, or a copy that is catching up to join the set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Follower {
    stage: Stage,
    /// The sequence number of the last request to this follower.
    seq: u64,
    in_flight: Option<InFlight>,
    /// The state that the follower last reported in this term.
    pub(super) report: Option<Report>,
    /// The highest ticket (the sequence number of a pending client reply) that the follower has
    /// acknowledged.
    pub(super) confirmed: u64,
    /// The follower is not in the in-sync set yet, but may be added at any time, so client replies
    /// already wait for it (rule 7).
    pub(super) is_newcomer: bool,
    /// The number of ticks for which the primary has been waiting for this follower.
    waited: u16,
    /// The number of ticks for which commands have waited for this follower's next answer, so that
    /// it can catch up.
    delayed: u16,
    /// Commands have waited as long as they would for a member, and wait no longer.
    is_stalled: bool,
    /// The last request failed, so the next request is delayed until the next tick.
    is_paused: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
enum Stage {
    #[default]
    Unknown,
    Reported,
    Comparing,
    /// The primary is overwriting the follower's rows in `spans`. All other rows already match log
    /// position `at`.
    Overwriting {
        at: Position,
        spans: Vec<Span>,
    },
    /// The follower is at log position `at`, and receives the log entries after it.
    Streaming {
        at: Position,
        in_sync: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct InFlight {
    /// The sequence number of the last client reply that the primary had queued when it sent this
    /// request. `position` is the primary's log position at that time.
    ticket: u64,
    position: Option<Position>,
}

/// The part of the primary's state that is needed to build the next request.
pub(super) struct Source<'a> {
    pub(super) window: &'a Window,
    /// The primary's rows are known to include every acknowledged write.
    pub(super) is_complete: bool,
    pub(super) ticket: u64,
    /// The log entries after that ticket may wait.
    pub(super) has_deferred: bool,
    pub(super) settled: u64,
}

impl Follower {
    /// Creates the state for the `nth` follower added in this term. Its request numbers start above
    /// those of all earlier followers, so that no number is reused if the same node is added again.
    pub(super) fn new(nth: u32) -> Follower {
        Follower {
            seq: u64::from(nth) << 40,
            ..Follower::default()
        }
    }

    /// Whether the follower has caught up with the primary's log in this term.
    pub(super) fn is_in_sync(&self) -> bool {
        matches!(self.stage, Stage::Streaming { in_sync: true, .. })
    }

    /// Whether the follower is in sync and has no request in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.is_in_sync() && self.in_flight.is_none()
    }

    pub(super) fn is_slow(&self, patience: u16) -> bool {
        self.waited >= patience
    }

    /// The follower's log position, if known. The primary must keep the log entries after it.
    pub(super) fn at(&self) -> Option<Position> {
        match self.stage {
            Stage::Overwriting { at, .. } | Stage::Streaming { at, .. } => Some(at),
            Stage::Unknown | Stage::Reported | Stage::Comparing => None,
        }
    }

    /// Whether the follower needs the log entries in the window to catch up, and keeps answering.
    pub(super) fn is_gaining(&self) -> bool {
        !self.is_in_sync() && self.at().is_some() && !self.is_stalled
    }

    pub(super) fn tick(&mut self, patience: u16, window: &Window) {
        self.is_paused = false;
        if window.is_long() && self.is_gaining() {
            self.delayed += 1;
            self.is_stalled = self.delayed >= patience;
        }
        if !self.is_idle() && self.stage != Stage::Reported {
            self.waited = patience.min(self.waited + 1);
        }
    }

    /// The next request for this follower and its sequence number, if a request is due.
    pub(super) fn next(
        &mut self,
        source: &Source<'_>,
        rows: &mut impl Rows,
    ) -> Option<(u64, Body)> {
        if self.in_flight.is_some() || self.is_paused {
            return None;
        }
        let position = source.window.position();
        let body = match self.stage {
            Stage::Unknown => Body::Probe,
            _ if source.is_complete => self.transfer(source, rows)?,
            _ => return None,
        };
        self.seq += 1;
        self.in_flight = Some(InFlight {
            ticket: source.ticket,
            position,
        });
        Some((self.seq, body))
    }

    fn transfer(&mut self, source: &Source<'_>, rows: &mut impl Rows) -> Option<Body> {
        let position = source.window.position();
        let from = match self.stage {
            Stage::Reported => self.report.and_then(|report| report.position),
            _ => self.at(),
        };
        let has_due_entries = from != position && !source.has_deferred;
        if self.is_in_sync() && !has_due_entries && self.confirmed >= source.ticket {
            return None;
        }
        let Some((from, batches)) = from.and_then(|at| Some((at, source.window.since(at)?))) else {
            self.stage = Stage::Comparing;
            return Some(Body::Summarize);
        };
        if let Stage::Overwriting { spans, .. } = &mut self.stage {
            let Some(page) = rows.read_page(spans) else {
                self.fail();
                return None;
            };
            let position = position.filter(|_| spans.is_empty());
            return Some(Body::Overwrite {
                batches,
                page,
                position,
            });
        }
        self.stage = Stage::Streaming {
            at: from,
            in_sync: self.is_in_sync(),
        };
        Some(Body::Append {
            from,
            batches,
            settled: source.settled,
        })
    }

    pub(super) fn on_answer(
        &mut self,
        seq: u64,
        answer: Answer,
        window: &Window,
        rows: &mut impl Rows,
    ) {
        let Some(sent) = self.in_flight.take_if(|_| self.seq == seq) else {
            return;
        };
        (self.delayed, self.is_stalled) = (0, false);
        self.stage = match (answer, std::mem::take(&mut self.stage), sent.position) {
            (Answer::Report(report), Stage::Unknown, _) => {
                self.report = Some(report);
                Stage::Reported
            }
            (Answer::Summary(summary), Stage::Comparing, _) => {
                match rows.compare(&summary).zip(window.position()) {
                    Some((spans, at)) if applies(Rule::Overwrite) => {
                        Stage::Overwriting { at, spans }
                    }
                    Some((_, at)) => Stage::Overwriting {
                        at,
                        spans: Vec::new(),
                    },
                    None => Stage::Comparing,
                }
            }
            (Answer::Again, ..) => Stage::Comparing,
            (Answer::Installed, Stage::Overwriting { spans, .. }, Some(at)) => {
                match spans.is_empty() {
                    true => Stage::Streaming { at, in_sync: false },
                    false => Stage::Overwriting { at, spans },
                }
            }
            (Answer::Installed, Stage::Streaming { .. }, Some(at)) => {
                (self.confirmed, self.waited) = (sent.ticket, 0);
                Stage::Streaming { at, in_sync: true }
            }
            _ => return self.fail(),
        };
    }

    fn fail(&mut self) {
        (self.stage, self.is_paused) = (Stage::Unknown, true);
    }
}
