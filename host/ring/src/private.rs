//! Keys of private rows: extra rows that a guest stores alongside an arbitrary user key.
//!
//! The key of a private row starts with a marker, followed by the row's placement hash. The marker
//! is long enough that no other key starts with it by accident.

/// The prefix of every private row's key. It must never change, because it is part of stored keys.
const MARKER: &[u8] = b"\xff\x1c\xa7\x5e\x93\x0b\xd4\x68\xe2\x71\x8f\xc6";
/// Follows the hash in the key of a [`database_order_row`]. It must never change either.
const DATABASE_ORDER: &[u8] = b"\xfehost:databases";

/// The key prefix of the private rows with this hash.
#[must_use]
pub fn private_prefix(hash: u64) -> Vec<u8> {
    [MARKER, &hash.to_be_bytes()].concat()
}

/// The placement hash embedded in a private row's key; `None` for any other key.
#[inline]
#[must_use]
pub fn private_hash(key: &[u8]) -> Option<u64> {
    let hash = key.strip_prefix(MARKER)?.first_chunk()?;
    Some(u64::from_be_bytes(*hash))
}

/// Whether a key is that of a private row.
#[inline]
#[must_use]
pub fn is_private(key: &[u8]) -> bool {
    private_hash(key).is_some()
}

/// The key of the row that stores `key`, whose hash is `hash`, in a database other than 0. It is a
/// private row, so no client can name it.
#[must_use]
pub fn database_row(hash: u64, database: u8, key: &[u8]) -> Vec<u8> {
    [MARKER, &hash.to_be_bytes(), MARKER, &[database], key].concat()
}

/// The key of the row that has the order of a service's databases, once they have been swapped.
/// `hash` is that of the empty key.
#[must_use]
pub fn database_order_row(hash: u64) -> Vec<u8> {
    [MARKER, &hash.to_be_bytes(), DATABASE_ORDER].concat()
}

/// Whether a key is a [`database_order_row`].
#[inline]
#[must_use]
pub fn is_database_order(key: &[u8]) -> bool {
    key.get(MARKER.len() + 8..) == Some(DATABASE_ORDER) && key.starts_with(MARKER)
}

/// The database and the key that a row stores; `None` for a guest's own private row.
#[inline]
#[must_use]
pub fn database_key(row: &[u8]) -> Option<(u8, &[u8])> {
    let Some((_, rest)) = row
        .strip_prefix(MARKER)
        .and_then(<[u8]>::split_first_chunk::<8>)
    else {
        return Some((0, row));
    };
    let (database, key) = rest.strip_prefix(MARKER)?.split_first()?;
    Some((*database, key))
}
