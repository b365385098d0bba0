//! A timer that wakes a load generator thread when its next request is due. It is more precise than
//! poll's timeout, which has a resolution of one millisecond.

use std::io::Result;
use std::time::Duration;

use mio::{Registry, Token};

/// A one-shot system timer, initially disarmed.
pub(super) struct Ticker {
    #[cfg(target_os = "linux")]
    timer: std::os::fd::OwnedFd,
}

#[cfg(target_os = "linux")]
impl Ticker {
    /// The minimum time to sleep, which limits the overhead of waking up. Operations that become
    /// due during one sleep are sent together. Their latency is still measured from their scheduled
    /// times.
    const SHORTEST: Duration = Duration::from_micros(50);

    /// Creates a timer. When the timer fires, polling returns an event with `token`.
    ///
    /// # Errors
    /// Fails if the timer cannot be created or registered.
    pub(super) fn new(registry: &Registry, token: Token) -> Result<Option<Self>> {
        use std::os::fd::AsRawFd;

        use rustix::time::{TimerfdClockId, TimerfdFlags};

        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = rustix::time::timerfd_create(TimerfdClockId::Monotonic, flags)?;
        let source = timer.as_raw_fd();
        let mut source = mio::unix::SourceFd(&source);
        registry.register(&mut source, token, mio::Interest::READABLE)?;
        Ok(Some(Self { timer }))
    }

    /// Arms the timer to fire once, replacing any earlier deadline. Each expiry is a new event,
    /// even if the timer is never read.
    ///
    /// # Errors
    /// Fails if `timerfd_settime` fails.
    pub(super) fn wake(&self, after: Duration) -> Result<()> {
        use rustix::time::{Itimerspec, TimerfdTimerFlags, Timespec};

        let after = after.clamp(Self::SHORTEST, Duration::from_secs(3600));
        let spec = |time: Duration| Timespec {
            tv_sec: i64::try_from(time.as_secs()).unwrap_or_default(),
            tv_nsec: time.subsec_nanos().into(),
        };
        let times = Itimerspec {
            it_interval: spec(Duration::ZERO),
            it_value: spec(after),
        };
        rustix::time::timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &times)?;
        Ok(())
    }
}

#[cfg(not(target_os = "linux"))]
impl Ticker {
    /// Returns `None`, because this platform has no precise timer. The thread then wakes up to a
    /// millisecond late, which adds to the measured latency.
    ///
    /// # Errors
    /// Never.
    pub(super) fn new(_registry: &Registry, _token: Token) -> Result<Option<Self>> {
        Ok(None)
    }

    /// Does nothing on this platform.
    ///
    /// # Errors
    /// Never.
    pub(super) fn wake(&self, _after: Duration) -> Result<()> {
        Ok(())
    }
}
