//! Measures the overhead of WebAssembly, by comparing the kv guest with the same commands
//! implemented in native Rust.
//!
//! Guest rounds and native rounds alternate, so that background load affects both equally. The
//! printed ratio is the median of the ratios of all rounds.

use std::sync::Arc;
use std::time::Instant;

use vnode::request::Replies;
use vnode::{Call, Vnode};

use crate::native::{GuestRunner, Native};
use crate::rig::{Backend, Load, Runner, Storage, kv, state};

const ROUNDS: usize = 15;
/// Number of commands in one measurement round.
const COMMANDS: usize = 12_800;

/// Prints the native and guest time per command for each backend, command and batch size.
pub(crate) fn print() {
    println!(
        "nanoseconds per command over {ROUNDS} alternating rounds; the ratio of guest to native \
         time must be at most 2.0 (goal: 1.3)"
    );
    println!(
        "{:<8}{:<8}{:>7}{:>10}{:>10}{:>9}",
        "store", "", "batch", "native", "guest", "ratio"
    );
    for backend in [Backend::Memory, Backend::Disk] {
        // The guest and the native runner each need their own storage engine, because an engine can
        // open a partition only once.
        let (service, ours, theirs) = (kv(), Storage::new(backend), Storage::new(backend));
        let mut load = Load::new(&service);
        let state_of = |storage| state(&service, storage);
        let mut guest = GuestRunner {
            vnode: Vnode::start(
                Arc::clone(&service),
                Arc::clone(service.first()),
                state_of(&ours),
            ),
            call: Call::default(),
        };
        let mut native = Native::new(Arc::clone(&service), state_of(&theirs));
        load.fill(&mut guest);
        load.fill(&mut native);
        for command in ["GET", "SET"] {
            for batch in [1, 16, 64] {
                let rounds: Vec<(f64, f64)> = (0..ROUNDS)
                    .map(|_| {
                        let native = round(&mut native, &mut load, command, batch);
                        (native, round(&mut guest, &mut load, command, batch))
                    })
                    .collect();
                println!(
                    "{:<8}{command:<8}{batch:>7}{:>10.0}{:>10.0}{:>8.2}x",
                    format!("{backend:?}").to_lowercase(),
                    median(rounds.iter().map(|(native, _)| *native)),
                    median(rounds.iter().map(|(_, guest)| *guest)),
                    median(rounds.iter().map(|(native, guest)| guest / native)),
                );
            }
        }
    }
}

/// Runs one round and returns the nanoseconds per command, excluding the time to build the
/// requests.
fn round(runner: &mut impl Runner, load: &mut Load, command: &str, batch: usize) -> f64 {
    let mut batches: Vec<_> = (0..COMMANDS / batch)
        .map(|_| load.batch(command, batch))
        .collect();
    let mut replies = Replies::default();
    let start = Instant::now();
    for mailbox in &mut batches {
        load.run(runner, mailbox, &mut replies);
    }
    start.elapsed().as_secs_f64() * 1e9 / COMMANDS as f64
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
