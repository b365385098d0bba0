//! Tests of links over real sockets. No test sleeps: each waits for a condition, with a timeout.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test ends where it fails"
)]

mod calls;
mod certificates;
mod failures;
mod handover;
mod hellos;
mod joining;
mod nodes;
mod rejoining;
