//! Keeps the reports of repairs through restarts, because they say which writes may be lost.

use std::path::Path;

use vnode_store::{StoreError, sealed};

/// The file in the data directory, with one report on each line.
const FILE: &str = "repaired";

pub(crate) fn read(data: &Path) -> Vec<String> {
    match sealed::read(&data.join(FILE)) {
        Ok(text) => text.unwrap_or_default().lines().map(Into::into).collect(),
        Err(_) => vec!["the report of an earlier repair cannot be read; see the log".into()],
    }
}

/// Adds a report. A repair that is repeated after a crash is reported once.
pub(crate) fn add(data: &Path, report: &str) -> Result<(), StoreError> {
    let earlier = read(data).into_iter().filter(|one| one != report);
    let lines = earlier.chain([report.into()]).map(|one| one + "\n");
    sealed::write(&data.join(FILE), &String::from_iter(lines))
}

pub(super) fn clear(data: &Path) -> Result<(), StoreError> {
    match read(data).is_empty() {
        true => Ok(()),
        false => sealed::write(&data.join(FILE), ""),
    }
}
