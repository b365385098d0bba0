//! One key's versions and causal history: a minimal dotted version vector set for tests.

use std::collections::BTreeMap;

use crate::Result;

/// Identifies one write by its actor and that actor's counter for this key.
type Dot = (u64, u64);

/// A version vector: the number of writes seen from each actor.
type Clock = BTreeMap<u64, u64>;

/// First byte of every non-empty context, so that arbitrary bytes are rejected.
const CONTEXT_MARK: u8 = 0xc1;
/// The first byte of a causal context that consists of a clock and one extra dot. The dot
/// identifies the caller's last write. It is kept out of the clock because the clock would then
/// also cover siblings that the caller has not seen.
const CONTEXT_MARK_OWN: u8 = 0xc2;

#[derive(Clone, Debug, Default)]
pub(super) struct Object {
    clock: Clock,
    /// The concurrent versions, latest first.
    versions: Vec<Version>,
}

#[derive(Clone, Debug)]
struct Version {
    dot: Dot,
    stamp: u64,
    /// The value, or `None` for a tombstone.
    value: Option<Vec<u8>>,
    deadline_ms: Option<u64>,
}

impl Version {
    fn has_expired(&self, now_ms: u64) -> bool {
        self.deadline_ms.is_some_and(|deadline| deadline <= now_ms)
    }
}

impl Object {
    /// The values that have not expired, latest first.
    pub(super) fn values(&self, now_ms: u64) -> impl Iterator<Item = &Vec<u8>> {
        let unexpired = self
            .versions
            .iter()
            .filter(move |one| !one.has_expired(now_ms));
        unexpired.filter_map(|version| version.value.as_ref())
    }

    /// Returns `None` if the key has no value, `Some(None)` if its value never expires, and
    /// otherwise its deadline. If `merges` is set, the latest deadline among the siblings applies.
    /// Otherwise the deadline of the newest sibling applies.
    pub(super) fn life(&self, now_ms: u64, merges: bool) -> Option<Option<u64>> {
        let mut written = self.versions.iter().filter(|one| one.value.is_some());
        let decisive = match merges {
            true => written.max_by_key(|one| one.deadline_ms.unwrap_or(u64::MAX)),
            false => written.next(),
        };
        Some(decisive.filter(|one| !one.has_expired(now_ms))?.deadline_ms)
    }

    /// A context that covers every version of this object; empty for a key never written.
    pub(super) fn context(&self) -> Vec<u8> {
        if self.clock.is_empty() {
            return Vec::new();
        }
        encode(&self.clock, None)
    }

    /// Replaces all versions of the object with one new value, or with a tombstone.
    pub(super) fn put(
        &mut self,
        actor: u64,
        stamp: u64,
        value: Option<&[u8]>,
        deadline_ms: Option<u64>,
    ) {
        self.versions.clear();
        self.insert(actor, stamp, value, deadline_ms);
    }

    /// Replaces the versions that `context` covers. Returns a context that covers those and the new
    /// version, but no other sibling.
    pub(super) fn put_seen(
        &mut self,
        actor: u64,
        stamp: u64,
        value: &[u8],
        context: &[u8],
    ) -> Result<Vec<u8>> {
        let (seen, own) = decode(context)?;
        let stays = |dot| !covers(&seen, dot) && Some(dot) != own;
        self.versions.retain(|version| stays(version.dot));
        join(&mut self.clock, &seen);
        let dot = self.insert(actor, stamp, Some(value), None);
        Ok(encode(&seen, Some(dot)))
    }

    /// Merges another replica's versions of the key.
    pub(super) fn merge(&mut self, other: &Self) {
        let has = |object: &Self, dot| object.versions.iter().any(|version| version.dot == dot);
        self.versions
            .retain(|version| has(other, version.dot) || !covers(&other.clock, version.dot));
        let news = other
            .versions
            .iter()
            .filter(|version| !covers(&self.clock, version.dot));
        self.versions.extend(news.cloned());
        self.versions
            .sort_by_key(|version| std::cmp::Reverse(version.stamp));
        join(&mut self.clock, &other.clock);
    }

    /// Discards all versions but the latest, whether that is a value or a tombstone.
    pub(super) fn keep_latest(&mut self) {
        self.versions.truncate(1);
    }

    fn insert(
        &mut self,
        actor: u64,
        stamp: u64,
        value: Option<&[u8]>,
        deadline_ms: Option<u64>,
    ) -> Dot {
        let count = self.clock.entry(actor).or_default();
        *count += 1;
        let dot = (actor, *count);
        let value = value.map(<[u8]>::to_vec);
        self.versions.insert(
            0,
            Version {
                dot,
                stamp,
                value,
                deadline_ms,
            },
        );
        dot
    }
}

fn encode(clock: &Clock, own: Option<Dot>) -> Vec<u8> {
    let mut bytes = vec![match own {
        None => CONTEXT_MARK,
        Some(_) => CONTEXT_MARK_OWN,
    }];
    let seen = clock.iter().map(|(actor, count)| (*actor, *count));
    for (actor, count) in seen.chain(own) {
        bytes.extend(actor.to_le_bytes());
        bytes.extend(count.to_le_bytes());
    }
    bytes
}

/// The inverse of [`encode`].
fn decode(context: &[u8]) -> Result<(Clock, Option<Dot>)> {
    let (has_own, pairs) = match context {
        [] => (false, context),
        [CONTEXT_MARK, pairs @ ..] if pairs.len().is_multiple_of(16) => (false, pairs),
        [CONTEXT_MARK_OWN, pairs @ ..] if pairs.len().is_multiple_of(16) => (true, pairs),
        _ => return Err("invalid context: it was not issued by this host".into()),
    };
    let (numbers, _) = pairs.as_chunks();
    let (pairs, _) = numbers.as_chunks();
    let pair =
        |[actor, count]: &[[u8; 8]; 2]| (u64::from_le_bytes(*actor), u64::from_le_bytes(*count));
    let mut pairs: Vec<Dot> = pairs.iter().map(pair).collect();
    let own = if has_own { pairs.pop() } else { None };
    Ok((pairs.into_iter().collect(), own))
}

fn covers(clock: &Clock, dot: Dot) -> bool {
    clock.get(&dot.0).is_some_and(|count| dot.1 <= *count)
}

fn join(mine: &mut Clock, other: &Clock) {
    for (actor, count) in other {
        let entry = mine.entry(*actor).or_default();
        *entry = (*entry).max(*count);
    }
}
