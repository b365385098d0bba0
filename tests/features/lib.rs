//! This crate has no code. Its `Cargo.toml` explains why it exists.
