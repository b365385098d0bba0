//! Chooses the node's incarnation number at startup.

use super::{Cluster, ClusterError};

/// Number of incarnations per millisecond of wall-clock time. A node's first incarnation is its
/// start time multiplied by this value. Refuting suspicions raises the incarnation more slowly than
/// the clock does, so a restarted node has a higher incarnation even if it has lost its data
/// directory.
const PER_MS: u64 = 1 << 20;

impl Cluster {
    /// Returns an incarnation for this run that is higher than any earlier one. It is derived from
    /// the wall clock, or from the stored incarnation if the clock was set back.
    ///
    /// # Errors
    /// When the incarnation cannot be persisted.
    pub fn next_incarnation(&self, now_ms: u64) -> Result<u64, ClusterError> {
        let mut standing = self.standing();
        let unused = standing.now().incarnation.saturating_add(PER_MS);
        let next = now_ms.saturating_mul(PER_MS).max(unused);
        standing.change(|standing| standing.incarnation = next)?;
        Ok(next)
    }
}
