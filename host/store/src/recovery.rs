//! Replays the journal when the node starts.
//!
//! A crash leaves a torn tail: the last records are incomplete or missing. Recovery truncates that.
//! Any other unreadable record was once durable and counts as damage. The store then refuses to
//! open, since continuing would silently lose writes.

#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;

use std::fs::{self, OpenOptions};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use vnode_cluster::watermark::Watermark;

use super::StoreError;
use super::batch::Changes;
use super::catalog::PartitionKey;
use super::checkpoint::{self, Checkpoints};
use super::error::{io_error, read_error};
use super::journal::{Head, Journal, MARK, MARKER_KEY, SEGMENT_HEAD, segment_head, segment_path};
use super::sealed::sync_directory;

/// The highest commit number that recovery accepts at the start of a journal segment. No real store
/// reaches it. The limit keeps later commit numbers from overflowing.
const FIRST_COMMIT_MAX: u64 = u64::MAX / 2;

/// The state of the journal after recovery.
#[derive(Debug, Default)]
pub(super) struct Recovered {
    /// The number of the newest journal segment; 0 if there is none.
    pub(super) last_segment: u64,
    /// The last commit before the oldest segment. The tables must have it.
    pub(super) base: u64,
    /// The number of the last commit.
    pub(super) commit: u64,
    /// The total size of all segments, in bytes.
    pub(super) bytes: u64,
}

/// Receives the rows of each commit, in order.
pub(super) type Replay<'r> =
    dyn FnMut(PartitionKey, u64, Changes<'_>) -> Result<(), StoreError> + 'r;

/// The oldest segment in `directory`, if there is any.
pub(super) fn first_segment(directory: &Path) -> Result<Option<u64>, StoreError> {
    if !directory.exists() {
        return Ok(None);
    }
    Ok(list(directory)?.first().map(|(number, _)| *number))
}

/// Finds each partition's last checkpoint before a torn tail. Leaves it to [`recover`] to report
/// damaged records.
pub(super) fn find_checkpoints(directory: &Path) -> Result<Checkpoints, StoreError> {
    let mut found = Checkpoints::new();
    for (number, path) in list(directory)? {
        let bytes = fs::read(&path).map_err(read_error(&path))?;
        if let Some((_, salt)) = first_commit(&bytes, number) {
            let markers =
                leading_records(&bytes, salt).filter(|(head, _)| head.place == MARKER_KEY);
            found.extend(markers.filter_map(|(_, body)| checkpoint::decode(body)));
        }
    }
    Ok(found)
}

/// Replays all segments in `directory`. Truncates a torn tail, and syncs the intact part of the
/// last segment.
pub(super) fn recover(directory: &Path, replay: &mut Replay<'_>) -> Result<Recovered, StoreError> {
    let mut segments = list(directory)?;
    // If the last segment has no complete header, the node stopped while creating it. That segment
    // is skipped here and overwritten later.
    let follows = segments.len() > 1;
    if let Some((number, path)) = segments.last()
        && (follows || *number == 1)
        && !has_header(path, *number).map_err(read_error(path))?
    {
        segments.pop();
    }
    let mut recovered = Recovered::default();
    let mut expected = None;
    let count = segments.len();
    if count == 0 {
        require_synced(directory, 0, 0)?;
    }
    for (index, (number, path)) in segments.into_iter().enumerate() {
        let last = index + 1 == count;
        let bytes = fs::read(&path).map_err(read_error(&path))?;
        if recovered.last_segment != 0 && number != recovered.last_segment + 1 {
            return Err(StoreError::corrupt(
                &path,
                format!("the preceding journal segment {} is missing", number - 1),
            ));
        }
        recovered.last_segment = number;
        let mut segment = Segment {
            path: &path,
            bytes: &bytes,
            last,
            expected,
        };
        let (commit, whole) = segment.read(number, replay)?;
        if index == 0 {
            recovered.base = first_commit(&bytes, number).map_or(0, |(first, _)| first - 1);
        }
        if last {
            require_synced(directory, number, commit)?;
            rewrite_and_truncate(&path, bytes.get(..whole).unwrap_or_default())
                .map_err(io_error("write the journal", &path))?;
        }
        recovered.commit = commit;
        recovered.bytes += whole as u64;
        expected = Some(commit + 1);
    }
    Ok(recovered)
}

/// The segments of an open journal that have lost durable commits, newest first.
pub(super) fn find_damaged(journal: &Journal) -> Result<Vec<u64>, StoreError> {
    let state = journal.lock();
    let (oldest, open, mut needed) = (state.oldest, state.sealed + 1, state.durable);
    drop(state);
    let mut found = Vec::new();
    for number in (oldest..=open).rev() {
        let path = segment_path(&journal.directory, number);
        let bytes = match fs::read(&path).map_err(read_error(&path)) {
            Err(error) if error.is_damage() => Vec::new(),
            read => read?,
        };
        let commits = leading_commits(&bytes, number).filter(|commits| commits.end > needed);
        // A flush may have deleted the segment meanwhile.
        if commits.is_none() && number >= journal.lock().oldest {
            found.push(number);
        }
        needed = commits.map_or(0, |commits| commits.start.saturating_sub(1));
    }
    Ok(found)
}

/// The commits of a segment before its first unreadable record; `None` without a valid header.
fn leading_commits(bytes: &[u8], segment: u64) -> Option<Range<u64>> {
    let (first, salt) = first_commit(bytes, segment)?;
    let last = leading_records(bytes, salt).last();
    Some(first..last.map_or(first, |(head, _)| head.commit + 1))
}

/// The records of a segment before its first unreadable one, each with its rows.
fn leading_records(bytes: &[u8], salt: u64) -> impl Iterator<Item = (Head, &[u8])> {
    let mut rest = bytes.get(SEGMENT_HEAD..).unwrap_or_default();
    std::iter::from_fn(move || {
        let (head, rows, after) = Head::decode(rest, salt)?;
        rest = after;
        Some((head, rows))
    })
}

/// Replays every intact record of a damaged segment, skipping what lies between them.
pub(super) fn replay_remains(segment: &Path, replay: &mut Replay<'_>) -> Result<(), StoreError> {
    let bytes = fs::read(segment).map_err(read_error(segment))?;
    // The records' checksums show whether the salt is right.
    let salt = head_fields(&bytes).map_or(0, |(_, salt)| salt);
    let mut commits = later_records(&bytes, salt).filter(|(head, _)| head.place != MARKER_KEY);
    commits.try_for_each(|(head, rows)| replay(head.place, head.commit, Changes::new(rows)))
}

/// Fails if the journal, which ends with this segment and commit, had been synced further.
fn require_synced(directory: &Path, segment: u64, commit: u64) -> Result<(), StoreError> {
    match Watermark::ahead_of(directory, [segment, commit]) {
        None => Ok(()),
        Some([segment, synced]) => Err(StoreError::corrupt(
            segment_path(directory, segment),
            format!(
                "the file is missing or cut short: the journal ends at commit {commit}, and was \
                 synced up to commit {synced} (deleting journal.synced gives up only those \
                 commits)"
            ),
        )),
    }
}

/// Deletes the segments up to and including `sealed`, and subtracts their sizes from `file_bytes`.
/// The oldest is deleted first, so that the remaining segments are always consecutive.
pub(super) fn delete(
    directory: &Path,
    sealed: u64,
    file_bytes: &AtomicU64,
) -> Result<(), StoreError> {
    for (number, path) in list(directory)? {
        if number <= sealed {
            let freed = fs::metadata(&path).map_or(0, |about| about.len());
            fs::remove_file(&path).map_err(io_error("delete", &path))?;
            // Subtract each file's size as soon as the file is deleted. If a later deletion fails,
            // the retry will not find this file again. The subtraction saturates, because a file
            // left by a crash may be longer than its counted size.
            let left = |bytes: u64| Some(bytes.saturating_sub(freed));
            let _ = file_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, left);
        }
    }
    sync_directory(directory)
}

