//! Verifies replies against the writes that a worker has seen acknowledged.

use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};

use super::random::{SplitMix64, mix};
use super::reply::Reply;
use super::values::{LOADER, Origin, Values, WriteId};
use super::workload::Check;

/// What a worker knew about a key when it sent a request. The reply is verified against this
/// snapshot, because a request need not see writes that were acknowledged after it was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Known {
    /// The key's value is unknown, so any value or nil is a correct reply.
    Nothing,
    /// The key was preloaded before the run.
    Loaded,
    /// The sequence number of this worker's latest acknowledged put of the key. For a counter, it
    /// is instead the highest value that the worker has seen.
    Seen(u64),
}

/// The kind of an incorrect reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Violation {
    /// A key with an acknowledged write is absent.
    Missing,
    /// The value was not written to this key by this run.
    Wrong,
    /// The value is older than one that this worker has seen.
    Stale,
    /// The reply has the wrong type for the command.
    Unexpected,
}

impl Violation {
    /// The name used in reports.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Wrong => "wrong",
            Self::Stale => "stale",
            Self::Unexpected => "unexpected",
        }
    }
}

/// Verifies a reply that is not an error. Returns the put's sequence number or the counter's value,
/// if the worker should record one for the key.
pub(super) fn check_reply(
    check: Check,
    known: Known,
    context: &ReplyContext<'_>,
    reply: Reply<'_>,
) -> Result<Option<u64>, Violation> {
    match (check, reply) {
        (Check::Put, Reply::Simple(b"OK")) => Ok(Some(context.seq)),
        (Check::Get | Check::GetOwnPut, Reply::Nil) if known == Known::Nothing => Ok(None),
        (Check::Get | Check::GetOwnPut, Reply::Nil) => Err(Violation::Missing),
        (Check::Get | Check::GetOwnPut, Reply::Bulk(value)) => {
            value_fits(known, context, value).map(|()| None)
        }
        (Check::Increment | Check::Count, Reply::Int(number)) => {
            let number = u64::try_from(number).map_err(|_| Violation::Wrong)?;
            let grown = u64::from(check == Check::Increment);
            match known {
                Known::Seen(before) if number < before.saturating_add(grown) => {
                    Err(Violation::Stale)
                }
                _ => Ok(Some(number)),
            }
        }
        (Check::Scan, Reply::Array(_)) => Ok(None),
        (Check::Any, _) => Ok(None),
        _ => Err(Violation::Unexpected),
    }
}

/// The request and worker state that a reply is verified against.
pub(super) struct ReplyContext<'a> {
    pub(super) worker: u16,
    /// The request's sequence number, which a put embeds in its value.
    pub(super) seq: u64,
    pub(super) key: u64,
    pub(super) values: &'a Values,
    /// The worker's record of acknowledged writes, if the workload needs it to verify replies.
    pub(super) history: Option<&'a History>,
    /// Keys whose preload write had to be retried.
    pub(super) refilled: &'a HashSet<u64>,
}

impl ReplyContext<'_> {
    /// Whether a read that returned the value of `write_id` is stale, given that this worker's put
    /// `seq` was already acknowledged. The value of a failed put is never stale, since a failed put
    /// may take effect late.
    fn knows_newer(&self, write_id: WriteId, seq: u64) -> bool {
        let pending = |history: &History| history.may_still_apply(write_id.seq);
        match write_id.worker {
            LOADER => !self.refilled.contains(&self.key),
            // Only this worker's own puts can be recognized as stale. Their order relative to other
            // workers' puts is unknown.
            worker => {
                worker == self.worker && write_id.seq < seq && !self.history.is_some_and(pending)
            }
        }
    }
}

fn value_fits(known: Known, context: &ReplyContext<'_>, value: &[u8]) -> Result<(), Violation> {
    if known == Known::Nothing {
        // Accept any value, because the key may have been written before this run.
        return Ok(());
    }
    match (context.values.origin(context.key, value), known) {
        (Origin::Foreign, _) => Err(Violation::Wrong),
        (Origin::Written(write_id), Known::Seen(seq)) if context.knows_newer(write_id, seq) => {
            Err(Violation::Stale)
        }
        _ => Ok(()),
    }
}

/// A worker's record of the latest acknowledged put or counter value for each key. Its size is
/// limited: when it is full, a new key evicts a random key.
#[derive(Debug)]
pub(super) struct History {
    places: HashMap<u64, usize, BuildHasherDefault<KeyHasher>>,
    seen: Vec<(u64, u64)>,
    /// The sequence numbers of puts that did not return OK, in ascending order. At most `capacity`
    /// are kept.
    pending: VecDeque<u64>,
    capacity: usize,
}

