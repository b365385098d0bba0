//! This vnode's durable key-value rows. The host stores, replicates, hands off and repairs them.
//!
//! A command is a transaction and sees its own writes immediately. They are committed atomically if
//! it returns `Ok`, and discarded otherwise.
//!
//! A key's hash decides where it is stored, so a command may write only its own keys and keys with
//! the same `{tag}`. For example, `{user:1}:name` and `{user:1}:mail` are stored together.
//!
//! In a native build, such as `cargo test`, the same functions work on rows in memory; see
//! [`testing`](crate::testing).

use crate::bytes::integer;
use crate::{Bytes, Error, Result, frame};

pub use crate::range::Range;

#[cfg(target_family = "wasm")]
pub(crate) use crate::imports as rows;
#[cfg(not(target_family = "wasm"))]
pub(crate) use crate::memory as rows;

/// One key and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The key.
    pub key: Vec<u8>,
    /// The value; empty if the scan requested only keys.
    pub value: Vec<u8>,
}

/// One page of a scan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scan {
    /// The rows in ring order, not key order.
    pub rows: Vec<Row>,
    /// The cursor of the next page; `None` if this is the last page. More pages can follow even if
    /// this one has fewer rows than requested.
    pub next: Option<Vec<u8>>,
}

/// Which part of each row a scan copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Projection {
    /// Keys without their values.
    Keys,
    /// Both keys and values are returned.
    Rows,
}

/// The concurrent versions (siblings) of one key, and the causal context that covers them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Object {
    /// The opaque causal context. A write with this context replaces exactly these values.
    pub context: Vec<u8>,
    /// The values, latest first. There are several after concurrent writes.
    pub values: Vec<Vec<u8>>,
}

/// How long a value lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// The value lasts until it is replaced or deleted.
    Unlimited,
    /// The value lasts until this deadline, in milliseconds since 1970 like
    /// [`now_ms`](crate::Context::now_ms). A deadline in the past deletes the key.
    Until(u64),
    /// The new value keeps the deadline of the value that it replaces. If there is no such
    /// deadline, the new value never expires.
    Unchanged,
}

/// The value of `key`, if any. Concurrent versions are resolved by [`MERGE`](crate::Vnode::MERGE).
pub fn get(key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
    let key = key.as_ref();
    match frame::with(|frame| frame.get(key)) {
        Some(answer) => answer,
        None => Ok(rows::get(key)?.map(Bytes::from)),
    }
}

/// The value of `key` as a decimal integer; 0 when there is none.
pub fn get_int(key: impl AsRef<[u8]>) -> Result<i64> {
    get(key)?.map_or(Ok(0), |value| integer(&value))
}

/// Stores `value` under `key` without a deadline, replacing every version that this vnode can see.
pub fn put(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<()> {
    let (key, value) = (key.as_ref(), value.as_ref());
    match frame::with(|frame| frame.put(key, value, Lifetime::Unlimited)) {
        Some(answer) => answer,
        None => rows::put(key, value),
    }
}

/// Like [`put`], but also sets when the value expires. After that deadline the key has no value,
/// and the host frees its space.
pub fn put_for(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, lifetime: Lifetime) -> Result<()> {
    let (key, value) = (key.as_ref(), value.as_ref());
    match frame::with(|frame| frame.put(key, value, lifetime)) {
        Some(answer) => answer,
        None => rows::put_for(key, value, lifetime),
    }
}

/// When `key` expires, in milliseconds since 1970; `None` if it has no value or does not expire.
pub fn deadline(key: impl AsRef<[u8]>) -> Result<Option<u64>> {
    defer_if_batched()?;
    rows::deadline(key.as_ref())
}

/// Removes `key`, and returns whether it had a value.
pub fn delete(key: impl AsRef<[u8]>) -> Result<bool> {
    let key = key.as_ref();
    match frame::with(|frame| frame.delete(key)) {
        Some(answer) => answer,
        None => rows::delete(key),
    }
}

/// Returns the rows after `cursor`, or from the start if it is `None`. The cursor is opaque and
/// stays valid across writes. A coverage command sees only the rows in the requested part of the
/// ring.
///
/// There may be fewer than `limit` rows, or up to 1000 extra rows with the same `{tag}` as the last
/// one. Use [`Scan::next`] to find out whether there are more.
pub fn scan(cursor: Option<&[u8]>, limit: u32, projection: Projection) -> Result<Scan> {
    defer_if_batched()?;
    rows::scan(cursor, limit, projection)
}

/// The number of rows. A coverage command counts only the requested part of the ring. Expired rows
/// may be counted until the host has freed them.
pub fn count() -> Result<u64> {
    defer_if_batched()?;
    rows::count()
}

/// Returns the key prefix for *private rows*, which are hidden from clients and stored together
/// with `key`. `key` may be any bytes.
///
/// Keys with this prefix work in every store function and in a [`Range`], except that [`scan`] and
/// [`count`] skip them. Clients cannot access them, and only the guest removes them. The prefix
/// never changes, so it may be stored.
///
/// ```
/// use guest_sdk::store;
///
/// let index = [&store::private_prefix("odd}key")?[..], b"index"].concat();
/// store::put(&index, "1")?;
/// assert_eq!((store::get_int(&index)?, store::count()?), (1, 0));
/// # Ok::<(), guest_sdk::Error>(())
/// ```
pub fn private_prefix(key: impl AsRef<[u8]>) -> Result<Vec<u8>> {
    defer_if_batched()?;
    rows::private_prefix(key.as_ref())
}

/// Returns every concurrent version of `key` with the causal context. A key that was never written
/// has no values and an empty context.
pub fn get_object(key: impl AsRef<[u8]>) -> Result<Object> {
    defer_if_batched()?;
    rows::get_object(key.as_ref())
}

/// Stores `value`, replacing the versions that `context` covers and keeping all others as siblings.
/// An empty context covers no version.
///
/// Returns the context for the caller's next write. It covers the new version and everything that
/// `context` covered, but no sibling that the caller has not seen.
pub fn put_object(
    key: impl AsRef<[u8]>,
    value: impl AsRef<[u8]>,
    context: impl AsRef<[u8]>,
) -> Result<Vec<u8>> {
    defer_if_batched()?;
    rows::put_object(key.as_ref(), value.as_ref(), context.as_ref())
}

/// If the command is running in the batch interface, marks it to be run again through the typed
/// interface. The batch interface has only the values of the command's declared keys.
pub(crate) fn defer_if_batched() -> Result<(), Error> {
    match frame::with(frame::Frame::defer) {
        Some(deferred) => Err(deferred),
        None => Ok(()),
    }
}
