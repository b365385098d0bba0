//! The command line of a host for vnodes whose logic is a WebAssembly component.
//!
//! The node itself is `vnode-server` and the crates below it; see ARCHITECTURE.md.

pub mod cli;
mod compat;
pub mod conformance;
#[doc(hidden)]
pub mod text;

pub use self::compat::*;
