//! The `request` interface of a native build.

use std::cell::{Cell, RefCell};
use std::hash::{DefaultHasher, Hash, Hasher};

use super::ROWS;
use crate::bindings::vnode::host::request::User;

thread_local! {
    pub(crate) static USER: RefCell<Option<User>> = const { RefCell::new(None) };
    /// How many random numbers have been drawn. The test kit rewinds it for a replay.
    pub(crate) static DRAWN: Cell<u64> = const { Cell::new(0) };
}

pub(crate) fn signed_in_user() -> Option<User> {
    USER.with_borrow(Clone::clone)
}

pub(crate) fn now_ms() -> u64 {
    ROWS.with_borrow(|memory| memory.now_ms)
}

pub(crate) fn random() -> u64 {
    let mut hasher = DefaultHasher::new();
    DRAWN.replace(DRAWN.get() + 1).hash(&mut hasher);
    hasher.finish()
}

/// Calls `run` on behalf of `user`.
pub(crate) fn as_user<T>(user: Option<User>, run: impl FnOnce() -> T) -> T {
    let before = USER.replace(user);
    let result = run();
    USER.set(before);
    result
}
