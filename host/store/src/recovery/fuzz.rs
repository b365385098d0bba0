//! The fuzz target `journal`, which tests how recovery parses a journal segment and the rows in its
//! records.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "fuzz targets may panic, because a panic is how they report a bug"
)]

#[path = "../../../../tests/fuzz/seeds.rs"]
mod seeds;

use std::path::Path;

use super::Segment;
use crate::catalog::PartitionKey;
use crate::journal::{Head, MARK, MARKER_KEY, RECORD_HEAD, SEGMENT_HEAD, segment_head};
use crate::sealed::checksum;
use crate::{Batch, Changes, KEY_BYTES_MAX, RowKey};

const SEGMENT: u64 = 2;
const SALT: u64 = 0x0102_0304_0506_0708;

/// A commit's number, and its rows encoded as a write batch.
type Replayed = (u64, Vec<u8>);

/// Parses the input as a journal segment. The input first gets valid checksums, because a fuzzer
/// would never guess them.
pub fn check(input: &[u8]) {
    let bytes = seal(input);
    let Some((commits, last, good)) = read(&bytes, true) else {
        return assert_eq!(read(&bytes, false), None);
    };
    assert!(commits.windows(2).all(|two| two[0].0 + 1 == two[1].0));
    assert!(commits.last().is_none_or(|(commit, _)| *commit == last));
    // Only the last segment may have a torn tail.
    assert_eq!(read(&bytes, false).is_some(), good == bytes.len());
    // Truncating the segment, as a crash would, must yield a prefix of the same commits.
    if let Some((fewer, ..)) = read(&bytes[..good - good / 4], true) {
        assert!(commits.starts_with(&fewer));
    }
    // Recovery truncates the segment to its intact part. Reading that part at the next startup must
    // give the same commits.
    assert_eq!(read(&bytes[..good], false), Some((commits, last, good)));
}

/// Reads a journal segment. Returns its commits, the number of the last commit, and the length of
/// the segment's intact part.
fn read(bytes: &[u8], last: bool) -> Option<(Vec<Replayed>, u64, usize)> {
    let mut segment = Segment {
        path: Path::new("segment"),
        bytes,
        last,
        expected: None,
    };
    let mut commits = Vec::new();
    let read = segment.read(SEGMENT, &mut |_, commit, changes| {
        commits.push((commit, recode(changes)));
        Ok(())
    });
    read.ok().map(|(last, good)| (commits, last, good))
}

/// Encodes the rows as a write batch, and checks that they round-trip.
fn recode(changes: Changes<'_>) -> Vec<u8> {
    let changes = changes.filter(|change| change.row.key.len() <= KEY_BYTES_MAX);
    let (mut batch, mut rows) = (Batch::new(), Vec::new());
    for change in changes {
        match change.object {
            Some(object) => batch.put(change.row, object, change.live).unwrap(),
            None => batch.remove(change.row, change.live.before).unwrap(),
        }
        rows.push((change.row, change.object, change.live.before));
    }
    let again = batch.changes();
    assert!(
        again
            .map(|one| (one.row, one.object, one.live.before))
            .eq(rows)
    );
    batch.as_bytes().to_vec()
}

/// Gives the input a valid segment header and valid record checksums. A record whose first checksum
/// starts with 0xff is left damaged, so that the fuzzer also tests damaged records.
fn seal(input: &[u8]) -> Vec<u8> {
    let mut bytes = input.to_vec();
    if bytes.len() < SEGMENT_HEAD {
        return bytes;
    }
    let first = u64::from_be_bytes(bytes[16..24].try_into().unwrap());
    bytes[..SEGMENT_HEAD].copy_from_slice(&segment_head(SEGMENT, first, SALT));
    let mut rest = &mut bytes[SEGMENT_HEAD..];
    while rest.len() >= RECORD_HEAD {
        if !rest.starts_with(&MARK) {
            rest = &mut rest[1..];
            continue;
        }
        let (head, after) = rest.split_at_mut(RECORD_HEAD);
        let length = u32::from_be_bytes(head[12..16].try_into().unwrap()) as usize;
        let (rows, after) = after.split_at_mut(length.min(after.len()));
        if head[4] != u8::MAX {
            head[36..].copy_from_slice(&checksum(SALT, rows).to_be_bytes());
            let sum = checksum(SALT, &head[12..]);
            head[4..12].copy_from_slice(&sum.to_be_bytes());
        }
        rest = after;
    }
    bytes
}

/// A segment with rows, a removal, and a marker record without rows.
pub fn seeds() -> Vec<Vec<u8>> {
    let golden = include_str!("../../../../tests/golden/store.txt");
    let rows = seeds::golden(golden, "batch").concat();
    let mut removal = Batch::new();
    removal.remove(RowKey { hash: 1, key: b"k" }, true).unwrap();
    let place = PartitionKey {
        service: 1,
        partition: 3,
    };
    let mut segment = segment_head(SEGMENT, 9, SALT);
    for (commit, durable, place, rows) in [
        (9, 8, place, rows.as_slice()),
        (10, 8, place, removal.as_bytes()),
        (10, 10, MARKER_KEY, &[]),
    ] {
        let head = Head {
            len: rows.len(),
            commit,
            durable,
            place,
        };
        segment.extend(head.encode(SALT, checksum(SALT, rows)));
        segment.extend(rows);
    }
    vec![segment]
}

#[test]
fn journal_fuzz_seed_is_a_valid_segment_with_correct_checksums() {
    let seed = seeds().concat();
    assert_eq!(seal(&seed), seed);
    let (commits, last, good) = read(&seed, false).unwrap();
    assert_eq!((commits.len(), last, good), (2, 10, seed.len()));
}

#[test]
fn journal_fuzz_target_passes_on_intact_and_corrupted_seed_inputs() {
    seeds::exercise(&seeds(), check);
}
