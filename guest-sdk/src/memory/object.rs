//! One key's versions and what happened to it: a dotted version set, as small as tests need it.

use std::collections::BTreeMap;

use crate::Result;

/// One write: who, and the writer's how-manieth for this key.
type Dot = (u64, u64);

/// Of each writer, how many of its writes were seen.
type Clock = BTreeMap<u64, u64>;

/// First byte of every context that is not empty, so that other bytes are refused.
const CONTEXT_MARK: u8 = 0xc1;
/// The same of one that ends with the dot of its owner's last write, which stands beside values that he has not seen.
const CONTEXT_MARK_OWN: u8 = 0xc2;

#[derive(Clone, Debug, Default)]
pub(super) struct Object {
    clock: Clock,
    /// Latest first.
    versions: Vec<Version>,
}

#[derive(Clone, Debug)]
struct Version {
    dot: Dot,
    stamp: u64,
    /// None is a deletion.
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

    /// `None` if the key has no value, and otherwise its deadline. If siblings are merged, it lasts
    /// as long as any of them. If not, the latest decides.
    pub(super) fn life(&self, now_ms: u64, merges: bool) -> Option<Option<u64>> {
        let mut written = self.versions.iter().filter(|one| one.value.is_some());
        let decisive = match merges {
            true => written.max_by_key(|one| one.deadline_ms.unwrap_or(u64::MAX)),
            false => written.next(),
        };
        Some(decisive.filter(|one| !one.has_expired(now_ms))?.deadline_ms)
    }

    /// Covers every version here; empty for a key never written.
    pub(super) fn context(&self) -> Vec<u8> {
        if self.clock.is_empty() {
            return Vec::new();
        }
        encode(&self.clock, None)
    }

    /// Replaces every version with a value, or with a deletion.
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

    /// Replaces the versions that `context` covers. Returns a context that covers those and the new one, and nothing beside it.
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

    /// Takes in what another replica of the key has.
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

    /// Loses all versions but the latest, be it a value or a deletion.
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

/// What [`encode`] wrote.
fn decode(context: &[u8]) -> Result<(Clock, Option<Dot>)> {
    let (has_own, pairs) = match context {
        [] => (false, context),
        [CONTEXT_MARK, pairs @ ..] if pairs.len().is_multiple_of(16) => (false, pairs),
        [CONTEXT_MARK_OWN, pairs @ ..] if pairs.len().is_multiple_of(16) => (true, pairs),
        _ => return Err("the context is not one of this host's".into()),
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
