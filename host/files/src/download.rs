//! Reads the bytes of a file.

use std::ops::Range;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use vnode_replica::files::{Chunk, FileRequest};

use crate::{Body, CHUNK_BYTES, Error, Files, Head};

const CHUNK: u64 = CHUNK_BYTES as u64;

impl Files {
    /// The part of a file that lies within `bytes`. Nothing is read before it is polled.
    pub fn read(&self, file: &Head, bytes: Range<u64>) -> Body {
        let (files, content, window) = (self.clone(), file.content, self.node.lanes().window());
        let ahead = window.chunks();
        let read = move |(index, part)| {
            let _held = &window;
            files.clone().read_chunk(Chunk(content, index), part)
        };
        stream::iter(parts(bytes.start..bytes.end.min(file.size)))
            .map(read)
            .buffered(ahead)
            .boxed()
    }

    async fn read_chunk(self, chunk: Chunk, part: Range<usize>) -> Result<Bytes, Error> {
        let bytes = self.exchange(FileRequest::Read(chunk)).await?;
        match part.end <= bytes.len() {
            true => Ok(bytes.slice(part)),
            false => Err(Error::Aborted(
                "the file was deleted while it was being read",
            )),
        }
    }
}

/// The index of each chunk that overlaps `bytes`, with the overlapping part of that chunk.
fn parts(bytes: Range<u64>) -> impl Iterator<Item = (u64, Range<usize>)> {
    let end = if bytes.is_empty() {
        0
    } else {
        bytes.end.div_ceil(CHUNK)
    };
    (bytes.start / CHUNK..end).map(move |index| {
        let within = |at: u64| {
            usize::try_from(at.saturating_sub(index * CHUNK).min(CHUNK)).unwrap_or(CHUNK_BYTES)
        };
        (index, within(bytes.start)..within(bytes.end))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_cut_at_the_borders_of_chunks() {
        let whole = 0..CHUNK_BYTES;
        for (bytes, expected) in [
            (5..5, vec![]),
            (CHUNK..2 * CHUNK, vec![(1, whole.clone())]),
            (
                7..2 * CHUNK + 1,
                vec![(0, 7..CHUNK_BYTES), (1, whole), (2, 0..1)],
            ),
        ] {
            assert_eq!(Vec::from_iter(parts(bytes)), expected);
        }
    }
}
