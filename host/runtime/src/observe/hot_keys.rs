//! Estimates which keys the clients of this node use most.
//!
//! A random sample of the commands goes into a Misra-Gries summary of fixed size. The summary never
//! overcounts. It undercounts a key by at most the number of samples divided by [`KEYS_MAX`]. Two
//! summaries alternate, so that rates cover the last one or two time windows.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use vnode::args::CommandArgs;
use vnode::seeds::mix;
use vnode_protocol::resp::catalog::GuestCommand;

use crate::Runtime;
use crate::registry::command_table::CommandTable;

/// The sampling rate: one in every `SAMPLE_ONE_IN` commands is sampled.
const SAMPLE_ONE_IN: u64 = 64;
/// The maximum number of keys in one hot-key summary.
const KEYS_MAX: usize = 256;
/// Longer keys are truncated to this length before they are counted.
const KEY_BYTES_MAX: usize = 256;
/// Maximum number of keys counted per command.
const KEYS_PER_COMMAND_MAX: usize = 64;
const WINDOW_MS: u64 = 10_000;
/// Minimum samples for a key to be reported, since a single sample gives no rate.
const SAMPLES_MIN: u64 = 2;

/// A service index and a key.
type Key = (usize, Vec<u8>);

/// A key with its estimated rate.
#[derive(Clone, Debug, PartialEq)]
pub struct HotKey {
    /// The index of the key's service.
    pub service: usize,
    /// The key, truncated if it is long.
    pub key: Vec<u8>,
    /// Commands per second.
    pub per_second: f64,
}

/// The sampled key counts of one node.
#[derive(Default)]
pub struct HotKeys {
    windows: Mutex<Windows>,
    /// A counter that supplies an id to each command that has none yet. The id is hashed to decide
    /// whether to sample the command.
    calls: AtomicU64,
}

impl HotKeys {
    /// The hot keys, in no particular order. `now_ms` is the node's steady clock.
    pub fn rates(&self, now_ms: u64) -> Vec<HotKey> {
        self.windows.lock().rates(now_ms)
    }
}

/// Samples a command with a small probability. A command that is not sampled costs only one hash of
/// `id`.
#[inline]
pub(crate) fn offer(
    runtime: &Runtime,
    table: &CommandTable,
    (target, words): (GuestCommand, &CommandArgs),
    id: u64,
) {
    if mix(id).is_multiple_of(SAMPLE_ONE_IN) {
        sample(runtime, table, target, words);
    }
}

/// Like [`offer`], for a command that runs as an async task. The command's arity must have been
/// checked.
pub(crate) fn offer_call(
    runtime: &Runtime,
    table: &CommandTable,
    command: (GuestCommand, &CommandArgs),
) {
    let calls = &runtime.observations.hot_keys.calls;
    let number = calls.fetch_add(1, Ordering::Relaxed);
    offer(runtime, table, command, number);
}

#[cold]
fn sample(runtime: &Runtime, table: &CommandTable, target: GuestCommand, words: &CommandArgs) {
    let Some(spec) = table.spec(target) else {
        return;
    };
    let now_ms = runtime.clock.steady_ms();
    let mut windows = runtime.observations.hot_keys.windows.lock();
    for key in table.keys(target, spec, words).take(KEYS_PER_COMMAND_MAX) {
        windows.add(target.service, key, now_ms);
    }
}

#[derive(Default)]
struct Windows {
    current: BTreeMap<Key, u64>,
    previous: BTreeMap<Key, u64>,
    current_since_ms: u64,
    /// The start of the period that `previous` and `current` cover together.
    since_ms: u64,
}

impl Windows {
    fn advance(&mut self, now_ms: u64) {
        match now_ms.saturating_sub(self.current_since_ms) / WINDOW_MS {
            0 => {}
            1 => {
                self.previous = std::mem::take(&mut self.current);
                self.since_ms = self.current_since_ms;
                self.current_since_ms += WINDOW_MS;
            }
            _ => {
                *self = Windows {
                    current_since_ms: now_ms,
                    since_ms: now_ms,
                    ..Windows::default()
                };
            }
        }
    }

    fn add(&mut self, service: usize, key: &[u8], now_ms: u64) {
        self.advance(now_ms);
        let key = key.get(..KEY_BYTES_MAX).unwrap_or(key);
        *self.current.entry((service, key.to_vec())).or_default() += 1;
        if self.current.len() > KEYS_MAX {
            self.current.retain(|_, count| {
                *count -= 1;
                *count > 0
            });
        }
    }

    fn rates(&mut self, now_ms: u64) -> Vec<HotKey> {
        self.advance(now_ms);
        let mut counts = self.previous.clone();
        for (key, count) in &self.current {
            *counts.entry(key.clone()).or_default() += count;
        }
        let seconds = now_ms.saturating_sub(self.since_ms).max(1000) as f64 / 1000.0;
        counts.retain(|_, count| *count >= SAMPLES_MIN);
        let hot = counts.into_iter().map(|((service, key), count)| HotKey {
            service,
            key,
            per_second: (count * SAMPLE_ONE_IN) as f64 / seconds,
        });
        hot.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1_000_000;

    #[test]
    fn hot_key_is_found_among_many_cold_keys_in_bounded_memory() {
        let mut windows = Windows::default();
        for nth in 0..100_000_u64 {
            let key = if nth % 20 == 0 { 0 } else { nth };
            windows.add(0, &key.to_be_bytes(), START + nth / 10);
            assert!(windows.current.len() <= KEYS_MAX);
        }
        let rates = windows.rates(START + WINDOW_MS);
        assert_eq!((rates.len(), &*rates[0].key), (1, &[0; 8][..]));
        let exact = (500 * SAMPLE_ONE_IN) as f64;
        assert!((0.9 * exact..=exact).contains(&rates[0].per_second));
    }

    #[test]
    fn hot_key_is_no_longer_reported_after_clients_stop_using_it() {
        let mut windows = Windows::default();
        for _ in 0..30 {
            windows.add(0, &[b'k'; 2 * KEY_BYTES_MAX], START);
        }
        let rates = windows.rates(START + 15_000);
        assert_eq!(rates[0].per_second, (2 * SAMPLE_ONE_IN) as f64);
        assert_eq!(rates[0].key.len(), KEY_BYTES_MAX);
        assert_eq!(windows.rates(START + 2 * WINDOW_MS), []);
    }

    #[test]
    fn hot_key_sampling_picks_evenly_among_commands_with_consecutive_ids() {
        for first in [0, 1] {
            let ids = (first..128_000).step_by(2);
            let sampled = ids.filter(|id| mix(*id).is_multiple_of(SAMPLE_ONE_IN));
            assert!((900..1100).contains(&sampled.count()));
        }
    }
}
