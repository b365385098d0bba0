//! The latest erasure of each service, from which nodes and backups learn that they must not keep
//! older data. An unfinished erasure also has the hash of its entity, so that it can be resumed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::extension::refused;
use super::sessions::Subject;
use super::{ClusterMap, MapError};

const UNFINISHED_MAX: usize = 1024;

/// An erasure that has been requested. It lacks the entity's tag, which the Raft log would keep.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intent {
    /// The entity's service.
    pub service: String,
    /// The hash of its tag.
    pub hash: u64,
    /// The time of the request.
    pub at_ms: u64,
    /// The users whose names the erasure may free. They are signed out at its start and its end.
    pub subjects: Vec<Subject>,
}

/// When an entity was erased.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Erasure {
    /// The epoch of the map. Every in-sync copy had deleted the rows by then.
    pub epoch: u64,
    /// The time, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

impl ClusterMap {
    /// The latest erasure by service name.
    #[doc(hidden)]
    #[must_use]
    pub fn erasures(&self) -> &BTreeMap<String, Erasure> {
        &self.extended.level4.erasures
    }

    /// The erasures that are under way or were interrupted, oldest first.
    #[doc(hidden)]
    #[must_use]
    pub fn unfinished_erasures(&self) -> &[Intent] {
        &self.extended.level4.unfinished_erasures
    }

    pub(super) fn begin_erasure(&mut self, intent: Intent) -> Result<(), MapError> {
        let unfinished = &mut self.extended.level4.unfinished_erasures;
        unfinished.retain(|one| (&one.service, one.hash) != (&intent.service, intent.hash));
        if unfinished.len() >= UNFINISHED_MAX {
            return Err(refused(format!(
                "{UNFINISHED_MAX} erasures are unfinished; see `host status`"
            )));
        }
        unfinished.push(intent.clone());
        self.sign_out(&intent, intent.at_ms);
        Ok(())
    }

    fn sign_out(&mut self, intent: &Intent, at_ms: u64) {
        self.change_app(&intent.service, |app| {
            app.sessions.sign_out(&intent.subjects, at_ms)
        });
    }

    pub(super) fn finish_erasure(&mut self, intent: Intent, at_ms: u64) {
        self.sign_out(&intent, at_ms);
        let (epoch, state) = (self.epoch(), &mut self.extended.level4);
        state.unfinished_erasures.retain(|one| *one != intent);
        state
            .erasures
            .insert(intent.service, Erasure { epoch, at_ms });
    }
}
