//! The command-line interface of `host`, a server that runs WebAssembly components as vnodes.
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
