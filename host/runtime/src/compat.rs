//! Deprecated names from release 0.1.0, which forward to their replacements. Nothing in the
//! workspace uses them.

#![allow(missing_docs, reason = "old names")]

use std::sync::Arc;

use vnode::guest_version::GuestVersion;

use crate::registry::command_table::CommandTable;

#[deprecated(since = "0.1.1", note = "renamed to guest_version")]
impl CommandTable {
    pub fn edition(&self, service: usize) -> Option<&Arc<GuestVersion>> {
        self.guest_version(service)
    }
}
