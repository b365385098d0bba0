//! The file `replicas`, which stores the replica record. It is in the store's directory, so it is
//! copied or lost together with the rows.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use vnode_store::{StoreError, sealed};

use super::completeness::Completeness;
use super::lineage::Lineage;

const FORMAT: u32 = 1;

/// What a node records about its replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) complete: Completeness,
    pub(super) lineage: Lineage,
    /// A time in milliseconds since 1970. Rows older than it may belong to keys that have since
    /// been deleted. It is set only while the store is quarantined.
    pub(super) suspect_before_ms: Option<u64>,
    /// Set when the node replaces a member although its store already has rows. Those rows may be
    /// an old copy that contains deleted keys. Cleared once the node has checked with its peers
    /// whether tombstones were removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) unverified: bool,
    /// Set when the node joins a cluster. Cleared once the rows that it had before the join are
    /// copied to all their replicas. They need copying because a standalone node stores each row in
    /// only one partition.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_joined: bool,
}

#[derive(Serialize, Deserialize)]
struct Versioned<R> {
    format: u32,
    record: R,
}

/// The file that stores the replica record as one line of JSON and a checksum. It is replaced
/// atomically.
#[derive(Clone)]
pub(super) struct RecordFile(pub(super) PathBuf);

impl RecordFile {
    pub(super) fn in_directory(directory: &Path) -> RecordFile {
        RecordFile(directory.join("replicas"))
    }

    pub(super) fn read(&self) -> Result<Option<Record>, StoreError> {
        let Some(text) = sealed::read(&self.0)? else {
            return Ok(None);
        };
        match serde_json::from_str(&text).map_err(|error| self.corrupt(&error))? {
            Versioned {
                format: FORMAT,
                record,
            } => Ok(Some(record)),
            Versioned { format, .. } => Err(StoreError::Newer {
                path: self.0.clone(),
                found: format,
                known: FORMAT,
            }),
        }
    }

    pub(super) fn write(&self, record: &Record) -> Result<(), StoreError> {
        let text = serde_json::to_string(&Versioned {
            format: FORMAT,
            record,
        });
        sealed::write(
            &self.0,
            &(text.map_err(|error| self.corrupt(&error))? + "\n"),
        )
    }

    fn corrupt(&self, error: &serde_json::Error) -> StoreError {
        StoreError::Corrupt {
            path: self.0.clone(),
            what: error.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_record_file_in_format_1_round_trips_byte_for_byte() {
        let golden = concat!(
            r#"{"format":1,"record":{"complete":{"cluster":"c1","ring":[8,0],"#,
            r#""services":{"kv":[7,0,0,1,0,0,7,0]}},"lineage":{"history":[{"run":9,"step":2}],"#,
            r#""peers":{"18446744073709551615":{"run":4,"step":0}},"reaped_before_ms":5},"#,
            r#""suspect_before_ms":5}}"#,
            "\n"
        );
        let directory = tempfile::tempdir().unwrap();
        let file = RecordFile::in_directory(directory.path());
        sealed::write(&file.0, golden).unwrap();
        file.write(&file.read().unwrap().unwrap()).unwrap();
        assert_eq!(sealed::read(&file.0).unwrap().unwrap(), golden);
    }
}
