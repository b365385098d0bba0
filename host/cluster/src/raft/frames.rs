//! A file of checksummed frames that is only ever appended to, or replaced as a whole.
//!
//! Each append writes one frame, syncs it, and then writes a *mark*: an empty frame. Any frame that
//! is followed by a valid frame was therefore synced. An unreadable frame with no valid frame after
//! it is a torn append, and is truncated; one with a valid frame after it is corruption, and an
//! error. The mark itself is not synced, since losing it loses no data.

use crate::failpoint::fails;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use thiserror::Error;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Identifies the format and its version.
const FILE_HEADER: [u8; 8] = *b"vnfrm\x00\x00\x01";
const FRAME_MAGIC: [u8; 4] = *b"\xf5FRM";
/// The size of a frame header: magic number, payload length and checksum.
const FRAME_HEADER_BYTES: usize = 4 + 4 + 8;
/// Size limit for reading a file. It is far larger than any real frame file, and keeps an unrelated
/// file from exhausting memory.
const FILE_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// Why a frame file cannot be used.
#[derive(Debug, Error)]
pub enum FrameError {
    /// An I/O operation failed.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The file operation that failed.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The file is corrupt.
    #[error(
        "{} is damaged at byte {offset}: {what}",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The earliest offset at which the damage may start.
        offset: usize,
        /// A description of the damage.
        what: String,
    },
    /// An earlier write failed, so the file's contents are unknown.
    #[error("cannot write to {} after an earlier write failed; free space or replace the disk", path.display())]
    Broken {
        /// The path of the file.
        path: PathBuf,
    },
    /// The data exceeds the size limit of a file or frame.
    #[error("{bytes} bytes of data exceed the size limit for the file {}", path.display())]
    TooLarge {
        /// The file.
        path: PathBuf,
        /// The size of the file or frame that was found, or that was about to be written.
        bytes: u64,
    },
}

/// An open file of frames.
#[derive(Debug)]
pub(crate) struct Frames {
    path: PathBuf,
    file: File,
    end: usize,
    broken: bool,
}

/// The offset and payload of each frame in a file.
pub(crate) type Payloads = Vec<(usize, Vec<u8>)>;

impl Frames {
    /// Atomically creates or replaces the file at `path`, with the non-empty `payload` as its first
    /// frame.
    pub(crate) fn replace(path: &Path, payload: &[u8]) -> Result<Self, FrameError> {
        Self::replace_with(path, |_| payload)
    }

    /// Like `replace`, with a payload that depends on the new file's metadata.
    pub(crate) fn replace_with<P: AsRef<[u8]>>(
        path: &Path,
        payload: impl FnOnce(&fs::Metadata) -> P,
    ) -> Result<Self, FrameError> {
        let temporary = path.with_extension("tmp");
        let mut file = File::create(&temporary).map_err(io_error("create", &temporary))?;
        let payload = payload(&file.metadata().map_err(io_error("inspect", &temporary))?);
        let mut bytes = FILE_HEADER.to_vec();
        bytes.extend(frame(path, bytes.len(), payload.as_ref())?);
        bytes.extend(frame(path, bytes.len(), &[])?);
        file.write_all(&bytes)
            .map_err(io_error("write", &temporary))?;
        file.sync_all().map_err(io_error("sync", &temporary))?;
        fs::rename(&temporary, path).map_err(io_error("rename a temporary file to", path))?;
        if let Some(directory) = path.parent() {
            sync_directory(directory)?;
        }
        Ok(Self {
            path: path.to_path_buf(),
            file,
            end: bytes.len(),
            broken: false,
        })
    }