impl History {
    /// Creates an empty history for at most `capacity` keys.
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            places: HashMap::default(),
            seen: Vec::new(),
            pending: VecDeque::new(),
            capacity: capacity.max(1),
        }
    }

    /// The highest sequence number or counter value recorded for a key.
    pub(super) fn of(&self, key: u64) -> Option<u64> {
        let place = self.places.get(&key)?;
        self.seen.get(*place).map(|(_, number)| *number)
    }

    /// Returns a uniformly random recorded key.
    pub(super) fn any(&self, rng: &mut SplitMix64) -> Option<u64> {
        let place = usize::try_from(rng.below(self.seen.len() as u64)).ok()?;
        self.seen.get(place).map(|(key, _)| *key)
    }

    /// Records that put `seq` did not return OK. Sequence numbers must be recorded in ascending
    /// order.
    pub(super) fn fail(&mut self, seq: u64) {
        if self.pending.len() == self.capacity {
            self.pending.pop_front();
        }
        self.pending.push_back(seq);
    }

    /// Whether the put with sequence number `seq` may have failed, and so may still take effect
    /// late. If the list of failed puts is full, any put older than the whole list is assumed to
    /// have failed.
    fn may_still_apply(&self, seq: u64) -> bool {
        let full = self.pending.len() == self.capacity;
        let forgotten = full && self.pending.front().is_some_and(|first| seq < *first);
        forgotten || self.pending.binary_search(&seq).is_ok()
    }

    /// Records a sequence number or counter value for a key, keeping the highest.
    pub(super) fn learn(&mut self, key: u64, number: u64, rng: &mut SplitMix64) {
        if let Some(place) = self.places.get(&key) {
            if let Some((_, seen)) = self.seen.get_mut(*place) {
                *seen = number.max(*seen);
            }
            return;
        }
        if self.seen.len() < self.capacity {
            self.places.insert(key, self.seen.len());
            self.seen.push((key, number));
            return;
        }
        let place = usize::try_from(rng.below(self.seen.len() as u64)).unwrap_or_default();
        if let Some(slot) = self.seen.get_mut(place) {
            self.places.remove(&slot.0);
            *slot = (key, number);
            self.places.insert(key, place);
        }
    }
}