struct Segment<'s> {
    path: &'s Path,
    bytes: &'s [u8],
    /// Only the last segment may be torn: the others were synced before their successor was
    /// created.
    last: bool,
    /// The commit that the segment must start with, if another segment precedes it.
    expected: Option<u64>,
}

impl Segment<'_> {
    /// Replays the segment. Returns its last commit and the length of its intact part.
    fn read(&mut self, number: u64, replay: &mut Replay<'_>) -> Result<(u64, usize), StoreError> {
        let (first, salt) = first_commit(self.bytes, number).ok_or_else(|| {
            self.damaged("the first 40 bytes of the journal segment are not a valid header")
        })?;
        if !(1..=FIRST_COMMIT_MAX).contains(&first) {
            return Err(self.out_of_order(0, first));
        }
        if self.expected.is_some_and(|expected| expected != first) {
            return Err(self.damaged(format!(
                "the segment starts with commit {first}, which is not the commit after \
                     the end of the previous segment"
            )));
        }
        let mut next = first;
        let mut rest = self.bytes.get(SEGMENT_HEAD..).unwrap_or_default();
        while !rest.is_empty() {
            let at = self.bytes.len() - rest.len();
            let Some((head, rows, after)) = Head::decode(rest, salt) else {
                self.end(at, next, rest, salt)?;
                return Ok((next - 1, at));
            };
            if head.place == MARKER_KEY {
                if head.commit != next - 1 {
                    return Err(self.out_of_order(at, head.commit));
                }
            } else {
                if head.commit != next {
                    return Err(self.out_of_order(at, head.commit));
                }
                replay(head.place, head.commit, Changes::new(rows))?;
                next += 1;
            }
            rest = after;
        }
        Ok((next - 1, self.bytes.len()))
    }

    fn damaged(&self, what: impl Into<String>) -> StoreError {
        StoreError::corrupt(self.path, what)
    }

    fn out_of_order(&self, at: usize, commit: u64) -> StoreError {
        self.damaged(format!("commit {commit} at byte {at} is out of order"))
    }

    /// Fails unless the unreadable bytes are a torn tail, which can be truncated.
    fn end(&self, at: usize, next: u64, rest: &[u8], salt: u64) -> Result<(), StoreError> {
        if !self.last {
            return Err(self.damaged(format!("commit {next} at byte {at} cannot be read")));
        }
        if later_records(rest, salt).any(|(head, _)| head.durable >= next) {
            return Err(self.damaged(format!(
                "commit {next} at byte {at} cannot be read, although it had been synced to disk"
            )));
        }
        // Do not warn if the rest of the segment is all zeros, which is unused preallocated space.
        if rest.iter().any(|byte| *byte != 0) {
            tracing::warn!(path = %self.path.display(), at, "truncating the torn end of the journal");
        }
        Ok(())
    }
}

