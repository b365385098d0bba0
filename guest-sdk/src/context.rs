//! The time and the randomness of the running command or procedure. Needs the feature `app`.

#[cfg(target_family = "wasm")]
pub(crate) use crate::bindings::vnode::host::request as source;
#[cfg(not(target_family = "wasm"))]
pub(crate) use crate::memory::request as source;
use crate::store::defer_if_batched;

/// When the command or procedure began, in milliseconds since 1970. It does not advance meanwhile.
pub fn now_ms() -> u64 {
    // A deferred command runs again, and what it did with this value is discarded.
    drop(defer_if_batched());
    source::now_ms()
}

/// A random number that clients cannot predict. A replay of a procedure gets the same numbers.
pub fn random() -> u64 {
    drop(defer_if_batched());
    source::random()
}
