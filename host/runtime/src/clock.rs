//! The clocks of a node. The wall clock is injected, so that the simulator can move it.

use std::time::SystemTime;

use tokio::time::Instant;

/// A wall clock, and a monotonic clock on the same scale.
pub struct Clock {
    wall: Box<dyn Fn() -> u64 + Send + Sync>,
    started: Instant,
    started_ms: u64,
}

impl Clock {
    pub(crate) fn new(wall: Box<dyn Fn() -> u64 + Send + Sync>) -> Clock {
        Clock {
            started: Instant::now(),
            started_ms: wall(),
            wall,
        }
    }

    /// The wall clock, milliseconds since 1970. It may be wrong and jump.
    pub fn now_ms(&self) -> u64 {
        (self.wall)()
    }

    /// The wall clock at the node's start plus the time since. It never jumps.
    pub fn steady_ms(&self) -> u64 {
        let since = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.started_ms.saturating_add(since)
    }

    /// The wall clock at the node's start.
    pub(crate) fn started_ms(&self) -> u64 {
        self.started_ms
    }
}

/// The machine's wall clock, milliseconds since 1970.
#[allow(clippy::disallowed_methods, reason = "the clock of real nodes")]
pub fn now_ms() -> u64 {
    SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .map_or(0, |since| {
            u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
        })
}
