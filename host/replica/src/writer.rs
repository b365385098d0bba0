//! Assigns dots and timestamps to the writes that a replica coordinates.

use vnode_ring::{Actor, Dot, Hlc, ObjectRef, VersionRef};
use vnode_store::{Liveness, Store, StoreError};

/// How far a replica's clock may run ahead of the wall clock, in milliseconds.
const AHEAD_MAX_MS: u64 = 60_000;

/// A write that replaces every version of a key that the replica holds.
#[derive(Clone, Copy, Debug)]
pub struct Update<'a> {
    /// The new value, or `None` to delete the key.
    pub value: Option<&'a [u8]>,
    /// The schema of the value.
    pub schema: u32,
    /// The coordinating replica's wall clock, in milliseconds.
    pub now_ms: u64,
}

/// The actor under which a replica writes, and its hybrid logical clock.
pub(crate) struct Writer {
    actor: u64,
    /// The actor is new and has not written yet.
    unused: bool,
    /// The sequence number of the actor's last dot, if known.
    last_seq: Option<u64>,
    clock: Hlc,
    /// Whether this is a dry run, which predicts the next dot instead of allocating one from the
    /// store.
    dry_run: bool,
}

impl Writer {
    /// Creates a writer whose dots continue after the dot `last`.
    pub(crate) fn new(last: vnode_store::Dot) -> Writer {
        Writer {
            actor: last.actor,
            unused: false,
            last_seq: Some(last.seq),
            clock: Hlc::default(),
            dry_run: false,
        }
    }

    #[inline]
    pub(crate) fn actor(&self) -> u64 {
        self.actor
    }

    #[inline]
    pub(crate) fn is_dry_run(&self) -> bool {
        self.dry_run
    }

    pub(crate) fn set_dry_run(&mut self) {
        self.dry_run = true;
    }

    /// The dot of the next write.
    #[inline]
    pub(crate) fn next_dot(&mut self, store: &mut dyn Store) -> Result<Dot, StoreError> {
        let (actor, seq) = if self.dry_run {
            (self.actor, self.last_seq.unwrap_or(0) + 1)
        } else {
            self.unused = false;
            let dot = store.next_dot()?;
            (dot.actor, dot.seq)
        };
        self.last_seq = Some(seq);
        Ok(Dot {
            actor: Actor(actor),
            seq,
        })
    }

    /// Returns the timestamp for the next write, which is later than `seen`. It is also later than
    /// this replica's earlier writes, unless their timestamps are far in the future.
    #[inline]
    pub(crate) fn tick(&mut self, seen: Option<Hlc>, now_ms: u64) -> Hlc {
        if self.clock.millis() > now_ms.saturating_add(AHEAD_MAX_MS) {
            // The logical clock is far ahead of the wall clock, so some node's clock has jumped.
            // Reset it, because tombstones with future timestamps would not be collected on time.
            self.clock = Hlc::default();
        }
        let last = seen.map_or(self.clock, |seen| seen.max(self.clock));
        self.clock = Hlc::next(last, now_ms);
        self.clock
    }

    /// The version that replaces `old`, or `None` if `update` deletes a key that has no value.
    #[inline]
    pub(crate) fn version<'a>(
        &mut self,
        old: Option<&ObjectRef<'_>>,
        dot: Dot,
        update: Update<'a>,
    ) -> Option<(VersionRef<'a>, Liveness)> {
        let live = Liveness {
            before: old.is_some_and(ObjectRef::is_live),
            after: update.value.is_some(),
        };
        if !live.before && !live.after {
            return None;
        }
        let version = VersionRef {
            dot,
            hlc: self.tick(old.map(ObjectRef::hlc), update.now_ms),
            schema: update.schema,
            value: update.value,
        };
        Some((version, live))
    }

    /// Advances the hybrid logical clock to the timestamp of an object received from another
    /// replica. Later local writes are then ordered after that object, regardless of wall clocks.
    #[inline]
    pub(crate) fn observe(
        &mut self,
        theirs: &ObjectRef<'_>,
        store: &mut dyn Store,
    ) -> Result<(), StoreError> {
        self.clock = self.clock.max(theirs.hlc());
        if theirs.seq(Actor(self.actor)) > self.last_seq {
            // The received context covers dots that this actor never issued, so a client forged it.
            // Switch actors, or other replicas would discard this actor's next writes as already
            // seen.
            self.change_actor(store)?;
        }
        Ok(())
    }

    /// Switches to a new actor id, unless the current id has not been used for any write.
    pub(crate) fn change_actor(&mut self, store: &mut dyn Store) -> Result<(), StoreError> {
        if !self.unused {
            self.actor = store.change_actor()?;
            self.last_seq = None;
            self.unused = true;
        }
        Ok(())
    }

    /// If the actor's last sequence number is unknown, gets it by allocating a dot from the store.
    /// A dry run needs it to predict the next dot.
    pub(crate) fn learn_seq(&mut self, store: &mut dyn Store) {
        if self.last_seq.is_none() {
            self.last_seq = store.next_dot().ok().map(|dot| dot.seq);
        }
    }

    /// Copies the actor, last sequence number and clock from `other`.
    pub(crate) fn follow(&mut self, other: &Writer) {
        self.actor = other.actor;
        self.last_seq = other.last_seq;
        self.clock = other.clock;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_timestamps_return_to_wall_clock_time_after_a_large_forward_clock_jump() {
        let now = 1_000_000;
        let mut writer = Writer::new(vnode_store::Dot { actor: 1, seq: 0 });
        let there = writer.tick(None, now + 2 * AHEAD_MAX_MS);
        let replaced = writer.tick(Some(there), now);
        assert!(replaced > there, "a write is later than what it has seen");
        let other = writer.tick(None, now);
        assert_eq!(other.millis(), now);
        assert!(
            writer.tick(None, now - 1000) > other,
            "a small step back keeps the order"
        );
    }
}
