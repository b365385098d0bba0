//! A host for vnodes whose logic is a WebAssembly component.

pub mod cli;
pub mod conformance;
