//! The rows of this vnode: durable bytes under keys, kept, replicated, handed off and repaired by the host.
//!
//! A command is a transaction. It sees its own writes at once; they are kept as a whole when it returns `Ok` and
//! forgotten otherwise.
//!
//! A key is stored where it hashes to, so a command may write its own keys, and others with the same `{tag}`
//! (`{user:1}:name` and `{user:1}:mail` live together).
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
    /// Its value; empty when the scan asked for keys only.
    pub value: Vec<u8>,
}

/// One page of a scan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scan {
    /// Rows in the order of the ring, not of their keys.
    pub rows: Vec<Row>,
    /// Where the next page starts; none when this was the last. Only this tells whether there are more rows.
    pub next: Option<Vec<u8>>,
}

/// Which part of each row a scan copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Projection {
    /// Keys alone.
    Keys,
    /// Keys and values.
    Rows,
}

/// All versions of one key that no other version replaces, and the causal context that covers them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Object {
    /// Opaque. A write that carries it replaces exactly what was seen here.
    pub context: Vec<u8>,
    /// The values, latest first; more than one when writers did not know of each other.
    pub values: Vec<Vec<u8>>,
}

/// How long a value lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// Until it is replaced or deleted.
    Unlimited,
    /// Until this deadline, in milliseconds since 1970 like [`now_ms`](crate::Context::now_ms). One
    /// that has passed deletes the key.
    Until(u64),
    /// As long as the value that it replaces; unlimited if there is none.
    Unchanged,
}

/// The value of `key`, or none. Of concurrent versions it is what [`MERGE`](crate::Vnode::MERGE) makes of them.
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

/// [`put`] with a lifetime. From its deadline on the key has no value, and the host frees its
/// space.
pub fn put_for(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, lifetime: Lifetime) -> Result<()> {
    let (key, value) = (key.as_ref(), value.as_ref());
    match frame::with(|frame| frame.put(key, value, lifetime)) {
        Some(answer) => answer,
        None => rows::put_for(key, value, lifetime),
    }
}

/// When `key` expires, in milliseconds since 1970; none if it has no value, or one that lasts.
pub fn deadline(key: impl AsRef<[u8]>) -> Result<Option<u64>> {
    beyond_frame()?;
    rows::deadline(key.as_ref())
}

/// Removes `key`; says whether it had a value.
pub fn delete(key: impl AsRef<[u8]>) -> Result<bool> {
    let key = key.as_ref();
    match frame::with(|frame| frame.delete(key)) {
        Some(answer) => answer,
        None => rows::delete(key),
    }
}

/// The rows after `cursor` (none is the start). The cursor is opaque and stays good whatever is written meanwhile. In a
/// coverage command only rows of the asked part of the ring appear.
///
/// There may be fewer rows than `limit`, and up to 1000 more of keys with the same `{tag}` as the last one; only
/// [`Scan::next`] tells whether there are more.
pub fn scan(cursor: Option<&[u8]>, limit: u32, projection: Projection) -> Result<Scan> {
    beyond_frame()?;
    rows::scan(cursor, limit, projection)
}

/// Number of rows; in a coverage command, of the asked part of the ring. Expired rows may count
/// until the host has freed them.
pub fn count() -> Result<u64> {
    beyond_frame()?;
    rows::count()
}

/// The prefix of the *private rows* of the tag of `key`, which may be any bytes.
///
/// Keys that start with it are stored with `key` and work everywhere, also in a [`Range`]. But
/// [`scan`] and [`count`] leave them out, and clients cannot name them. Only the guest removes
/// them. The prefix never changes, so it may be stored.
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
    beyond_frame()?;
    rows::private_prefix(key.as_ref())
}

/// Every concurrent version of `key` with its causal context; for a key never written, no values and an empty context.
pub fn get_object(key: impl AsRef<[u8]>) -> Result<Object> {
    beyond_frame()?;
    rows::get_object(key.as_ref())
}

/// Stores `value` so that it replaces the versions that `context` covers and stands beside all others; an empty
/// context covers none. Answers the context for the caller's next write: it covers the new version and what `context`
/// covered, and no value beside it that the caller has not seen.
pub fn put_object(
    key: impl AsRef<[u8]>,
    value: impl AsRef<[u8]>,
    context: impl AsRef<[u8]>,
) -> Result<Vec<u8>> {
    beyond_frame()?;
    rows::put_object(key.as_ref(), value.as_ref(), context.as_ref())
}

/// Defers the command when it runs in the batch door, where only the values of its declared keys are at hand.
pub(crate) fn beyond_frame() -> Result<(), Error> {
    match frame::with(frame::Frame::defer) {
        Some(deferred) => Err(deferred),
        None => Ok(()),
    }
}
