//! The RESP protocol and the guest descriptor, without any I/O.

#[doc(hidden)]
pub mod app;
pub mod descriptor;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
pub mod resp;
#[doc(hidden)]
pub mod trace_context;
