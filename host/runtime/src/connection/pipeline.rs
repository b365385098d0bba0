//! Decides whether it is safe to send a retryable error as the first reply of a pipeline.
//!
//! If the first reply is such an error, go-redis resends the whole pipeline, including the writes
//! that succeeded. So the error is delayed until the rest of the pipeline has run. It becomes
//! `TIMEOUT` if any later command may have written. RESP does not mark pipelines, so a pipeline is
//! assumed to start when input arrives on a connection with no outstanding replies.

use std::time::Duration;

use tokio::time::Instant;

use crate::router::retry;

/// A pipeline of fewer bytes than this fits in one TCP segment, so it arrives in one piece.
const SEGMENT_BYTES: usize = 1024;
/// How long a connection must be silent before a pipeline that spans several TCP segments is
/// assumed to have arrived in full.
const SILENCE: Duration = Duration::from_millis(50);
/// Maximum time for which a retryable error is delayed while the rest of its pipeline runs.
const HOLD_MAX: Duration = Duration::from_secs(1);

/// The prefix that turns a retryable error into one that clients do not retry.
pub(crate) const UNSAFE_TO_RESEND: &[u8] =
    b"TIMEOUT later writes in this pipeline may have been applied; this command was refused: ";

#[derive(Default)]
pub(crate) struct Pipeline {
    received_bytes: usize,
    may_have_written: bool,
    first_reply_sent: bool,
    held_since: Option<Instant>,
    silent_since: Option<Instant>,
}

/// Whether to send a connection's buffered replies, hold them back, or send them with the first
/// error turned into a timeout.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Send,
    Hold,
    SendAsTimeout,
}

impl Pipeline {
    pub(crate) fn received(&mut self, bytes: usize) {
        self.received_bytes = self.received_bytes.saturating_add(bytes);
        self.silent_since = None;
    }

    /// Records the reply to a write command, to track whether the pipeline may have written.
    pub(crate) fn write_answered(&mut self, reply: &[u8]) {
        self.may_have_written |= !retry::invites_retry(reply);
    }

    pub(crate) fn is_held(&self) -> bool {
        self.held_since.is_some() && !self.first_reply_sent
    }

    /// Decides whether to send `output`. `settled` means that every request so far is answered.
    pub(crate) fn judge(
        &mut self,
        output: &[u8],
        settled: bool,
        clock: impl FnOnce() -> Instant,
    ) -> Verdict {
        if self.first_reply_sent || output.is_empty() {
            return Verdict::Send;
        }
        let verdict = match retry::is_retried(output) {
            true => self.judge_error(settled, clock()),
            false => Verdict::Send,
        };
        self.first_reply_sent = verdict != Verdict::Hold;
        verdict
    }

    fn judge_error(&mut self, settled: bool, now: Instant) -> Verdict {
        let held = now - *self.held_since.get_or_insert(now);
        let silent = now - *self.silent_since.get_or_insert(now);
        let complete = self.received_bytes < SEGMENT_BYTES || silent >= SILENCE;
        if settled && complete && !self.may_have_written {
            Verdict::Send
        } else if self.may_have_written || held >= HOLD_MAX {
            Verdict::SendAsTimeout
        } else {
            Verdict::Hold
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Hold, Send, SendAsTimeout};
    use super::*;

    const REFUSED: &[u8] = b"-TRYAGAIN later\r\n";

    #[test]
    fn first_error_of_a_pipeline_becomes_timeout_if_a_later_write_succeeded() {
        let now = Instant::now();
        for (second, verdict) in [(REFUSED, Send), (b":1\r\n", SendAsTimeout)] {
            let mut pipeline = Pipeline::default();
            assert_eq!(pipeline.judge(REFUSED, false, || now), Hold);
            pipeline.write_answered(second);
            assert_eq!(pipeline.judge(REFUSED, true, || now), verdict);
            assert_eq!(pipeline.judge(REFUSED, false, || now), Send, "later error");
        }
    }

    #[test]
    fn first_error_of_a_long_pipeline_is_delayed_until_the_client_stops_sending() {
        let (mut pipeline, now) = (Pipeline::default(), Instant::now());
        for at in [now, now + SILENCE] {
            pipeline.received(4096);
            assert_eq!(pipeline.judge(REFUSED, true, || at), Hold);
        }
        assert_eq!(pipeline.judge(REFUSED, true, || now + 2 * SILENCE), Send);
    }

    #[test]
    fn retryable_error_becomes_a_timeout_if_the_rest_of_its_pipeline_takes_too_long() {
        let (mut pipeline, now) = (Pipeline::default(), Instant::now());
        assert_eq!(pipeline.judge(REFUSED, false, || now), Hold);
        let verdict = pipeline.judge(REFUSED, false, || now + HOLD_MAX);
        assert_eq!(verdict, SendAsTimeout);
    }
}
