//! A node's version state: its own feature levels, on disk, and the other members' host versions.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use vnode_ring::{ClusterId, ClusterMap, NodeName};

use super::{FeatureLevel, Levels, Reports};
use crate::raft::encoding::{decode, encode};
use crate::raft::frames::{Frames, has_frame, read_whole};
use crate::standing::StandingError;

/// The name of the file in the cluster directory that stores the feature levels. The file does not
/// exist at level 1.
const FILE: &str = "features";

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Record {
    /// The cluster to which the stored feature levels apply. They do not carry over if the node
    /// later joins another cluster, which may be at a lower level.
    cluster: ClusterId,
    prepared: FeatureLevel,
    active: FeatureLevel,
}

#[derive(Debug)]
pub(crate) struct FeatureStore {
    path: PathBuf,
    /// Held while the file is written.
    writing: Mutex<()>,
    record: Mutex<Option<Record>>,
    versions: Mutex<BTreeMap<NodeName, String>>,
}

impl FeatureStore {
    pub(crate) fn open(directory: &Path) -> Result<FeatureStore, StandingError> {
        let path = directory.join(FILE);
        let frames = match read_whole(&path) {
            Err(error) if crate::damage::is_of_contents(&error) => {
                tracing::warn!(%error, "the feature level is lost, and will be agreed again");
                None
            }
            frames => frames?,
        };
        let record = match frames.as_deref() {
            None => None,
            Some([(_, payload)]) => Some(decode("feature level", payload)?),
            Some(frames) => {
                let frames = frames.len();
                return Err(StandingError::Shape { path, frames });
            }
        };
        Ok(FeatureStore {
            path,
            writing: Mutex::default(),
            record: Mutex::new(record),
            versions: Mutex::default(),
        })
    }

    /// This node's feature levels in `cluster`.
    pub(crate) fn levels(&self, cluster: Option<ClusterId>) -> Levels {
        match *self.record.lock() {
            Some(record) if Some(record.cluster) == cluster => Levels {
                supported: FeatureLevel::LATEST,
                prepared: record.prepared,
                active: record.active,
            },
            _ => Levels::initial(FeatureLevel::LATEST),
        }
    }

    /// Writes the feature levels to disk, and only then updates the copy in memory.
    pub(super) fn save(&self, cluster: ClusterId, levels: Levels) -> Result<(), StandingError> {
        let record = Record {
            cluster,
            prepared: levels.prepared,
            active: levels.active,
        };
        let _writing = self.writing.lock();
        Frames::replace(&self.path, &encode("feature level", &record)?)?;
        *self.record.lock() = Some(record);
        Ok(())
    }

    /// Rewrites the file if it is damaged, and returns its path in that case.
    pub(crate) fn rewrite_if_damaged(&self) -> Result<Option<PathBuf>, StandingError> {
        let _writing = self.writing.lock();
        let is_intact = has_frame(&self.path);
        let Some(record) = self.record.lock().filter(|_| !is_intact) else {
            return Ok(None);
        };
        Frames::replace(&self.path, &encode("feature level", &record)?)?;
        Ok(Some(self.path.clone()))
    }

    pub(super) fn version_of(&self, node: &NodeName) -> Option<String> {
        self.versions.lock().get(node).cloned()
    }

    /// Records the reported versions. Members of `map` that did not answer keep their last version.
    pub(super) fn record_versions(&self, map: &ClusterMap, reports: &Reports) {
        let mut versions = self.versions.lock();
        versions.retain(|node, _| map.members().contains_key(node));
        for (node, report) in reports {
            versions.insert(node.clone(), report.version.clone());
        }
    }
}
