//! The test kit's timers that follow a cron expression; see `set-timer` in wit/effects.wit.

#[cfg(feature = "cron")]
#[path = "cron.rs"]
#[allow(unreachable_pub, reason = "the host exports its function")]
mod cron;

use crate::Result;

/// A cron expression and its time zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Calendar(String, String);

impl Calendar {
    /// Splits the name of such a timer. Returns `None` for any other.
    pub(crate) fn of(name: &[u8], every_ms: Option<u64>) -> Option<(Calendar, &[u8])> {
        every_ms.filter(|ms| *ms == 0)?;
        let mut parts = name.splitn(3, |byte| *byte == b'\n');
        let mut line = || String::from_utf8(parts.next()?.to_vec()).ok();
        Some((Calendar(line()?, line()?), parts.next()?))
    }

    #[cfg(feature = "cron")]
    pub(crate) fn next_ms(&self, after_ms: u64) -> Result<u64> {
        cron::next_ms(&self.0, &self.1, after_ms).map_err(crate::Error::invalid)
    }

    #[cfg(not(feature = "cron"))]
    pub(crate) fn next_ms(&self, _: u64) -> Result<u64> {
        Err("to test a cron expression, enable the feature `cron` of guest-sdk".into())
    }
}
