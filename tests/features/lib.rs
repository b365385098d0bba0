//! Empty: the manifest explains why this crate exists.
