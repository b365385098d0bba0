//! The load generator and the reports behind `host bench`.
//!
//! This crate is a RESP client. It contains no part of a node, so it can also measure Redis.
//!
//! - [`run()`] drives a [`Workload`] as its [`Settings`] say, injects [`Fault`]s and reports
//!   [`Progress`].
//! - [`report::Report`] holds the results and is the content of report.json.
//! - [`csv`], [`markdown()`] and [`graphs`] render a report; [`compare`] compares two.
//!
//! Only `generator`, `client`, `faults`, `ticker` and `machine` do I/O. What to send, when to send
//! it and whether a reply is correct is decided without I/O, in `worker` and the modules it uses.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "not simulated"
)]

mod client;
pub mod compare;
pub mod csv;
mod draw;
mod faults;
pub mod figures;
mod generator;
pub mod graphs;
mod machine;
mod markdown;
mod own;
mod pace;
mod plot;
mod reply;
pub mod report;
pub mod run;
mod stream;
mod ticker;
mod values;
mod windows;
mod worker;
mod workload;

use std::net::SocketAddr;

pub use client::Dialer;
pub use faults::Fault;
pub use markdown::markdown;
pub use run::{Progress, Settings, run};
pub use windows::Window;
pub use workload::Workload;

/// Why there is no measurement.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// Nobody takes the connection.
    #[error(
        "no node answers Redis clients\n  in: {node}\n  next: is it running? name another with --node ADDR, or the cluster's HTTP address with -e URL"
    )]
    Connect {
        /// Where it was tried.
        node: SocketAddr,
        /// What the system says.
        source: std::io::Error,
    },
    /// The node takes the connection, and the handshake fails.
    #[error(
        "no TLS connection\n  in: {node}\n  next: an https:// endpoint makes all connections use TLS; check --ca-cert and the node's --client-tls-dir"
    )]
    Tls {
        /// Where it was tried.
        node: SocketAddr,
        /// What rustls says.
        source: std::io::Error,
    },
    /// There are more connections than the system gives to a process.
    #[error(
        "the open-file limit is too low for this many connections\n  next: `ulimit -n 65536` raises it in this shell; or use fewer --workers"
    )]
    Files(#[source] std::io::Error),
    /// Somebody ended it before it began to measure.
    #[error("stopped before all keys were filled, so nothing was measured")]
    Stopped,
    /// It answers something else than what is needed to begin.
    #[error(
        "cannot prepare the run: {words}\n  in: {node}\n  next: `host status` says what is wrong with a node; --timeout waits longer"
    )]
    Refused {
        /// Which node.
        node: SocketAddr,
        /// What it says.
        words: String,
    },
    /// No node to connect to.
    #[error("there is no node to connect to\n  next: name one with --node ADDR")]
    NoNode,
    /// Keys cannot be drawn like that.
    #[error("{0}\n  next: --zipf takes an exponent such as 0.99")]
    Keys(String),
    /// A fault that could not be done when its time comes.
    #[error(
        "cannot {label:?}: {why}\n  next: `host cluster status` has the names of nodes; only nodes on this machine can be signalled"
    )]
    Fault {
        /// In a few words.
        label: String,
        /// What stands against it.
        why: String,
    },
    /// The system does not give what a thread needs.
    #[error("cannot wait for connections")]
    System(#[source] std::io::Error),
    /// A thread panicked; its message is on standard error.
    #[error("a thread of the generator ended early")]
    Thread,
    /// The library refuses to make a histogram.
    #[error("cannot create a latency histogram: {0}")]
    Histogram(String),
}

impl BenchError {
    fn histogram(error: hdrhistogram::CreationError) -> Self {
        Self::Histogram(error.to_string())
    }
}
