//! *Sealed* files: small text files that are replaced atomically and carry a checksum. A reader
//! gets the old text, the new text, or an error for a damaged file.
//!
//! The text is written to a temporary file, which is synced and renamed, and then the directory is
//! synced. The last line is a comment with the checksum.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use super::error::{StoreError, io_error, read_error};

const SEAL: &str = "# checksum: ";
/// The maximum file size, far above that of any valid file. The limit keeps an unrelated file from
/// exhausting memory.
const BYTES_MAX: u64 = 16 * 1024 * 1024;

/// The version of a TOML file. It is parsed first, because a newer format may have other fields.
#[derive(serde::Deserialize)]
pub(crate) struct Format {
    pub(crate) format: u32,
}

/// Atomically replaces the file at `path` with `text` and its checksum. A failed write never leaves
/// a partial file at `path`.
pub fn write(path: &Path, text: &str) -> Result<(), StoreError> {
    let sealed = format!("{text}{SEAL}{:016x}\n", checksum(0, text.as_bytes()));
    replace(path, sealed.as_bytes())
}

/// Atomically and durably replaces the file at `path`.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> Result<(), StoreError> {
    let temporary = path.with_extension("tmp");
    let mut file = File::create(&temporary).map_err(io_error("create", &temporary))?;
    file.write_all(bytes)
        .map_err(io_error("write", &temporary))?;
    file.sync_all().map_err(io_error("sync", &temporary))?;
    fs::rename(&temporary, path).map_err(io_error("rename a temporary file to", path))?;
    match path.parent() {
        Some(directory) => sync_directory(directory),
        None => Ok(()),
    }
}

/// Reads the file at `path`; `None` when there is none.
pub fn read(path: &Path) -> Result<Option<String>, StoreError> {
    let damaged = |what: &str| StoreError::corrupt(path, what);
    match fs::metadata(path) {
        Ok(about) if about.len() > BYTES_MAX => {
            return Err(damaged("the file exceeds the size limit"));
        }
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(read_error(path)(error)),
    }
    let bytes = fs::read(path).map_err(read_error(path))?;
    let sealed = String::from_utf8(bytes).map_err(|_| damaged("the file is not UTF-8 text"))?;
    let (text, sum) = sealed
        .rfind(SEAL)
        .and_then(|at| sealed.split_at_checked(at))
        .ok_or_else(|| damaged("the checksum line at the end of the file is missing"))?;
    if sum != format!("{SEAL}{:016x}\n", checksum(0, text.as_bytes())) {
        return Err(damaged(
            "the file's checksum does not match; was the file edited by hand?",
        ));
    }
    Ok(Some(text.to_owned()))
}

/// Makes a directory's entries durable.
pub(crate) fn sync_directory(path: &Path) -> Result<(), StoreError> {
    vnode_cluster::directory::sync(path).map_err(io_error("sync the directory", path))
}

/// A 64-bit checksum that detects accidental damage; it is not cryptographic. The state is
/// initialized from `seed` and the input length. Each 8-byte word is then mixed in by a 128-bit
/// multiplication. The last word is padded with zeros.
pub(super) fn checksum(seed: u64, bytes: &[u8]) -> u64 {
    let fold = |state: u64, word: u64| {
        let wide = u128::from(state ^ word ^ 0x9e37_79b9_7f4a_7c15) * 0xd6e8_feb8_6659_fd93;
        #[expect(
            clippy::cast_possible_truncation,
            reason = "the casts deliberately split the u128 into its low and high 64 bits"
        )]
        let (low, high) = (wide as u64, (wide >> 64) as u64);
        low ^ high.rotate_left(32)
    };
    let (words, tail) = bytes.as_chunks::<8>();
    let mut state = fold(seed, bytes.len() as u64);
    for word in words {
        state = fold(state, u64::from_le_bytes(*word));
    }
    let mut last = [0; 8];
    for (to, from) in last.iter_mut().zip(tail) {
        *to = *from;
    }
    fold(state, u64::from_le_bytes(last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_flipped_bit_in_a_checksummed_file_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        assert_eq!(read(&path).unwrap(), None);
        write(&path, "name = \"x\"\n").unwrap();
        assert_eq!(read(&path).unwrap().unwrap(), "name = \"x\"\n");
        let good = fs::read(&path).unwrap();
        for at in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[at / 8] ^= 1 << (at % 8);
            fs::write(&path, &bad).unwrap();
            assert!(
                matches!(read(&path), Err(StoreError::Corrupt { .. })),
                "bit {at}"
            );
        }
        fs::write(&path, &good[..good.len() - 1]).unwrap();
        assert!(read(&path).is_err());
    }

    #[test]
    fn similar_inputs_have_different_checksums() {
        let mut seen = std::collections::BTreeSet::new();
        for len in 0..40 {
            let mut bytes = vec![0; len];
            assert!(seen.insert(checksum(0, &bytes)));
            for at in 0..len * 8 {
                bytes[at / 8] ^= 1 << (at % 8);
                assert!(seen.insert(checksum(0, &bytes)));
                bytes[at / 8] ^= 1 << (at % 8);
            }
        }
    }
}
