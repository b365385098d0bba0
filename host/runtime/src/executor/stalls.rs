//! Detects stalls of a thread, as when the process or the whole machine was suspended.

use std::time::Duration;

use tokio::time::Instant;

/// A thread counts as stalled if it has not run for this long.
const STALL_THRESHOLD: Duration = Duration::from_millis(500);
/// How long after a stall the arrival time of input is backdated. Input that is read in this period
/// may have arrived during the stall, so its timeout may have started then.
const CATCHES_UP_FOR: Duration = Duration::from_secs(1);
/// How long a stall counts as recent. During this time the thread's links may fail even though the
/// peers are up, so a read quorum must span distinct nodes.
const RECONNECTS_WITHIN: Duration = Duration::from_secs(3);

/// When a thread last ran, and when it last stalled.
#[derive(Clone, Copy)]
pub(super) struct StallDetector {
    awake: Instant,
    last: Option<(Instant, Instant)>,
}

impl StallDetector {
    pub(super) fn new(now: Instant) -> StallDetector {
        StallDetector {
            awake: now,
            last: None,
        }
    }

    /// Records that the thread is running at `now`.
    pub(super) fn note(&mut self, now: Instant) {
        if now.saturating_duration_since(self.awake) > STALL_THRESHOLD {
            self.last = Some((self.awake, now));
        }
        self.awake = now;
    }

    /// Whether the thread has stalled recently.
    pub(super) fn is_recent(&self, now: Instant) -> bool {
        let last = self.last;
        last.is_some_and(|(_, until)| now < until + RECONNECTS_WITHIN)
    }

    /// Estimates when the input that is being read at `now` arrived, at the earliest. After an
    /// executor stall, the input may have waited in the socket while the sender's timeout was
    /// running. `read` is the time of the connection's previous read.
    pub(super) fn earliest_arrival(&mut self, now: Instant, read: Instant) -> Instant {
        self.note(now);
        match self.last {
            Some((from, until))
                if until > read && now.saturating_duration_since(until) < CATCHES_UP_FOR =>
            {
                from.max(read)
            }
            _ => now,
        }
    }
}
