//! Remembers a connection's in-flight commands, so that slow ones can be added to the slow log.
//!
//! Commands that arrived in one socket read share their buffer and arrival time. Tracking therefore
//! costs one reference count per socket read and one clock read per executor pass, regardless of
//! the number of commands.

use std::collections::VecDeque;
use std::time::Duration;

use smallvec::SmallVec;
use tokio::time::Instant;
use vnode::args::CommandArgs;

use crate::observe::slow_log::{WORDS_MAX, shorten};

#[derive(Default)]
pub(crate) struct Timings {
    /// The batches of commands in flight, oldest first.
    batches: VecDeque<Batch>,
    /// The sequence numbers of the commands that were answered since the last check.
    answered: SmallVec<u32, 4>,
}

/// Commands with consecutive sequence numbers that arrived together.
struct Batch {
    first_seq: u32,
    arrived: Instant,
    /// The first [`WORDS_MAX`] arguments of each command, concatenated.
    words: CommandArgs,
    /// For each command: the index of its first argument in `words`, its number of arguments
    /// before truncation, and the id of its request.
    commands: SmallVec<(u32, u32, u64), 2>,
    unanswered: usize,
}

impl Batch {
    fn next_seq(&self) -> u32 {
        self.first_seq.wrapping_add(short(self.commands.len()))
    }

    fn command(&self, seq: u32) -> Option<(usize, usize, u64)> {
        let (start, count, id) = self
            .commands
            .get(seq.wrapping_sub(self.first_seq) as usize)?;
        Some((*start as usize, *count as usize, *id))
    }
}

impl Timings {
    /// Records a dispatched command whose reply has the sequence number `seq`, and whose request
    /// has the id `id`.
    pub(crate) fn sent(&mut self, (seq, id): (u32, u64), words: &CommandArgs, arrived: Instant) {
        let continues = self.batches.back().is_some_and(|last| {
            last.next_seq() == seq && last.arrived == arrived && last.words.shares_buffer(words)
        });
        if !continues {
            self.batches.push_back(Batch {
                first_seq: seq,
                arrived,
                words: words.without_words(),
                commands: SmallVec::new(),
                unanswered: 0,
            });
        }
        if let Some(batch) = self.batches.back_mut() {
            let start = short(batch.words.len());
            batch.commands.push((start, short(words.len()), id));
            batch.words.append(words, WORDS_MAX);
            batch.unanswered += 1;
        }
    }

    pub(crate) fn answered(&mut self, seq: u32) {
        self.answered.push(seq);
    }

    /// Stops tracking the answered commands, and calls `slow` for each one that took at least
    /// `threshold`.
    pub(crate) fn check(
        &mut self,
        now: Instant,
        threshold: Duration,
        mut slow: impl FnMut(Duration, Vec<Vec<u8>>, u64),
    ) {
        let oldest = self.batches.front().map_or(0, |batch| batch.first_seq);
        let mut at = 0;
        for seq in self.answered.drain(..) {
            if self
                .batches
                .get(at)
                .and_then(|one| one.command(seq))
                .is_none()
            {
                let begun =
                    |one: &Batch| one.first_seq.wrapping_sub(oldest) <= seq.wrapping_sub(oldest);
                at = self.batches.partition_point(begun).saturating_sub(1);
            }
            let Some(batch) = self.batches.get_mut(at) else {
                continue;
            };
            let Some((start, count, id)) = batch.command(seq) else {
                continue;
            };
            batch.unanswered -= 1;
            if batch
                .arrived
                .checked_add(threshold)
                .is_some_and(|due| due <= now)
            {
                let words = (start..start + count).map(|position| batch.words.get(position));
                slow(now - batch.arrived, shorten(words, count), id);
            }
            if batch.unanswered == 0 {
                // Release this batch's read buffer now. The batch itself may stay queued for a long
                // time behind an earlier, unanswered batch.
                batch.words = CommandArgs::default();
            }
        }
        while self
            .batches
            .pop_front_if(|one| one.unanswered == 0)
            .is_some()
        {}
        if self.batches.is_empty() {
            self.batches.shrink_to(KEPT_BATCHES_MAX);
        }
    }
}

/// The maximum capacity that an idle connection keeps in its queue of command batches.
const KEPT_BATCHES_MAX: usize = 4;

fn short(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const THRESHOLD: Duration = Duration::from_millis(10);

    fn slow_at(timings: &mut Timings, answered: &[u32], now: Instant) -> Vec<String> {
        answered.iter().for_each(|seq| timings.answered(*seq));
        let mut slow = Vec::new();
        timings.check(now, THRESHOLD, |_, words, _| {
            slow.push(String::from_utf8(words.join(&b' ')).unwrap());
        });
        slow
    }

    #[test]
    fn pipelined_command_is_reported_as_slow_only_if_its_own_latency_reaches_the_threshold() {
        let (mut timings, start) = (Timings::default(), Instant::now());
        let read = Bytes::from_static(b"get a b c");
        // The sequence numbers wrap around. Number 0 is skipped, as if a built-in command had used
        // it.
        for (seq, key) in [(u32::MAX - 1, 4..5), (u32::MAX, 6..7), (1, 8..9)] {
            timings.sent(
                (seq, 0),
                &CommandArgs::new(read.clone(), &[0..3, key]),
                start,
            );
        }
        let later = start + THRESHOLD;
        timings.sent((2, 0), &CommandArgs::copy([&b"ping"[..]]), later);
        assert_eq!(timings.batches.len(), 3);
        assert!(slow_at(&mut timings, &[u32::MAX - 1], start).is_empty());
        assert_eq!(slow_at(&mut timings, &[2, 1], later), ["get c"]);
        assert_eq!(slow_at(&mut timings, &[u32::MAX], later), ["get b"]);
        assert!(timings.batches.is_empty());
    }
}
