//! An operator's limits on the HTTP requests of a service.

use serde::{Deserialize, Serialize};

/// The longest time that a request may take.
pub const TIMEOUT_MS_MAX: u64 = 15 * 60_000;
const CONCURRENCY_MAX: u64 = 4096;

/// The limits, or a change of them in which 0 removes one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpLimits {
    /// The default and maximum time of a request.
    pub timeout_ms: Option<u64>,
    /// The default and maximum size of a response's body.
    pub response_bytes: Option<u64>,
    /// How many stored requests a node sends to one endpoint at once.
    pub concurrency: Option<u64>,
}

impl HttpLimits {
    /// Checks that the limits are in range.
    ///
    /// # Errors
    /// Says which one is not.
    pub fn check(self) -> Result<(), String> {
        if self.timeout_ms > Some(TIMEOUT_MS_MAX) {
            return Err("the timeout of HTTP requests can be at most 15 minutes".into());
        }
        if self.concurrency > Some(CONCURRENCY_MAX) {
            return Err(format!("the concurrency can be at most {CONCURRENCY_MAX}"));
        }
        Ok(())
    }

    pub(super) fn apply(&mut self, change: HttpLimits) {
        let changed = |new: Option<u64>, old| new.or(old).filter(|limit| *limit > 0);
        self.timeout_ms = changed(change.timeout_ms, self.timeout_ms);
        self.response_bytes = changed(change.response_bytes, self.response_bytes);
        self.concurrency = changed(change.concurrency, self.concurrency);
    }
}
