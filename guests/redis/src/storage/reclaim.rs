//! Deletes the pages of collections that no longer exist.
//!
//! SET, expiry and FLUSHALL remove a collection's head row but leave its pages behind. To find such
//! pages, every collection with pages has an owner row, which records the collection's key. A timer
//! periodically checks whether that key still refers to the pages.

use guest_sdk::prelude::*;
use guest_sdk::server;
use guest_sdk::store::Range;

use super::Head;
use super::codec::{Reader, corrupt, put_bytes, put_number};
use super::head::begin_write;
use crate::{nested, settings};

const CHECK_AFTER_MS_MIN: u64 = 5_000;
const CHECK_AFTER_MS_MAX: u64 = 3_600_000;
const PAGES_PER_STEP: u32 = 256;
const ERASED_PAGES_MAX: u32 = 10_000;
/// Starts an owner row in a database other than 0. Release 0.1.1 cannot decode such a row, so after
/// a rollback it leaves those pages alone.
const IN_DATABASE: &[u8] = &[0xff; 11];
/// What the host stores for a row besides its key and value.
const ROW_OVERHEAD_BYTES: usize = 40;

/// The row that records which collection owns a set of pages. The row's key is the common prefix of
/// the page keys, so the row sorts just before the pages.
struct Owner {
    database: u8,
    created_ms: u64,
    /// The key of the collection at the time when the key prefix of its pages was derived. A rename
    /// does not change it.
    origin: Vec<u8>,
    /// The collection's current key.
    key: Vec<u8>,
    /// The key of the last deleted page. The next RECLAIM call resumes after this key.
    deleted_to: Vec<u8>,
}

impl Owner {
    fn get(prefix: &[u8]) -> Result<Option<Self>> {
        Ok(store::get(prefix)?.and_then(|row| {
            let in_database = row.strip_prefix(IN_DATABASE).and_then(<[u8]>::split_first);
            let (database, row) = in_database.unwrap_or((&0, &row));
            let mut row = Reader(row);
            Some(Self {
                database: *database,
                created_ms: row.number()?,
                origin: row.bytes()?.to_vec(),
                key: row.bytes()?.to_vec(),
                deleted_to: row.bytes()?.to_vec(),
            })
        }))
    }

    fn put(&self, prefix: &[u8]) -> Result<()> {
        let mut row = match self.database {
            0 => Vec::new(),
            database => [IN_DATABASE, &[database]].concat(),
        };
        put_number(&mut row, self.created_ms);
        for field in [&self.origin, &self.key, &self.deleted_to] {
            put_bytes(&mut row, field);
        }
        store::put(prefix, row)
    }

    /// Whether `prefix` has the form of the private key prefixes that [`register`] allocates.
    /// Clients cannot write private keys, so a match proves that no client forged this `Owner` row.
    fn is_genuine(&self, prefix: &[u8]) -> Result<bool> {
        let id = prefix.strip_prefix(store::private_prefix(&self.origin)?.as_slice());
        Ok(id.is_some_and(|id| id.len() == size_of::<u64>()))
    }
}

/// Allocates a key prefix for the pages of the collection at `key`. Writes a row that records which
/// key owns the pages, and starts the timer that deletes the pages once they are unused.
pub(super) fn register(command: &Command, key: &[u8]) -> Result<Vec<u8>> {
    let (private, context) = (store::private_prefix(key)?, command.context());
    let mut id = context.seed;
    let prefix = loop {
        let prefix = [&private[..], &id.to_be_bytes()].concat();
        if store::get(&prefix)?.is_none() {
            break prefix;
        }
        id = id.wrapping_add(1);
    };
    let owner = Owner {
        database: server::database()?,
        created_ms: context.now_ms,
        origin: key.to_vec(),
        key: key.to_vec(),
        deleted_to: prefix.clone(),
    };
    owner.put(&prefix)?;
    schedule(command, &prefix, context.now_ms + CHECK_AFTER_MS_MIN)?;
    Ok(prefix)
}

