//! The command-line interface of `host`, a server that runs WebAssembly components as vnodes.
//! This crate is internal to the host. Its API may change in any release, except for the items that
//! releases up to 0.1.3 have documented.
//!
//! The node itself is implemented in `vnode-server` and its dependencies; see ARCHITECTURE.md.

#[doc(hidden)]
pub mod allocator;
pub mod cli;
mod compat;
pub mod conformance;
#[doc(hidden)]
pub mod text;

pub use self::compat::*;
