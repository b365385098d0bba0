//! The file that stores a [`Record`]. It contains its own inode number, so a copy can be detected.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::Record;
use crate::raft::encoding::{decode, encode};
use crate::raft::frames::{FrameError, Frames, read_whole};

pub(crate) const FILE: &str = "marks";

/// File attributes that copying changes, but moving or remounting does not.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    inode: u64,
    /// The creation time, which not every file system records.
    created: Option<Duration>,
}

impl Identity {
    fn of(file: &Metadata) -> Identity {
        let created = file.created().ok();
        Identity {
            inode: file.ino(),
            created: created.and_then(|at| at.duration_since(UNIX_EPOCH).ok()),
        }
    }
}

/// Reads the restore detection record of member `number`. If the file is a copy or is damaged, the
/// returned record marks the node as restored.
pub(crate) fn read(directory: &Path, number: u64) -> Record {
    let path = directory.join(FILE);
    let stored: Option<(Identity, Record)> = match read_whole(&path) {
        Ok(None) => return Record::new(number),
        Ok(Some(frames)) => frames
            .first()
            .and_then(|(_, bytes)| decode("record", bytes).ok()),
        Err(_) => None,
    };
    let found = path.metadata().ok().map(|file| Identity::of(&file));
    let mut record = match stored {
        Some((_, record)) if record.number != number => return Record::new(number),
        Some((identity, record)) if Some(&identity) == found.as_ref() => return record,
        Some((_, record)) => record,
        None => Record::new(number),
    };
    record.note_restored();
    record
}

pub(crate) fn write(directory: &Path, record: &Record) -> Result<(), FrameError> {
    let payload = |file: &Metadata| encode("record", &(Identity::of(file), record));
    Frames::replace_with(&directory.join(FILE), |file| {
        payload(file).unwrap_or_default()
    })
    .map(drop)
}
