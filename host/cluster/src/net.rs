//! The TCP socket types. They are tokio's by default. With the `sim` feature, they are wrappers
//! that also work in the simulator.

#[cfg(feature = "sim")]
mod switched;

#[cfg(not(feature = "sim"))]
#[doc(hidden)]
pub use std::net::TcpStream as Detached;

#[cfg(not(feature = "sim"))]
pub use tokio::net::{
    TcpListener, TcpStream,
    tcp::{OwnedReadHalf, OwnedWriteHalf},
};

#[cfg(feature = "sim")]
pub use self::switched::{Detached, OwnedReadHalf, OwnedWriteHalf, TcpListener, TcpStream};