/// Rewrites the intact bytes of a segment and truncates the rest. The rewrite is needed after a
/// failed sync: the bytes may then exist only in the page cache, in pages that the operating system
/// considers clean and would never write to disk.
fn rewrite_and_truncate(path: &Path, good: &[u8]) -> std::io::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    file.write_all_at(good, 0)?;
    file.set_len(good.len() as u64)?;
    file.sync_all()
}

/// Whether a segment's header was completely written.
fn has_header(path: &Path, number: u64) -> std::io::Result<bool> {
    let long = fs::metadata(path)?.len() > SEGMENT_HEAD as u64;
    Ok(long || first_commit(&fs::read(path)?, number).is_some())
}

/// The readable records after the start of `bytes`, each with its rows.
fn later_records(bytes: &[u8], salt: u64) -> impl Iterator<Item = (Head, &[u8])> {
    let starts = bytes.windows(MARK.len()).enumerate().skip(1);
    starts
        .filter(|(_, window)| *window == MARK)
        .filter_map(move |(at, _)| Head::decode(bytes.get(at..)?, salt))
        .map(|(head, rows, _)| (head, rows))
}

/// Returns the first commit number and the salt from a segment's header, or `None` if the header is
/// invalid.
fn first_commit(bytes: &[u8], segment: u64) -> Option<(u64, u64)> {
    let (head, (first, salt)) = (bytes.get(..SEGMENT_HEAD)?, head_fields(bytes)?);
    (head == segment_head(segment, first, salt)).then_some((first, salt))
}

/// Like [`first_commit`], without verifying the header.
fn head_fields(bytes: &[u8]) -> Option<(u64, u64)> {
    let (first, rest) = bytes.get(16..)?.split_first_chunk()?;
    Some((
        u64::from_be_bytes(*first),
        u64::from_be_bytes(*rest.first_chunk()?),
    ))
}

fn list(directory: &Path) -> Result<Vec<(u64, PathBuf)>, StoreError> {
    let mut segments = Vec::new();
    let entries = fs::read_dir(directory).map_err(read_error(directory))?;
    for entry in entries {
        let path = entry.map_err(read_error(directory))?.path();
        let number = path
            .file_name()
            .and_then(|name| name.to_str()?.strip_suffix(".log")?.parse().ok());
        match number {
            Some(number) => segments.push((number, path)),
            None => {
                return Err(StoreError::corrupt(
                    &path,
                    "not a valid journal segment file name",
                ));
            }
        }
    }
    segments.sort_unstable();
    Ok(segments)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sealed::checksum;

    #[test]
    fn commit_number_that_would_overflow_is_reported_as_corruption() {
        let marker = Head {
            len: 0,
            commit: u64::MAX,
            durable: 0,
            place: MARKER_KEY,
        };
        let marker = marker.encode(7, checksum(7, &[]));
        for (first, records) in [(0, &[][..]), (u64::MAX, &[]), (1, &marker)] {
            let mut segment = Segment {
                path: Path::new("segment"),
                bytes: &[&segment_head(1, first, 7), records].concat(),
                last: true,
                expected: None,
            };
            let read = segment.read(1, &mut |_, _, _| Ok(()));
            assert!(matches!(read, Err(StoreError::Corrupt { .. })), "{first}");
        }
    }
}
