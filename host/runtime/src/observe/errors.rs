//! Counts the error replies to RESP clients by their code, for `INFO errorstats`.

use parking_lot::Mutex;
use vnode_protocol::resp::facts::ErrorStats;

/// Scripts can invent codes. Those beyond this many count only towards the total.
const CODES_MAX: usize = 128;
const CODE_BYTES_MAX: usize = 32;

#[derive(Default)]
pub(crate) struct ErrorReplies(Mutex<ErrorStats>);

impl ErrorReplies {
    /// Counts a reply if it is an error.
    #[inline]
    pub(crate) fn count(&self, reply: &[u8]) {
        if let [b'-', error @ ..] = reply {
            self.add(error);
        }
    }

    #[cold]
    fn add(&self, error: &[u8]) {
        let start = error.get(..CODE_BYTES_MAX).unwrap_or(error);
        let code = start.split(u8::is_ascii_whitespace).next();
        let code = String::from_utf8_lossy(code.unwrap_or_default());
        let mut stats = self.0.lock();
        stats.total += 1;
        if let Some(count) = stats.by_code.get_mut(&*code) {
            *count += 1;
        } else if stats.by_code.len() < CODES_MAX {
            stats.by_code.insert(code.into_owned(), 1);
        }
    }

    pub(crate) fn stats(&self) -> ErrorStats {
        self.0.lock().clone()
    }

    pub(crate) fn reset(&self) {
        *self.0.lock() = ErrorStats::default();
    }
}
