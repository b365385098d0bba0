//! Decides when a queue of publications slows its publishers, and when it gives its reader up. This
//! module does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::Channel;

/// A reader is *behind* once this many bytes wait for it.
const BEHIND_BYTES: usize = 8 * 1024 * 1024;
/// A reader that is behind has *stalled* if it takes nothing for this long.
const STALLED_AFTER: Duration = Duration::from_secs(2);
/// A channel is congested once the queue and the channel's part of it together exceed this size. So
/// the heaviest channels are slowed first, and a channel that is alone at about half of it.
const CONGESTED_BYTES: usize = 56 * 1024 * 1024;
/// The limit for a reader that has not stalled. It leaves room for the publications that were under
/// way when their channel became congested.
const BYTES_MAX: usize = 128 * 1024 * 1024;

/// The size of a queued item, and the channel that it is counted for.
pub(super) struct Charge {
    pub(super) bytes: usize,
    channel: Option<Channel>,
}

/// What waits in one queue.
pub(super) struct Backlog {
    bytes: usize,
    /// The bytes of each channel that were queued while the reader was behind.
    by_channel: BTreeMap<Channel, usize>,
    /// When the reader last took items, or had none to take.
    progressed: Instant,
}

impl Backlog {
    pub(super) fn new(now: Instant) -> Backlog {
        Backlog {
            bytes: 0,
            by_channel: BTreeMap::new(),
            progressed: now,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_behind(&self) -> bool {
        self.bytes > BEHIND_BYTES
    }

    fn has_stalled(&self, now: Instant) -> bool {
        self.is_behind() && now > self.progressed + STALLED_AFTER
    }

    /// Counts a new item. Returns `None` if it must be dropped.
    pub(super) fn add(
        &mut self,
        (bytes, channel): (usize, Option<&Channel>),
        now: Instant,
    ) -> Option<Charge> {
        if self.has_stalled(now) || self.bytes + bytes > BYTES_MAX {
            return None;
        }
        if self.bytes == 0 {
            self.progressed = now;
        }
        self.bytes += bytes;
        let channel = channel.filter(|_| self.is_behind()).cloned();
        if let Some(channel) = &channel {
            *self.by_channel.entry(channel.clone()).or_default() += bytes;
        }
        Some(Charge { bytes, channel })
    }

    /// Counts an item that the reader has taken.
    pub(super) fn remove(&mut self, Charge { bytes, channel }: Charge, now: Instant) {
        (self.bytes, self.progressed) = (self.bytes - bytes, now);
        if let Some(channel) = channel
            && let Some(queued) = self.by_channel.get_mut(&channel)
        {
            *queued -= bytes;
            if *queued == 0 {
                self.by_channel.remove(&channel);
            }
        }
    }

    /// Whether a channel's publishers must wait. They never wait for a reader that has stalled.
    pub(super) fn is_congested(&self, channel: &[u8], now: Instant) -> bool {
        let own = self.by_channel.get(channel).copied().unwrap_or(0);
        self.bytes + own > CONGESTED_BYTES && !self.has_stalled(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    /// Adds 1 MiB at a time until the channel is congested.
    fn flood(backlog: &mut Backlog, now: Instant) -> Vec<Charge> {
        let (channel, mut charges) = (Channel::from(&b"flood"[..]), Vec::new());
        while !backlog.is_congested(&channel, now) {
            charges.push(backlog.add((MIB, Some(&channel)), now).unwrap());
        }
        charges
    }

    #[test]
    fn only_the_heavy_channel_waits_and_only_until_the_reader_takes_some_of_it() {
        let now = Instant::now();
        let mut backlog = Backlog::new(now);
        let mut charges = flood(&mut backlog, now).into_iter();
        assert_eq!(charges.len(), 33);
        assert!(!backlog.is_congested(b"quiet", now));
        let later = now + 10 * STALLED_AFTER;
        (charges.by_ref().take(2)).for_each(|charge| backlog.remove(charge, later));
        assert!(!backlog.is_congested(b"flood", later));
        charges.for_each(|charge| backlog.remove(charge, later));
        assert!(backlog.bytes == 0 && backlog.by_channel.is_empty());
    }

    #[test]
    fn a_reader_that_takes_nothing_stops_slowing_publishers_and_loses_the_next_item() {
        let mut backlog = Backlog::new(Instant::now());
        let now = Instant::now() + 10 * STALLED_AFTER;
        flood(&mut backlog, now);
        let later = now + 2 * STALLED_AFTER;
        assert!(!backlog.is_congested(b"flood", later));
        assert!(backlog.add((1, None), later).is_none());
    }
}
