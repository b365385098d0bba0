//! Limits the rate of a transfer, and reports its progress.

use std::time::{Duration, Instant};

use crate::{Error, Progress};

/// The longest sleep between progress reports.
const SLEEP_MAX: Duration = Duration::from_millis(200);

pub(crate) struct Pacer<'a, 'b> {
    /// The rate limit; 0 means unlimited.
    bytes_per_second: u64,
    progress: &'a mut Progress<'b>,
    bytes: u64,
    /// When the last rate-limiting sleep ended. The next sleep is measured from this time, so that
    /// a stall is not followed by a burst.
    resumed: Instant,
}

impl<'a, 'b> Pacer<'a, 'b> {
    pub(crate) fn new(bytes_per_second: u64, progress: &'a mut Progress<'b>) -> Self {
        Pacer {
            bytes_per_second,
            progress,
            bytes: 0,
            resumed: Instant::now(),
        }
    }

    /// A page size small enough that the rate limit needs only a short sleep after each page.
    pub(crate) fn page_bytes(&self) -> Option<u64> {
        (self.bytes_per_second > 0).then_some(self.bytes_per_second / 16)
    }

    /// Counts transferred bytes, and sleeps as long as the rate limit requires.
    pub(crate) fn pass(&mut self, service: &str, bytes: usize) -> Result<(), Error> {
        self.bytes += bytes as u64;
        let micros = (bytes as u64 * 1_000_000).checked_div(self.bytes_per_second);
        let until = self.resumed + Duration::from_micros(micros.unwrap_or(0));
        loop {
            if (self.progress)(service, self.bytes).is_break() {
                return Err(Error::Interrupted);
            }
            let now = Instant::now();
            if now >= until {
                self.resumed = now;
                return Ok(());
            }
            std::thread::sleep((until - now).min(SLEEP_MAX));
        }
    }
}
