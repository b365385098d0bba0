//! File system notifications about the sources of a guest.

use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use notify::{Config, Event, EventKindMask, RecommendedWatcher, RecursiveMode, Watcher};

use super::source::Source;

/// A subscription to changes of a [`Source`].
pub(super) struct Events {
    received: Receiver<Event>,
    _watcher: RecommendedWatcher,
}

impl Events {
    /// Subscribes to changes of `source`. It watches directories rather than files, because many
    /// editors save by replacing the file.
    pub(super) fn subscribe(source: &Source) -> notify::Result<Self> {
        let (sender, received) = mpsc::channel();
        let filter = source.clone();
        let forward = move |event: notify::Result<Event>| {
            // An error or a queue overflow becomes an event without paths, which means that any
            // file may have changed.
            let event = event.unwrap_or_default();
            if event.paths.is_empty() || event.paths.iter().any(|path| filter.depends_on(path)) {
                drop(sender.send(event));
            }
        };
        let config = Config::default().with_event_kinds(EventKindMask::CORE);
        let mut watcher = RecommendedWatcher::new(forward, config)?;
        for input in source.inputs() {
            // Watch the nearest directory that exists. `cargo clean` may have removed the
            // component's directory, and its recreation must be noticed.
            if let Some(folder) = input.ancestors().skip(1).find(|path| path.is_dir()) {
                watcher.watch(folder, RecursiveMode::NonRecursive)?;
            }
            if input.is_dir() {
                watcher.watch(&input, RecursiveMode::Recursive)?;
            }
        }
        Ok(Self {
            received,
            _watcher: watcher,
        })
    }

    /// The next event, or `None` if there is none within `limit`.
    pub(super) fn next(&self, limit: Duration) -> Option<Event> {
        self.received.recv_timeout(limit).ok()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    use super::*;

    fn project() -> (tempfile::TempDir, PathBuf) {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().canonicalize().unwrap();
        for name in ["src", "target"] {
            fs::create_dir(root.join(name)).unwrap();
        }
        for name in ["Cargo.toml", "src/lib.rs", "target/made.wasm"] {
            fs::write(root.join(name), "").unwrap();
        }
        (folder, root)
    }

    /// Runs `change` and returns the paths in the first file system event that it causes.
    fn first_event(source: &Source, change: impl FnOnce()) -> Vec<PathBuf> {
        let events = Events::subscribe(source).unwrap();
        change();
        events.next(Duration::from_secs(60)).unwrap().paths
    }

    fn save_by_rename(file: &Path) {
        let temporary = file.with_file_name(".saving");
        fs::write(&temporary, "new").unwrap();
        fs::rename(temporary, file).unwrap();
    }

    #[test]
    fn file_watcher_reports_a_file_replaced_by_rename_and_ignores_build_output() {
        for name in ["Cargo.toml", "src/lib.rs"] {
            let (_folder, root) = project();
            let paths = first_event(&Source::of(&root).unwrap(), || {
                fs::write(root.join("target/made.wasm"), "built").unwrap();
                fs::write(root.join("Cargo.lock"), "").unwrap();
                save_by_rename(&root.join(name));
            });
            assert_eq!(paths, [root.join(name)]);
        }
    }

    #[test]
    fn file_watcher_reports_a_new_subdirectory_and_files_in_it() {
        let (_folder, root) = project();
        let source = Source::of(&root).unwrap();
        let (deep, file) = (root.join("src/deep"), root.join("src/deep/more.rs"));
        let paths = first_event(&source, || fs::create_dir(&deep).unwrap());
        assert_eq!(paths, [deep]);
        let paths = first_event(&source, || fs::write(&file, "").unwrap());
        assert_eq!(paths, [file]);
    }

    #[test]
    fn component_file_is_still_watched_after_its_directory_is_recreated() {
        let (_folder, root) = project();
        let (target, file) = (root.join("target"), root.join("target/made.wasm"));
        let source = Source::of(&file).unwrap();
        fs::remove_dir_all(&target).unwrap();
        let paths = first_event(&source, || fs::create_dir(&target).unwrap());
        assert_eq!(paths, [target]);
        assert_eq!(first_event(&source, || save_by_rename(&file)), [file]);
    }
}