    /// Opens the file at `path` and truncates a torn append. Returns `None` if there is no file.
    /// The data read may not be durable until [`Frames::rewrite`] is called.
    pub(crate) fn open(path: &Path) -> Result<Option<(Self, Payloads)>, FrameError> {
        let Some(bytes) = read(path)? else {
            return Ok(None);
        };
        let found = scan(path, &bytes)?;
        let file = OpenOptions::new()
            .append(true)
            .open(path)
            .map_err(io_error("open", path))?;
        if found.end < bytes.len() {
            tracing::warn!(
                path = %path.display(),
                from = found.end,
                bytes = bytes.len() - found.end,
                "truncated an incomplete write that a crash left at the end of the file"
            );
            file.set_len(found.end as u64)
                .map_err(io_error("shorten", path))?;
        }
        let payloads = found.payloads(&bytes);
        let mut frames = Self {
            path: path.to_path_buf(),
            file,
            end: found.end,
            broken: false,
        };
        frames.write(&[])?;
        Ok(Some((frames, payloads)))
    }

    /// Appends one frame durably. After an error, all further writes fail.
    pub(crate) fn append(&mut self, payload: &[u8]) -> Result<(), FrameError> {
        if self.broken {
            return Err(FrameError::Broken {
                path: self.path.clone(),
            });
        }
        self.write(payload)?;
        let synced = match fails("consensus-write") {
            true => Err(io::ErrorKind::StorageFull.into()),
            false => self.file.sync_data(),
        };
        if let Err(source) = synced {
            self.broken = true;
            return Err(io_error("sync", &self.path)(source));
        }
        self.write(&[])
    }

    /// Replaces the file's entire contents. After an error all further writes fail, and a restart
    /// may find either the old or the new contents.
    pub(crate) fn rewrite(&mut self, payload: &[u8]) -> Result<(), FrameError> {
        if self.broken {
            return Err(FrameError::Broken {
                path: self.path.clone(),
            });
        }
        self.broken = true;
        *self = Self::replace(&self.path, payload)?;
        Ok(())
    }

    /// Whether the file still has every frame that was written.
    pub(crate) fn is_intact(&self) -> bool {
        let bytes = read(&self.path).ok().flatten().unwrap_or_default();
        scan(&self.path, &bytes).is_ok_and(|found| found.end == self.end)
    }

    /// The error for a file that lacks frames which had been synced.
    pub(crate) fn cut_short(&self) -> FrameError {
        damaged(&self.path, self.end, "the file is cut short")
    }

    fn write(&mut self, payload: &[u8]) -> Result<(), FrameError> {
        let frame = frame(&self.path, self.end, payload)?;
        if let Err(source) = self.file.write_all(&frame) {
            self.broken = true;
            return Err(io_error("append to", &self.path)(source));
        }
        self.end += frame.len();
        Ok(())
    }
}

/// Reads a file that was written atomically. Such a file cannot have a torn append, so a truncated
/// one is reported as corrupt. Returns `None` if there is no file.
pub(crate) fn read_whole(path: &Path) -> Result<Option<Payloads>, FrameError> {
    let Some(bytes) = read(path)? else {
        return Ok(None);
    };
    let found = scan(path, &bytes)?;
    if found.end < bytes.len() || !found.marked {
        return Err(damaged(path, found.end, "the file is truncated"));
    }
    Ok(Some(found.payloads(&bytes)))
}

/// Whether a file that [`Frames::replace`] has written still has its frame.
pub(crate) fn has_frame(path: &Path) -> bool {
    matches!(read_whole(path), Ok(Some(frames)) if frames.len() == 1)
}

/// Makes a directory's entries durable.
pub(crate) fn sync_directory(path: &Path) -> Result<(), FrameError> {
    crate::directory::sync(path).map_err(io_error("sync the directory", path))
}

/// Adds the operation and the path to an I/O error.
pub(crate) fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FrameError {
    let path = path.to_path_buf();
    move |source| FrameError::Io {
        action,
        path,
        source,
    }
}

/// The error for a file that must exist.
pub(crate) fn missing(path: &Path) -> FrameError {
    io_error("read", path)(io::Error::new(
        io::ErrorKind::NotFound,
        "the file is missing",
    ))
}

fn damaged(path: &Path, offset: usize, what: &str) -> FrameError {
    FrameError::Damaged {
        path: path.to_path_buf(),
        offset,
        what: what.into(),
    }
}