/// Deletes the bookkeeping row and the cleanup timer of a key prefix, after all pages with that
/// prefix have been deleted.
pub(super) fn unregister(prefix: &[u8]) -> Result<()> {
    store::delete(prefix)?;
    effects::cancel_timer(prefix)
}

/// Records that the collection whose pages have this `prefix` is now stored under `key`, in
/// the current database.
pub(super) fn transfer(prefix: &[u8], key: &[u8]) -> Result<()> {
    let owner = Owner::get(prefix)?.ok_or_else(corrupt)?;
    Owner {
        database: server::database()?,
        key: key.to_vec(),
        ..owner
    }
    .put(prefix)
}

/// Schedules a RECLAIM timer for the pages under `prefix`.
pub(super) fn schedule(command: &Command, prefix: &[u8], due_ms: u64) -> Result<()> {
    effects::set_timer(
        prefix,
        due_ms,
        nested::timer_call(command, "RECLAIM").arg(prefix),
    )
}

/// Deletes `key`, and returns roughly how many stored bytes that frees.
pub(crate) fn erase(command: &Command, key: &[u8]) -> Result<u64> {
    let bytes = erase_pages(key)?;
    Head::delete(command, key).map(|_| bytes)
}

/// Deletes the first pages of `key`, which the caller must delete too. Returns roughly how many
/// stored bytes both free.
pub(crate) fn erase_pages(key: &[u8]) -> Result<u64> {
    let row = store::get(key)?.unwrap_or_default();
    let mut bytes = (key.len() + row.len() + ROW_OVERHEAD_BYTES) as u64;
    if let Some(prefix) = Head::decode(row).as_ref().and_then(Head::prefix) {
        begin_write();
        // The pages are counted as stored until they are gone, which would evict further keys.
        for page in Range::prefix(prefix).above(prefix).limit(ERASED_PAGES_MAX).rows()? {
            bytes += (page.key.len() + page.value.len() + ROW_OVERHEAD_BYTES) as u64;
            store::delete(page.key)?;
        }
    }
    Ok(bytes)
}

/// `RECLAIM key prefix`, the timer's command. Replies with the number of pages that it deleted.
pub(crate) fn run(command: &Command) -> Result<Reply> {
    let (prefix, now_ms) = (command.bytes(2)?, command.context().now_ms);
    // A client can call RECLAIM with any bytes as the prefix. Ignore a prefix of the wrong length
    // without reading it, because it would usually hash to a range that this command cannot access.
    if prefix.len() != store::private_prefix(command.bytes(1)?)?.len() + size_of::<u64>() {
        return Ok(Reply::int(0));
    }
    let mut owner = match Owner::get(prefix)? {
        Some(owner) if owner.is_genuine(prefix)? => owner,
        _ => return Ok(Reply::int(0)),
    };
    server::select(owner.database)?;
    if let Some(head) = Head::get(command, &owner.key)?.filter(|head| head.prefix() == Some(prefix))
    {
        // Check again later whether the collection has been deleted. Older collections are checked
        // less often, because they are less likely to be deleted.
        // Under `maxmemory`, unused pages would take the room of keys.
        let is_limited = settings::current().maxmemory > 0;
        let age_ms = if is_limited {
            0
        } else {
            now_ms.saturating_sub(owner.created_ms)
        };
        let due_ms = now_ms + (age_ms / 2).clamp(CHECK_AFTER_MS_MIN, CHECK_AFTER_MS_MAX);
        schedule(
            command,
            prefix,
            due_ms.min(head.deadline.unwrap_or(u64::MAX)),
        )?;
        return Ok(Reply::int(0));
    }
    let pages = Range::prefix(prefix).above(&owner.deleted_to).limit(PAGES_PER_STEP).keys()?;
    for page in &pages {
        store::delete(page)?;
    }
    match pages.get(PAGES_PER_STEP as usize - 1) {
        Some(last) => {
            owner.deleted_to.clone_from(last);
            owner.put(prefix)?;
            schedule(command, prefix, now_ms)?;
        }
        None => unregister(prefix)?,
    }
    Ok(Reply::count(pages.len()))
}