/// A cheap hasher. Keys are generated numbers, so collision attacks are not a concern.
#[derive(Default)]
struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = mix(self.0 ^ u64::from(*byte));
        }
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = mix(number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: u64 = 7;

    fn verified(check: Check, known: Known, reply: Reply<'_>) -> Result<Option<u64>, Violation> {
        verified_with(check, known, reply, &History::new(10), &HashSet::new())
    }

    fn verified_with(
        check: Check,
        known: Known,
        reply: Reply<'_>,
        history: &History,
        refilled: &HashSet<u64>,
    ) -> Result<Option<u64>, Violation> {
        let values = Values::new(1, 40);
        let context = ReplyContext {
            worker: 3,
            seq: 20,
            key: KEY,
            values: &values,
            history: Some(history),
            refilled,
        };
        check_reply(check, known, &context, reply)
    }

    fn written(key: u64, worker: u16, seq: u64) -> Vec<u8> {
        let mut value = Vec::new();
        Values::new(1, 40).write(key, WriteId { worker, seq }, &mut value);
        value
    }

    #[test]
    fn put_reply_other_than_ok_is_reported_as_unexpected() {
        assert_eq!(
            verified(Check::Put, Known::Nothing, Reply::Simple(b"OK")),
            Ok(Some(20))
        );
        for reply in [
            Reply::Nil,
            Reply::Simple(b"QUEUED"),
            Reply::Int(1),
            Reply::Bulk(b"OK"),
        ] {
            assert_eq!(
                verified(Check::Put, Known::Nothing, reply),
                Err(Violation::Unexpected)
            );
        }
    }

    #[test]
    fn read_after_an_acknowledged_put_must_return_that_value_or_a_newer_one() {
        let known = Known::Seen(9);
        let get = |value: &[u8]| verified(Check::GetOwnPut, known, Reply::Bulk(value));
        assert_eq!(get(&written(KEY, 3, 9)), Ok(None));
        assert_eq!(get(&written(KEY, 3, 10)), Ok(None));
        assert_eq!(
            get(&written(KEY, 4, 1)),
            Ok(None),
            "another worker's put may be newer"
        );
        assert_eq!(get(&written(KEY, 3, 8)), Err(Violation::Stale));
        assert_eq!(get(&written(KEY, LOADER, 0)), Err(Violation::Stale));
        assert_eq!(get(&written(KEY + 1, 3, 9)), Err(Violation::Wrong));
        assert_eq!(get(b"something"), Err(Violation::Wrong));
        assert_eq!(
            verified(Check::Get, known, Reply::Nil),
            Err(Violation::Missing)
        );
        assert_eq!(
            verified(Check::Get, known, Reply::Int(1)),
            Err(Violation::Unexpected)
        );
    }

    #[test]
    fn bench_never_reports_a_value_from_an_unacknowledged_put_as_stale() {
        let mut history = History::new(2);
        history.fail(5);
        history.fail(7);
        let refilled = HashSet::from([KEY]);
        let get = |history: &History, refilled: &HashSet<u64>, worker, seq| {
            let value = written(KEY, worker, seq);
            verified_with(
                Check::Get,
                Known::Seen(9),
                Reply::Bulk(&value),
                history,
                refilled,
            )
        };
        for (seq, expected) in [(5, Ok(None)), (6, Err(Violation::Stale)), (7, Ok(None))] {
            assert_eq!(get(&history, &refilled, 3, seq), expected, "{seq}");
        }
        assert_eq!(get(&history, &refilled, LOADER, 0), Ok(None));
        assert_eq!(
            get(&history, &HashSet::new(), LOADER, 0),
            Err(Violation::Stale)
        );
        // Recording a third failed put evicts the first one from the history. Every put older than
        // the remaining ones must then be treated as possibly failed.
        history.fail(8);
        assert_eq!(history.pending.len(), 2);
        assert_eq!(get(&history, &refilled, 3, 5), Ok(None));
    }

    #[test]
    fn benchmark_verifies_get_replies_for_preloaded_keys_but_not_for_unwritten_keys() {
        for reply in [Reply::Nil, Reply::Bulk(b"something")] {
            assert_eq!(verified(Check::Get, Known::Nothing, reply), Ok(None));
        }
        let filled = |value: &[u8]| verified(Check::Get, Known::Loaded, Reply::Bulk(value));
        assert_eq!(filled(&written(KEY, LOADER, 0)), Ok(None));
        assert_eq!(filled(&written(KEY, 3, 1)), Ok(None));
        let nil = verified(Check::Get, Known::Loaded, Reply::Nil);
        assert_eq!(nil, Err(Violation::Missing));
        assert_eq!(filled(b"something"), Err(Violation::Wrong));
    }

    #[test]
    fn counter_read_lower_than_an_earlier_value_is_reported_as_stale() {
        let table = [
            (Check::Increment, Known::Nothing, 1, Ok(Some(1))),
            (Check::Increment, Known::Seen(5), 6, Ok(Some(6))),
            (Check::Increment, Known::Seen(5), 5, Err(Violation::Stale)),
            (Check::Count, Known::Seen(5), 5, Ok(Some(5))),
            (Check::Count, Known::Seen(5), 4, Err(Violation::Stale)),
            (Check::Count, Known::Nothing, -1, Err(Violation::Wrong)),
        ];
        for (check, known, number, expected) in table {
            assert_eq!(
                verified(check, known, Reply::Int(number)),
                expected,
                "{check:?} {known:?} {number}"
            );
        }
        assert_eq!(
            verified(Check::Count, Known::Nothing, Reply::Nil),
            Err(Violation::Unexpected)
        );
    }

    #[test]
    fn write_history_is_bounded_and_keeps_the_highest_sequence_number_per_key() {
        let mut rng = SplitMix64::of(1, 1);
        let mut history = History::new(10);
        assert_eq!(history.any(&mut rng), None);
        history.learn(1, 5, &mut rng);
        history.learn(1, 4, &mut rng);
        assert_eq!(history.of(1), Some(5));
        assert_eq!(history.any(&mut rng), Some(1));
        for key in 0..1000 {
            history.learn(key, key, &mut rng);
        }
        assert_eq!((history.seen.len(), history.places.len()), (10, 10));
        for (key, number) in history.seen.clone() {
            assert_eq!((history.of(key), number), (Some(number), number.max(key)));
        }
        let drawn: std::collections::BTreeSet<_> =
            (0..500).filter_map(|_| history.any(&mut rng)).collect();
        assert_eq!(drawn.len(), 10, "every recorded key is drawn");
    }
}
