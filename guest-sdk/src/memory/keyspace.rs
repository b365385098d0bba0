//! The `keyspace` interface of a native build.

use super::range::{prefix_of, private_hash};
use super::{Memory, ROWS, effect, hash};
use crate::bindings::vnode::host::keyspace::Event;
use crate::bindings::vnode::host::types::Error;
use crate::convert;
use crate::effects::Effect;
use crate::store::Projection;

/// Follows the private prefix in the rows of databases other than 0.
const DATABASE: &[u8] = b"\xffdatabase:";
/// The hash of the rows that every command may access.
pub(super) const RANGE_HASH: u64 = 0;

pub(crate) fn database() -> u8 {
    ROWS.with_borrow(|memory| memory.database)
}

pub(crate) fn select(database: u8) -> Result<(), Error> {
    ROWS.with_borrow_mut(|memory| {
        if database >= memory.server.databases {
            return Err(convert::error("the database does not exist".into()));
        }
        memory.database = database;
        Ok(())
    })
}

#[allow(clippy::unnecessary_wraps, reason = "the signature of the import")]
pub(crate) fn order() -> Result<Vec<u8>, Error> {
    Ok(ROWS.with_borrow(Memory::order))
}

pub(crate) fn swap(first: u8, second: u8) -> Result<(), Error> {
    let (mut order, current) = (order()?, database());
    if !is_single() || usize::from(first.max(second)) >= order.len() {
        let why = "a swap needs single placement, and two databases that exist";
        return Err(convert::error(why.into()));
    }
    let number = order.iter().position(|database| *database == current);
    order.swap(first.into(), second.into());
    super::put(&order_key(), &order).map_err(convert::error)?;
    select(*number.and_then(|at| order.get(at)).unwrap_or(&current))
}

fn order_key() -> Vec<u8> {
    [&range_prefix(), &b"\xfedatabases"[..]].concat()
}

pub(crate) fn is_single() -> bool {
    ROWS.with_borrow(|memory| memory.is_single)
}

pub(crate) fn range_prefix() -> Vec<u8> {
    prefix_of(RANGE_HASH)
}

pub(crate) fn stored_bytes() -> u64 {
    ROWS.with_borrow(|memory| memory.committed_bytes())
}

/// Clears everything in one page.
pub(crate) fn clear(_: Option<&[u8]>, every_database: bool) -> Result<Option<Vec<u8>>, Error> {
    let (current, count) = ROWS.with_borrow(|memory| (memory.database, memory.server.databases));
    for database in (0..count).filter(|database| every_database || *database == current) {
        select(database)?;
        let page = super::scan(None, u32::MAX, Projection::Keys).map_err(convert::error)?;
        for row in page.rows {
            super::delete(&row.key).map_err(convert::error)?;
        }
    }
    select(current).map(|()| None)
}

pub(crate) fn count(_: Event) {}

pub(crate) fn wait_with(timeout_ms: u64, _: &[Vec<u8>]) -> Result<(), Error> {
    effect(Effect::Wait(timeout_ms)).map_err(convert::error)
}

impl Memory {
    fn order(&self) -> Vec<u8> {
        let stored = self.get(&order_key());
        stored.unwrap_or_else(|| (0..self.server.databases).collect())
    }

    /// Selects the database that clients know by this number.
    pub(crate) fn enter_database(&mut self, number: u8) {
        self.database = *self.order().get(usize::from(number)).unwrap_or(&number);
    }

    /// The key of the row that stores `key` in the current database.
    pub(super) fn row_key(&self, key: &[u8]) -> Vec<u8> {
        match self.database == 0 || private_hash(key).is_some() {
            true => key.to_vec(),
            false => [&prefix_of(hash(key)), DATABASE, &[self.database], key].concat(),
        }
    }

    /// The key that a row stores, if it belongs to the current database.
    pub(super) fn client_key<'a>(&self, row: &'a [u8]) -> Option<&'a [u8]> {
        let Some(hash) = private_hash(row) else {
            return (self.database == 0).then_some(row);
        };
        let rest = row
            .strip_prefix(&*prefix_of(hash))?
            .strip_prefix(DATABASE)?;
        rest.strip_prefix(&[self.database])
    }

    fn committed_bytes(&self) -> u64 {
        let size = |(place, object): (&super::Place, &super::object::Object)| {
            let first_undo = self.undo.iter().find(|(written, _)| written == place);
            let committed = first_undo.map_or(Some(object), |(_, before)| before.as_ref());
            let values = committed
                .into_iter()
                .flat_map(|one| one.values(self.now_ms));
            values
                .map(|value| place.1.len() + value.len())
                .sum::<usize>()
        };
        self.rows.iter().map(size).sum::<usize>() as u64
    }
}
