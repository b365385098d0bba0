//! Quorum replication: reads and writes that wait for several replicas.

mod delegated_reply;
mod incomplete;
mod read;
pub(crate) mod rejoin_window;
pub(crate) mod request;
mod write;
