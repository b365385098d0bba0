//! Rollbacks that came after their rollout was reported as done. Nobody was waiting for their
//! outcome, so the status reports each until an operator acknowledges it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Rollout, Stage};

/// The id of the last rollout whose rollback was acknowledged, by service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Acknowledged(BTreeMap<String, u64>);

impl Acknowledged {
    pub(super) fn add(&mut self, service: String, rollout: u64) {
        self.0.insert(service, rollout);
    }

    /// The reason for the rollback of `rollout`, if that came late and is not acknowledged.
    pub(super) fn pending<'a>(&self, service: &str, rollout: &'a Rollout) -> Option<&'a str> {
        // The reason for an automatic rollback starts with the stage that it interrupted, after the
        // name of the node if one could not run the new version.
        let (why, done) = (rollout.why.as_deref()?, format!("{}: ", Stage::Done));
        let of_node = || why.split_once(": ")?.1.starts_with(&done).then_some(why);
        let why = why.strip_prefix(&done).or_else(of_node)?;
        let is_acknowledged = self.0.get(service) == Some(&rollout.id);
        (rollout.stage == Stage::RolledBack && !is_acknowledged).then_some(why)
    }
}
