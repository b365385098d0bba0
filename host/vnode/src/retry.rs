//! Repeats a request through a failover or a resize.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use vnode_ring::backoff::{Backoff, Pauses};

use crate::failure::Failure;

/// How long requests are retried, which covers the failover of a range.
const RETRY_FOR: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::from_millis(1, 100);

/// Paces the attempts of one operation.
pub struct Attempts {
    /// When the operation began.
    pub begun: Instant,
    limit: Duration,
    pauses: Pauses,
}

impl Default for Attempts {
    fn default() -> Attempts {
        Attempts::new()
    }
}

impl Attempts {
    /// One that outlasts a failover.
    pub fn new() -> Attempts {
        Attempts::within(RETRY_FOR)
    }

    /// One that gives up after this time.
    pub fn within(limit: Duration) -> Attempts {
        Attempts {
            begun: Instant::now(),
            limit,
            pauses: BACKOFF.pauses(),
        }
    }

    /// Waits for the next attempt. Returns false if the time is up.
    pub async fn wait(&mut self) -> bool {
        sleep(self.pauses.after_failure()).await;
        self.begun.elapsed() < self.limit
    }

    /// Repeats a harmless request for as long as `may_pass` accepts its failure.
    pub async fn repeat<T, F: Future<Output = Result<T, Failure>>>(
        mut self,
        may_pass: fn(&Failure) -> bool,
        send: impl Fn() -> F,
    ) -> Result<T, Failure> {
        loop {
            let failure = match send().await {
                Err(failure) if may_pass(&failure) => failure,
                sent => return sent,
            };
            if !self.wait().await {
                return Err(failure);
            }
        }
    }
}

/// Repeats a harmless request through transient failures.
pub async fn persist<T, F: Future<Output = Result<T, Failure>>>(
    send: impl Fn() -> F,
) -> Result<T, Failure> {
    Attempts::new().repeat(is_transient, send).await
}

/// Whether a request may succeed once a failover or a resize is over. It may have taken effect.
pub fn is_transient(failure: &Failure) -> bool {
    failure.fault().is_transient()
}

/// Like [`is_transient`], for background work, which also waits for an overload to end.
pub fn is_outage(failure: &Failure) -> bool {
    failure.fault().is_outage()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_keeps_its_class_when_it_crosses_the_network() {
        let (name, budget, waiting) = (String::new, Duration::ZERO, 1);
        for (failure, expected) in [
            (
                Failure::Deadline {
                    command: name(),
                    budget,
                },
                (false, false),
            ),
            (Failure::PeerGone { node: name() }, (true, true)),
            (
                Failure::PeerBusy {
                    node: name(),
                    waiting,
                },
                (false, true),
            ),
        ] {
            let mut reply = Vec::new();
            failure.write(&mut reply);
            for one in [failure, Failure::of_answer(&reply)] {
                assert_eq!((is_transient(&one), is_outage(&one)), expected, "{one}");
            }
        }
    }
}
