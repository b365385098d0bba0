//! A small file beside a log, which records how far the log has been synced.
//!
//! A log that was cut short looks like one whose last write a crash has torn. The watermark tells
//! them apart. It is written after each sync and is never synced itself, so it may lag behind the
//! log, but is never ahead of it. A watermark that is missing or invalid proves nothing.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::Path;

use xxhash_rust::xxh3::xxh3_64;

const EXTENSION: &str = "synced";

/// Two counters of a log that never decrease.
pub type Counters = [u64; 2];

/// The watermark of one log, open for writing. Errors are ignored: they only make it lag.
#[derive(Debug)]
pub struct Watermark(Option<File>);

impl Watermark {
    /// Opens or creates the watermark of the log at `log`.
    pub fn open(log: &Path) -> Watermark {
        let mut options = OpenOptions::new();
        let options = options.write(true).create(true);
        Watermark(options.open(log.with_extension(EXTENSION)).ok())
    }

    /// Records that the log is durable up to `counters`.
    pub fn record(&self, counters: Counters) {
        if let Some(file) = &self.0 {
            drop(file.write_all_at(encode(counters).as_flattened(), 0));
        }
    }

    /// Returns the recorded counters if the log at `log`, which ends at `found`, is behind them.
    pub fn ahead_of(log: &Path, found: Counters) -> Option<Counters> {
        let mut words = [[0; 8]; 3];
        let file = File::open(log.with_extension(EXTENSION)).ok()?;
        file.read_exact_at(words.as_flattened_mut(), 0).ok()?;
        let recorded = [words[0], words[1]].map(u64::from_be_bytes);
        let is_ahead = recorded[0] > found[0] || recorded[1] > found[1];
        (is_ahead && words == encode(recorded)).then_some(recorded)
    }
}

/// The two counters and their checksum, all big-endian.
fn encode(counters: Counters) -> [[u8; 8]; 3] {
    let words = counters.map(u64::to_be_bytes);
    let sum = xxh3_64(words.as_flattened());
    [words[0], words[1], sum.to_be_bytes()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_watermark_shows_that_a_log_is_behind() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        assert_eq!(Watermark::ahead_of(&log, [0, 0]), None);
        Watermark::open(&log).record([2, 7]);
        for (found, is_behind) in [
            ([2, 7], false),
            ([3, 8], false),
            ([1, 7], true),
            ([3, 6], true),
        ] {
            assert_eq!(Watermark::ahead_of(&log, found).is_some(), is_behind);
        }
        let file = directory.path().join("log.synced");
        let mut bytes = std::fs::read(&file).unwrap();
        assert_eq!(bytes[..16], *b"\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x07");
        assert_eq!(bytes[16..], xxh3_64(&bytes[..16]).to_be_bytes());
        bytes[3] ^= 1;
        std::fs::write(&file, bytes).unwrap();
        assert_eq!(Watermark::ahead_of(&log, [0, 0]), None);
    }
}
