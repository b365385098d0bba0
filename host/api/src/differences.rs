//! The comparison of the old and the new guest version of a rollout.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::shadow::{Difference, Tally};

/// The results of comparing a rollout's two guest versions, collected from the nodes that are up.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Differences {
    /// The id of the rollout.
    pub rollout: u64,
    /// The results for each command, sorted by command name.
    pub commands: Vec<CommandDifferences>,
}

/// The results of comparing the two guest versions on one command.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct CommandDifferences {
    /// The name of the command.
    pub command: String,
    /// The comparison counts for the command.
    pub tally: Tally,
    /// The first call for which the two versions gave different results, if any. Its `running`
    /// field has the new version's result, and its `shadow` field has the old version's.
    pub example: Option<Difference>,
}
