//! Clock skew and slow disks for real nodes, injected by the preload library in `tests/preload`.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Starter, arg};

const SHIFT_AT: u64 = 0;
const DELAY_AT: u64 = 8;
const DELAYED_AT: u64 = 16;
const EVICT_AT: u64 = 24;
const BLOCK_AT: u64 = 32;
const BLOCKED_AT: u64 = 40;

/// A directory with the compiled preload library and one control file per node.
#[derive(Clone)]
pub struct Distortion(PathBuf);

impl Distortion {
    /// Compiles the library into a folder.
    pub fn new(folder: &Path) -> Distortion {
        let mut rustc = Command::new("rustc");
        rustc.args([
            "--edition=2024",
            "--crate-type=cdylib",
            "-O",
            "--out-dir",
            arg(&folder),
        ]);
        let status = rustc
            .arg(crate::root().join("tests/preload/distort.rs"))
            .status();
        assert!(status.expect("rustc runs").success());
        Distortion(folder.to_owned())
    }

    pub(crate) fn apply(&self, number: usize, starter: Starter) -> Starter {
        self.file(number).set_len(48).expect("a file");
        let starter = starter.env("LD_PRELOAD", arg(&self.0.join("libdistort.so")));
        starter.env("DISTORT", arg(&self.path(number)))
    }

    /// Skews a node's wall clock by `seconds`.
    pub fn shift_clock(&self, number: usize, seconds: i64) {
        self.write(number, SHIFT_AT, seconds);
    }

    /// Delays each of a node's syncs by `ms` milliseconds.
    pub fn delay_syncs(&self, number: usize, ms: i64) {
        self.write(number, DELAY_AT, ms);
    }

    /// The number of disk syncs that have been delayed on node `number`.
    pub fn delayed_syncs(&self, number: usize) -> i64 {
        self.read(number, DELAYED_AT)
    }

    /// Makes every read of a node's tables miss the page cache.
    pub fn evict_pages(&self, number: usize) {
        self.write(number, EVICT_AT, 1);
    }

    /// Makes node `number`'s table reads miss the page cache, like [`Distortion::evict_pages`].
    /// Also blocks those reads while `is_blocked` is set.
    pub fn block_reads(&self, number: usize, is_blocked: bool) {
        self.evict_pages(number);
        self.write(number, BLOCK_AT, is_blocked.into());
    }

    /// The number of disk reads that have been blocked on node `number`.
    pub fn blocked_reads(&self, number: usize) -> i64 {
        self.read(number, BLOCKED_AT)
    }

    fn read(&self, number: usize, at: u64) -> i64 {
        let mut bytes = [0; 8];
        self.file(number)
            .read_exact_at(&mut bytes, at)
            .expect("a count");
        i64::from_ne_bytes(bytes)
    }

    fn write(&self, number: usize, at: u64, value: i64) {
        let written = self.file(number).write_all_at(&value.to_ne_bytes(), at);
        written.expect("a write");
    }

    fn path(&self, number: usize) -> PathBuf {
        self.0.join(format!("distort{number}"))
    }

    fn file(&self, number: usize) -> File {
        let mut options = File::options();
        let options = options.read(true).write(true).create(true);
        options.open(self.path(number)).expect("a file")
    }
}
