//! The RESP protocol and the guest descriptor, without any I/O.

pub mod descriptor;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
pub mod resp;
