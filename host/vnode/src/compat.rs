//! Deprecated items of release 0.1.0, which only forward to their replacements. Nothing in the
//! workspace uses them.

#![allow(missing_docs, reason = "old names")]

use std::sync::Arc;

use crate::guest_version::GuestVersion;
use crate::service::Service;
use crate::vnode::Vnode;

#[deprecated(since = "0.1.1", note = "renamed to guest_version")]
impl Vnode {
    pub fn edition(&self) -> &Arc<GuestVersion> {
        self.guest_version()
    }
}

#[deprecated(
    since = "0.1.1",
    note = "`edition` was renamed to `guest_version`, and `editions` to `guest_versions`"
)]
impl Service {
    pub fn edition(&self, digest: &str) -> Option<Arc<GuestVersion>> {
        self.guest_version(digest)
    }
    pub fn editions(&self) -> Vec<Arc<GuestVersion>> {
        self.guest_versions()
    }
}
