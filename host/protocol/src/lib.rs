//! What clients and guests say to a host, without I/O: RESP and the guest's descriptor.

pub mod descriptor;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
pub mod resp;
