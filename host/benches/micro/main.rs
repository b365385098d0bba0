//! Microbenchmarks of the individual steps of a command. Run them with
//! `cargo bench --bench micro [-- FILTER]`.
//!
//! - [`codec`]: parsing requests and encoding replies.
//! - [`placement`]: key hashing, preference lists and coverage plans.
//! - [`store`]: one partition's rows in memory and on disk.
//! - [`guest`]: kv through its vnode and WebAssembly, and the same commands in native Rust.
//! - [`tax`]: the ratio of guest to native time. Run it with `-- tax`.
//! - [`claim`]: the ring claim, up to 1000 nodes. `-- moves` prints how many partitions a join
//!   moves.
//!
//! Everything runs on one thread. The scripts beside this folder measure whole nodes.
#![allow(clippy::disallowed_methods, reason = "not simulated")]
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a benchmark should panic on any failure"
)]
#![allow(
    missing_docs,
    reason = "the attribute macros of the divan crate generate undocumented items"
)]

mod claim;
mod codec;
mod guest;
mod native;
mod placement;
mod rig;
mod store;
mod tax;

use std::time::Duration;

use vnode_host::allocator::Allocator;

/// Uses the same allocator as the `host` binary, because the measurements include allocation.
#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// Default time limit for each measurement; `--max-time SECONDS` overrides it.
const TIME_MAX: Duration = Duration::from_millis(500);

fn main() {
    let has_arg = |what: &str| std::env::args().any(|arg| arg == what);
    if has_arg("tax") {
        tax::print();
    } else if has_arg("moves") {
        claim::print();
    } else {
        divan::Divan::default()
            .max_time(TIME_MAX)
            .config_with_args()
            .main();
    }
}
