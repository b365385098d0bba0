//! The user who sent the running command.
//!
//! ```
//! use guest_sdk::prelude::*;
//!
//! guest_sdk::testing::set_caller(Some("ada"));
//! assert_eq!(caller::name()?.as_deref(), Some("ada"));
//! # Ok::<(), Error>(())
//! ```

use crate::Result;
use crate::store::defer_if_batched;

/// The user's name. It is `None` in a cluster without users, and for commands run by timers,
/// messages and HTTP responses. A command that calls this runs through the typed interface instead
/// of the faster batch interface.
pub fn name() -> Result<Option<String>> {
    defer_if_batched()?;
    Ok(source::name())
}

#[cfg(target_family = "wasm")]
use crate::bindings::vnode::host::caller as source;

#[cfg(not(target_family = "wasm"))]
pub(crate) mod source {
    use std::cell::RefCell;

    thread_local! {
        static CALLER: RefCell<Option<String>> = const { RefCell::new(None) };
    }

    /// Sets the [caller](crate::caller) of the commands that the current test sends from now on.
    pub fn set_caller(name: Option<&str>) {
        CALLER.set(name.map(str::to_owned));
    }

    pub(super) fn name() -> Option<String> {
        CALLER.with_borrow(Clone::clone)
    }

    /// Calls `run` with no caller set. Used for commands that timers and messages trigger.
    pub(crate) fn without_caller<T>(run: impl FnOnce() -> T) -> T {
        let caller = CALLER.take();
        #[cfg(feature = "app")]
        let run = || crate::memory::request::as_user(None, run);
        let result = run();
        CALLER.set(caller);
        result
    }
}
