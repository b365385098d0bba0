//! The RESP protocol and the guest descriptor, without any I/O.
//! This crate is internal to the host. Its API may change in any release, except for the items that
//! releases up to 0.1.3 have documented.

#[doc(hidden)]
pub mod app;
pub mod descriptor;
pub mod fault;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
pub mod resp;
#[doc(hidden)]
pub mod trace_context;
