//! Reads user-edited text files, which may be UTF-8 or UTF-16.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Maximum file size to read. The limit prevents running out of memory if the path wrongly names a
/// device or a large data file.
const BYTES_MAX: u64 = 256 << 20;

/// Reads a text file as UTF-8, or as UTF-16 if its byte order mark says so. Strips the byte order
/// mark.
pub fn read(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    let length = File::open(path)?.take(BYTES_MAX).read_to_end(&mut bytes)?;
    if length as u64 == BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    decode(&bytes)
}

fn decode(bytes: &[u8]) -> io::Result<String> {
    let (text, encoding, malformed) = encoding_rs::UTF_8.decode(bytes);
    if !malformed {
        return Ok(text.into_owned());
    }
    let is_valid = |line: &&str| !line.contains(char::REPLACEMENT_CHARACTER);
    let line = 1 + text.lines().take_while(is_valid).count();
    let why = format!(
        "line {line} is not valid {}; save the file as UTF-8",
        encoding.name()
    );
    Err(io::Error::new(io::ErrorKind::InvalidData, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_file_encoding_is_detected_from_the_byte_order_mark() {
        let marked = "\u{feff}Zürich";
        let little = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [Vec::from("Zürich"), Vec::from(marked), little, big] {
            assert_eq!(decode(&bytes).unwrap(), "Zürich");
        }
    }

    #[test]
    fn file_in_a_legacy_encoding_is_rejected_with_the_line_number() {
        let error = decode(b"n = 3\nlocation = 'Z\xfcrich'").unwrap_err();
        assert_eq!(
            error.to_string(),
            "line 2 is not valid UTF-8; save the file as UTF-8"
        );
    }
}