fn read(path: &Path) -> Result<Option<Vec<u8>>, FrameError> {
    match fs::metadata(path) {
        Ok(about) if about.len() > FILE_BYTES_MAX => Err(FrameError::TooLarge {
            path: path.to_path_buf(),
            bytes: about.len(),
        }),
        Ok(_) => fs::read(path).map(Some).map_err(io_error("read", path)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error("read", path)(error)),
    }
}

/// The valid part of a frame file: where its payloads are, and where it ends.
struct Scan {
    payloads: Vec<(usize, Range<usize>)>,
    end: usize,
    /// Whether the last frame is a sync marker: the empty frame that is written after each sync.
    marked: bool,
}

impl Scan {
    fn payloads(&self, bytes: &[u8]) -> Payloads {
        let copy = |(at, range): &(usize, Range<usize>)| {
            (*at, bytes.get(range.clone()).unwrap_or_default().to_vec())
        };
        self.payloads.iter().map(copy).collect()
    }
}

fn scan(path: &Path, bytes: &[u8]) -> Result<Scan, FrameError> {
    // The file was synced before it was renamed into place, so a bad header or first frame means
    // corruption, not an interrupted write.
    if !bytes.starts_with(&FILE_HEADER) {
        return Err(damaged(path, 0, "the file header is invalid"));
    }
    let mut found = Scan {
        payloads: Vec::new(),
        end: FILE_HEADER.len(),
        marked: false,
    };
    while found.end < bytes.len() {
        let at = found.end;
        if let Some(payload) = payload_at(bytes, at) {
            found.end = payload.end;
            found.marked = payload.is_empty();
            if !found.marked {
                found.payloads.push((at, payload));
            }
            continue;
        }
        let is_valid = |later: &usize| payload_at(bytes, *later).is_some();
        match (at + 1..bytes.len()).find(is_valid) {
            None => break,
            // The unreadable bytes have the length of an empty frame, so they are only a sync
            // marker. Skip them: the valid frame that follows also proves that the earlier frames
            // were synced.
            Some(later) if later - at == FRAME_HEADER_BYTES => found.end = later,
            Some(later) => {
                let what =
                    format!("a frame is corrupt, and a valid frame follows it at byte {later}");
                return Err(damaged(path, at, &what));
            }
        }
    }
    if found.payloads.is_empty() {
        return Err(damaged(path, found.end, "the first frame is unreadable"));
    }
    Ok(found)
}

/// The position of the payload of the frame at `at`, if the frame is valid.
fn payload_at(bytes: &[u8], at: usize) -> Option<Range<usize>> {
    let (magic, rest) = bytes.get(at..)?.split_first_chunk()?;
    if *magic != FRAME_MAGIC {
        return None;
    }
    let (len, rest) = rest.split_first_chunk()?;
    let (sum, rest) = rest.split_first_chunk()?;
    let len = u32::from_le_bytes(*len);
    let payload = rest.get(..usize::try_from(len).ok()?)?;
    let start = at + FRAME_HEADER_BYTES;
    (u64::from_le_bytes(*sum) == checksum(at, len, payload)).then(|| start..start + payload.len())
}

fn frame(path: &Path, at: usize, payload: &[u8]) -> Result<Vec<u8>, FrameError> {
    let too_large = |_| FrameError::TooLarge {
        path: path.to_path_buf(),
        bytes: payload.len() as u64,
    };
    let len = u32::try_from(payload.len()).map_err(too_large)?;
    let mut frame = Vec::with_capacity(FRAME_HEADER_BYTES + payload.len());
    frame.extend(FRAME_MAGIC);
    frame.extend(len.to_le_bytes());
    frame.extend(checksum(at, len, payload).to_le_bytes());
    frame.extend(payload);
    Ok(frame)
}

/// Computes a frame's checksum. It includes the file offset, so that a frame is valid only at the
/// position where it was written.
fn checksum(at: usize, len: u32, payload: &[u8]) -> u64 {
    xxh3_64_with_seed(payload, (at as u64) << 32 | u64::from(len))
}
