//! The state of a rollout's health check, as operators see it.

use serde::{Deserialize, Serialize};
use vnode_ring::rollout::gate::Sample;
use vnode_ring::rollout::shadow::Tally;

/// The claimant's assessment of the current stage of a rollout.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Gate {
    /// The id of the rollout that was assessed. A newer rollout may have begun since.
    pub rollout: u64,
    /// The state of the checks that the rollout must pass to advance: `waiting`, `watching`,
    /// `too little traffic`, `guarding`, `good` or `breach`.
    pub state: String,
    /// A human-readable explanation of `state`.
    pub text: String,
    /// How long the stage has been observed, in milliseconds.
    pub watched_ms: u64,
    /// The new version's counters during the observation.
    pub new: Sample,
    /// The old version's counters during the observation period.
    pub old: Sample,
    /// The counts from comparing the two guest versions since the rollout began. In a guarded
    /// rollout, they come from the guarded vnodes. Otherwise they come from the canary vnodes,
    /// which also run the old version and discard its output.
    pub compared: Tally,
}
