//! Detects changes to a guest's source files.
//!
//! A file system event triggers a scan, which compares files by modification time and size. A save
//! therefore causes only one build, even if it produces several events.

use std::path::PathBuf;
use std::time::Duration;

use super::events::Events;
use super::source::{Snapshot, Source};

/// How long the source files must stay unchanged before a rebuild starts.
const SETTLE: Duration = Duration::from_millis(200);
/// Interval at which the source files are scanned even without a file system event, since network
/// and container mounts may deliver no events.
const RESCAN: Duration = Duration::from_secs(2);

/// Tracks the state of the source files at the last build and at the last scan.
pub(super) struct Watch {
    made: Snapshot,
    last: Snapshot,
}

impl Watch {
    /// Creates a watcher. `made` is the snapshot of the source files that the first build uses.
    pub(super) fn new(made: Snapshot) -> Watch {
        let last = made.clone();
        Watch { made, last }
    }

    /// Blocks until source files change, and returns their paths.
    pub(super) fn next_change(&mut self, source: &Source) -> Vec<PathBuf> {
        loop {
            // Subscribe before scanning, so that no save is missed. Subscribe anew each time, in
            // case a watched directory was replaced.
            let events = Events::subscribe(source);
            if let Some(changed) = self.settled_changes(source.scan()) {
                return changed;
            }
            match events {
                Ok(events) if self.last == self.made => drop(events.next(RESCAN)),
                // Fall back to polling while a save is in progress, or if the operating system has
                // run out of file watches.
                _ => std::thread::sleep(SETTLE),
            }
        }
    }

    /// Returns the files that changed since the last build, and records them as built. Returns
    /// `None` until two consecutive scans are identical, so that an editor can finish saving
    /// several files.
    fn settled_changes(&mut self, now: Snapshot) -> Option<Vec<PathBuf>> {
        let still = now == self.last;
        self.last = now;
        let changed = changed(&self.made, &self.last);
        if !still || changed.is_empty() {
            return None;
        }
        self.made.clone_from(&self.last);
        Some(changed)
    }
}

/// Returns the files that were added, removed or modified.
fn changed(before: &Snapshot, after: &Snapshot) -> Vec<PathBuf> {
    let other = after
        .iter()
        .filter(|(path, version)| before.get(*path) != Some(*version));
    let gone = before.iter().filter(|(path, _)| !after.contains_key(*path));
    let mut changed: Vec<PathBuf> = other.chain(gone).map(|(path, _)| path.clone()).collect();
    changed.sort();
    changed
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::SystemTime;

    use super::super::source::FileVersion;
    use super::*;

    /// Builds a scan result from paths and sizes.
    fn snapshot(files: &[(&str, u64)]) -> Snapshot {
        let version = |bytes| FileVersion {
            written: None,
            bytes,
        };
        let files = files.iter();
        files
            .map(|(path, bytes)| (PathBuf::from(path), version(*bytes)))
            .collect()
    }

    fn paths(names: &[&str]) -> Vec<PathBuf> {
        names.iter().map(PathBuf::from).collect()
    }

    #[test]
    fn snapshot_comparison_finds_added_removed_and_modified_files() {
        let before = snapshot(&[("a", 1), ("b", 1), ("c", 1)]);
        assert_eq!(changed(&before, &before), paths(&[]));
        let after = snapshot(&[("a", 1), ("b", 2), ("d", 1)]);
        assert_eq!(changed(&before, &after), paths(&["b", "c", "d"]));
        let mut touched = before.clone();
        touched.get_mut(Path::new("a")).unwrap().written = Some(SystemTime::UNIX_EPOCH);
        assert_eq!(changed(&before, &touched), paths(&["a"]));
    }

    #[test]
    fn source_change_is_reported_once_after_the_files_stop_changing() {
        let (first, half, whole) = (
            snapshot(&[("a", 1)]),
            snapshot(&[("a", 2)]),
            snapshot(&[("a", 2), ("b", 1)]),
        );
        let mut watch = Watch::new(first.clone());
        assert_eq!(watch.settled_changes(first.clone()), None);
        assert_eq!(watch.settled_changes(half), None);
        assert_eq!(watch.settled_changes(whole.clone()), None);
        assert_eq!(
            watch.settled_changes(whole.clone()),
            Some(paths(&["a", "b"]))
        );
        assert_eq!(watch.settled_changes(whole.clone()), None);
        // A file change that is reverted before the next scan is not reported.
        assert_eq!(watch.settled_changes(first), None);
        assert_eq!(watch.settled_changes(whole), None);
    }
}
