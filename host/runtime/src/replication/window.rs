//! Decides how many hash tree leaves a one-way sync works on concurrently.
//!
//! A leaf takes three round trips, so small leaves share them. The window shrinks when a step turns
//! out large, so that clients' commands do not keep waiting behind it.

/// The most leaves in one step.
const LEAVES_MAX: usize = 16;
/// A step aims to list at most this many rows, and to send at most this many bytes.
const STEP_ROWS: usize = 512;
const STEP_BYTES: u64 = 64 * 1024;

/// The number of leaves in the next step of a sync.
pub(super) struct Window {
    leaves: usize,
    leaves_max: usize,
}

impl Default for Window {
    fn default() -> Window {
        Window {
            leaves: 1,
            leaves_max: LEAVES_MAX,
        }
    }
}

impl Window {
    pub(super) fn leaves(&self) -> usize {
        self.leaves
    }

    /// Adapts to a step that has listed `rows` and sent `bytes` for `leaves` leaves.
    pub(super) fn fit(&mut self, leaves: usize, rows: usize, bytes: u64) {
        let by_rows = leaves * STEP_ROWS / rows.max(1);
        let by_bytes = leaves as u64 * STEP_BYTES / bytes.max(1);
        let fitting = by_rows.min(usize::try_from(by_bytes).unwrap_or(usize::MAX));
        self.leaves = fitting.min(2 * leaves).clamp(1, self.leaves_max);
    }

    /// Takes one leaf at a time from now on, after a step of several has failed. Its concurrent
    /// requests may have overflowed a mailbox or timed out, and would do so in every attempt.
    pub(super) fn narrow(&mut self) {
        (self.leaves, self.leaves_max) = (1, 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_takes_more_leaves_at_once_only_while_they_are_small() {
        for (leaves, rows, bytes, next) in [
            (1, 0, 0, 2),
            (4, 8, 800, 8),
            (16, 32, 3200, 16),
            (16, 2 * STEP_ROWS, 0, 8),
            (16, 16, 4 * STEP_BYTES, 4),
            (16, 16, 1 << 30, 1),
            (1, 4096, 0, 1),
        ] {
            let mut window = Window::default();
            window.fit(leaves, rows, bytes);
            assert_eq!(window.leaves(), next, "{leaves} {rows} {bytes}");
        }
    }

    #[test]
    fn a_narrowed_window_does_not_grow_again() {
        let mut window = Window::default();
        window.fit(8, 0, 0);
        window.narrow();
        assert_eq!(window.leaves(), 1);
        window.fit(1, 0, 0);
        assert_eq!(window.leaves(), 1);
    }
}
