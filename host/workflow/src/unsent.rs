//! A request that the host holds back, because its secret or its permission is missing.
//!
//! Its attempt ends without counting, and the step waits as it does between attempts. It can
//! therefore still be cancelled or time out. An older host sees an ordinary failure.

use crate::{Entry, Phase, error, error_text};

/// The result of such an attempt.
pub fn result(why: &str) -> Vec<u8> {
    error("HTTPFAILED", &format!("not sent: {why}"))
}

/// Takes the last attempt of an HTTP step back, if its request was not sent.
pub(crate) fn take_back(entry: &mut Entry, now_ms: u64) {
    if let Phase::Attempted {
        result,
        retry_after_ms: Some(delay_ms),
    } = &entry.phase
        && result.starts_with(b"-HTTPFAILED not sent: ")
    {
        let until_ms = now_ms.saturating_add(*delay_ms);
        entry.last_error = error_text(result);
        entry.attempts = entry.attempts.saturating_sub(1);
        entry.phase = Phase::Waiting { until_ms };
    }
}
