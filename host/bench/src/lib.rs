//! The load generator and the reports behind `host bench`.
//! This crate is internal to the host. Its API may change in any release, except for the items that
//! releases up to 0.1.3 have documented.
//!
//! This crate is a RESP client. It contains no part of a node, so it can also measure Redis.
//!
//! - [`run()`] drives a [`Workload`] according to its [`Settings`], injects [`Fault`]s and reports
//!   [`Progress`].
//! - [`report::Report`] holds the results and is the content of report.json.
//! - [`csv`], [`markdown()`] and [`graphs`] render a report; [`compare`] compares two.
//!
//! Only `generator`, `client`, `faults`, `ticker` and `machine` do I/O. `worker` and the modules
//! that it uses decide what to send, when to send it and whether a reply is correct, without I/O.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "not simulated"
)]

mod checked;
mod client;
pub mod compare;
pub mod csv;
mod faults;
pub mod figures;
#[doc(hidden)]
pub mod generator;
pub mod graphs;
#[doc(hidden)]
pub mod machine;
mod markdown;
mod plot;
mod random;
#[doc(hidden)]
pub mod reply;
pub mod report;
pub mod run;
mod schedule;
mod stream;
mod ticker;
mod values;
mod verify;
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

/// Why a benchmark run failed.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// The connection to a node failed.
    #[error(
        "cannot connect to the node's RESP port\n  in: {node}\n  next: check that the node is \
         running; select another node with --node ADDR, or another cluster with -e URL"
    )]
    Connect {
        /// The node's RESP address.
        node: SocketAddr,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The TLS handshake failed.
    #[error(
        "no TLS connection\n  in: {node}\n  next: an https:// endpoint makes all connections use \
         TLS; check --ca-cert and the node's --client-tls-dir"
    )]
    Tls {
        /// The node's RESP address.
        node: SocketAddr,
        /// The error from rustls.
        source: std::io::Error,
    },
    /// The number of connections exceeds the process's open-file limit.
    #[error(
        "the open-file limit is too low for this many connections\n  next: raise the limit with \
         `ulimit -n 65536`, or use fewer --workers"
    )]
    Files(#[source] std::io::Error),
    /// The run was interrupted before measurement began.
    #[error("the benchmark was stopped while preloading keys, so nothing was measured")]
    Stopped,
    /// A node returned an error or an unexpected reply while the run was being prepared.
    #[error(
        "cannot prepare the benchmark: {words}\n  in: {node}\n  next: check the node with `host status`, or raise --timeout to wait longer"
    )]
    Refused {
        /// The node's RESP address.
        node: SocketAddr,
        /// The node's reply, or a description of the failure.
        words: String,
    },
    /// No node address was given.
    #[error("no node address was given\n  next: specify a node with --node ADDR")]
    NoNode,
    /// The key distribution is invalid.
    #[error("{0}\n  next: --zipf takes an exponent such as 0.99")]
    Keys(String),
    /// A scheduled fault cannot be injected.
    #[error(
        "cannot inject the fault {label:?}: {why}\n  next: `host cluster status` lists the node \
         names; only nodes on this machine can be signalled"
    )]
    Fault {
        /// A short description of the fault.
        label: String,
        /// Why the fault cannot be injected.
        why: String,
    },
    /// A generator thread could not set up or use its event polling.
    #[error("cannot poll the connections")]
    System(#[source] std::io::Error),
    /// A thread panicked; its message is on standard error.
    #[error("a load generator thread panicked")]
    Thread,
    /// Creating a latency histogram failed.
    #[error("cannot create a latency histogram: {0}")]
    Histogram(String),
}

impl BenchError {
    fn histogram(error: hdrhistogram::CreationError) -> Self {
        Self::Histogram(error.to_string())
    }
}
