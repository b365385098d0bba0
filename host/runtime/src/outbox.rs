//! The output buffer of one socket.
//!
//! It is a queue of chunks, so a long backlog is neither moved after a partial write nor copied
//! when it grows.

use std::collections::VecDeque;
use std::io::{ErrorKind, Result};
use std::time::Duration;

/// Once a chunk reaches this size, replies go into a new chunk. An idle connection also keeps this
/// much capacity.
const CHUNK_BYTES: usize = 64 * 1024;

/// Output for a peer is written as soon as it reaches this size, without waiting for the end of the
/// executor's pass, so that the peer can start to process it early.
pub(crate) const EAGER_BYTES: usize = 32 * 1024;

/// How long a reply may wait for the other replies of its batch, which saves socket writes. An idle
/// executor polls at this interval, so the actual wait can be twice as long.
pub(crate) const HOLD: Duration = Duration::from_millis(2);

/// A queue of bytes to write to one socket.
#[derive(Default)]
pub(crate) struct Outbox {
    /// All chunks except the last one, oldest first.
    full: VecDeque<Vec<u8>>,
    last: Vec<u8>,
    /// The number of bytes of the oldest chunk that have already been written.
    written: usize,
    full_bytes: usize,
}

impl Outbox {
    /// Returns the buffer to append the next reply to. Starts a new chunk first if the current
    /// chunk is full, so the reply is not split across chunks.
    pub(crate) fn tail(&mut self) -> &mut Vec<u8> {
        if self.last.len() >= CHUNK_BYTES {
            let chunk = std::mem::replace(&mut self.last, Vec::with_capacity(CHUNK_BYTES));
            self.full_bytes += chunk.len();
            self.full.push_back(chunk);
        }
        &mut self.last
    }

    /// Appends a chunk without copying it.
    pub(crate) fn push(&mut self, chunk: Vec<u8>) {
        for chunk in [std::mem::take(&mut self.last), chunk] {
            if !chunk.is_empty() {
                self.full_bytes += chunk.len();
                self.full.push_back(chunk);
            }
        }
    }

    /// The next bytes to be written.
    pub(crate) fn front(&self) -> &[u8] {
        let chunk = self.full.front().unwrap_or(&self.last);
        chunk.get(self.written..).unwrap_or_default()
    }

    /// Inserts `bytes` at an offset into [`Self::front`].
    pub(crate) fn insert(&mut self, offset: usize, bytes: &[u8]) {
        if !self.full.is_empty() {
            self.full_bytes += bytes.len();
        }
        let chunk = self.full.front_mut().unwrap_or(&mut self.last);
        let at = (self.written + offset).min(chunk.len());
        chunk.splice(at..at, bytes.iter().copied());
    }

    /// Inserts a chunk at the front of the queue. Call this only before any bytes have been
    /// written.
    pub(crate) fn put_first(&mut self, chunk: Vec<u8>) {
        self.full_bytes += chunk.len();
        self.full.push_front(chunk);
    }

    /// Bytes that are not written yet.
    pub(crate) fn len(&self) -> usize {
        self.full_bytes + self.last.len() - self.written
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Passes the buffered bytes to `write`, oldest first, until none are left or it would block.
    /// `write` returns how many bytes it accepted. Returns whether any were written.
    pub(crate) fn write(&mut self, mut write: impl FnMut(&[u8]) -> Result<usize>) -> Result<bool> {
        let mut took = false;
        loop {
            let rest = self.front();
            if rest.is_empty() {
                self.written = 0;
                match self.full.pop_front() {
                    Some(chunk) => self.full_bytes -= chunk.len(),
                    None => {
                        self.last.clear();
                        self.last.shrink_to(CHUNK_BYTES);
                        return Ok(took);
                    }
                }
                continue;
            }
            match write(rest) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => self.written += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(took),
                Err(error) => return Err(error),
            }
            took = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[derive(Clone, Debug)]
    enum Step {
        Reply(usize),
        /// The socket accepts this many bytes.
        Write(usize),
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let size = prop_oneof![0..100_usize, 0..3 * CHUNK_BYTES];
        let step = prop_oneof![
            size.clone().prop_map(Step::Reply),
            size.prop_map(Step::Write)
        ];
        prop::collection::vec(step, 0..40)
    }

    proptest! {
        #[test]
        fn output_buffer_writes_appended_bytes_once_and_in_order(steps in steps()) {
            let mut outbox = Outbox::default();
            let (mut sent, mut received) = (Vec::new(), Vec::<u8>::new());
            let mut fill = 0_u8;
            for step in steps.into_iter().chain([Step::Write(usize::MAX)]) {
                match step {
                    Step::Reply(bytes) => {
                        fill = fill.wrapping_add(1);
                        let reply = vec![fill; bytes];
                        match bytes % 3 { 0 => outbox.push(reply.clone()), _ => outbox.tail().extend(&reply), }
                        sent.extend(reply);
                    }
                    Step::Write(mut room) => {
                        let took = outbox.write(|bytes| {
                            let count = bytes.len().min(room).min(10_000);
                            if count == 0 {
                                return Err(ErrorKind::WouldBlock.into());
                            }
                            room -= count;
                            received.extend(&bytes[..count]);
                            Ok(count)
                        });
                        prop_assert!(took.is_ok());
                    }
                }
                prop_assert_eq!(outbox.len(), sent.len() - received.len());
            }
            prop_assert!(outbox.is_empty());
            prop_assert_eq!(sent, received);
        }
    }

    #[test]
    fn output_buffer_returns_an_error_if_the_socket_accepts_zero_bytes() {
        let mut outbox = Outbox::default();
        outbox.tail().push(b'+');
        assert!(outbox.write(|_| Ok(0)).is_err());
    }

    #[test]
    fn output_buffer_releases_its_memory_after_writing_a_long_backlog() {
        let mut outbox = Outbox::default();
        for _ in 0..1000 {
            outbox.tail().extend([0; 1000]);
        }
        assert!(outbox.write(|bytes| Ok(bytes.len())).unwrap());
        assert!(outbox.full.is_empty());
        assert!(outbox.last.capacity() <= 2 * CHUNK_BYTES);
    }
}
