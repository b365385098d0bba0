//! Commands on a whole database, and between databases.

use guest_sdk::prelude::*;
use guest_sdk::{Details, server};

use super::flag;
use super::scan::Filter;
use crate::notify::{self, Class};
use crate::options::Options;
use crate::random::Random;
use crate::storage::{Head, reclaim};
use crate::table::{Definition, paged, write};
use crate::{DATABASES, glob, nested, number, settings};

pub(super) const COMMANDS: &[Definition] = &[
    paged(coverage("KEYS").arity(2).concat(), keys).doc("pattern", "List the keys that match"),
    paged(coverage("SCAN").arity(-2).cursor(), scan).doc(
        "cursor [MATCH pattern] [COUNT count] [TYPE type]",
        "List keys page by page",
    ),
    paged(coverage("DBSIZE").arity(1).sum(), dbsize).doc("", "Count the keys"),
    paged(coverage("RANDOMKEY").arity(1).all_ok(), randomkey).doc("", "Get some key"),
    paged(coverage_write("FLUSHDB").arity(-1).all_ok(), |c, cursor| {
        flush(c, cursor, false)
    })
    .doc("[ASYNC | SYNC]", "Delete the keys of this database"),
    paged(
        coverage_write("FLUSHALL").arity(-1).all_ok(),
        |c, cursor| flush(c, cursor, true),
    )
    .doc("[ASYNC | SYNC]", "Delete the keys of all databases"),
    write("MOVE", 3, move_key).doc("key database", "Move a key to another database"),
    write("SWAPDB", 3, swapdb)
        .found_by(Details::NONE)
        .doc("database database", "Exchange the keys of two databases"),
];

pub(super) const SAME_OBJECT: &str = "source and destination objects are the same";
const OUT_OF_RANGE: &str = "DB index is out of range";
const KEYS_PER_PAGE: u32 = 1000;
/// How much one page of a flush frees itself. Timers free the rest.
const FREED_BYTES_MAX: u64 = 16 << 20;
/// How many pages of rows one SCAN reads to find its count of keys.
const SCAN_STEPS_MAX: usize = 64;
/// The number of keys that RANDOMKEY reads from a ring range before it picks one of them.
const RANDOM_CANDIDATES: u32 = 100;

fn checked(index: i32) -> Result<u8> {
    u8::try_from(index).ok().filter(|index| *index < DATABASES).ok_or_else(|| OUT_OF_RANGE.into())
}

/// The database that clients know by this number.
pub(crate) fn parse(index: &[u8]) -> Result<u8> {
    let index = i32::try_from(number::integer(index)?);
    let index = index.map_err(|_| number::out_of_range(i32::MIN.into(), i32::MAX.into()))?;
    let database = server::order()?.get(usize::from(checked(index)?)).copied();
    database.ok_or_else(|| OUT_OF_RANGE.into())
}

/// Calls `run` in another database. A script continues in its own, even after an error.
pub(super) fn within<T>(database: u8, run: impl FnOnce() -> Result<T>) -> Result<T> {
    let own = server::database()?;
    server::select(database)?;
    let result = run();
    server::select(own)?;
    result
}

fn keys(command: &Command, cursor: Option<&[u8]>) -> Result<Page> {
    let pattern = command.bytes(1)?;
    let scan = store::scan(cursor, KEYS_PER_PAGE, Projection::Keys)?;
    let keys = scan.rows.into_iter().map(|row| row.key);
    Ok(Page::new(
        keys.filter(|key| glob::matches(pattern, key)),
        scan.next,
    ))
}

fn scan(command: &Command, cursor: Option<&[u8]>) -> Result<Page> {
    let filter = Filter::for_keys(command)?;
    let projection = if filter.kind.is_some() {
        Projection::Rows
    } else {
        Projection::Keys
    };
    let limit = filter.count.try_into().unwrap_or(u32::MAX);
    let mut scan = store::scan(cursor, limit, projection)?;
    // The limit also counts pages of collections, scripts and the keys of other databases.
    for _ in 1..SCAN_STEPS_MAX {
        let Some(next) = scan
            .next
            .as_deref()
            .filter(|_| scan.rows.len() < filter.count.min(KEYS_PER_PAGE as usize))
        else {
            break;
        };
        let more = store::scan(Some(next), limit, projection)?;
        scan.rows.extend(more.rows);
        scan.next = more.next;
    }
    let has_type = |row: Vec<u8>| {
        let name = Head::decode(row.into()).map_or("", |head| head.kind.name());
        filter.kind.is_none_or(|wanted| wanted.eq_ignore_ascii_case(name.as_bytes()))
    };
    let rows = scan.rows.into_iter().filter(|row| filter.matches(&row.key));
    Ok(Page::new(
        rows.filter_map(|row| has_type(row.value).then_some(row.key)),
        scan.next,
    ))
}

fn dbsize(_: &Command, _: Option<&[u8]>) -> Result<Page> {
    Ok(Page::last([
        i64::try_from(store::count()?).unwrap_or(i64::MAX)
    ]))
}

/// Runs RANDOMKEY on one range of the ring. Each non-empty range returns one random key, and the
/// host replies with the first key returned.
fn randomkey(command: &Command, cursor: Option<&[u8]>) -> Result<Page> {
    let scan = store::scan(cursor, RANDOM_CANDIDATES, Projection::Keys)?;
    let chosen = Random::new(command).below(scan.rows.len());
    let key = scan.rows.into_iter().nth(chosen).map(|row| row.key);
    let next = scan.next.filter(|_| key.is_none());
    // Only the range that the host visits last replies nil if it has no key. Other empty ranges
    // reply with nothing, so the client gets nil only if every range is empty.
    if key.is_none() && next.is_none() && (command.context().partition == 0 || server::is_single()?)
    {
        return Ok(Page::last([Reply::Nil]));
    }
    Ok(Page::new(key, next))
}

/// Deletes the main row of each key. The timer of each large collection deletes its pages later.
fn flush(command: &Command, cursor: Option<&[u8]>, every_database: bool) -> Result<Page> {
    let mut options = Options::new(command, 1);
    options.choice(&[("ASYNC", ()), ("SYNC", ())]);
    options.finish()?;
    if settings::current().maxmemory == 0 {
        return Ok(Page::new(
            [Reply::ok()],
            Head::clear(cursor, every_database)?,
        ));
    }
    // Under a limit, writes would be refused until the timers have freed the pages of collections.
    // A page of rows ends at the same place in every database.
    let (own, mut next, mut freed) = (server::database()?, None, 0);
    for database in (0..DATABASES).filter(|database| every_database || *database == own) {
        next = within(database, || {
            let scan = store::scan(cursor, KEYS_PER_PAGE, Projection::Keys)?;
            for row in &scan.rows {
                if freed < FREED_BYTES_MAX {
                    freed += reclaim::erase_pages(&row.key)?;
                }
                Head::detach(&row.key)?;
            }
            Ok(scan.next)
        })?;
    }
    Ok(Page::new([Reply::ok()], next))
}

fn move_key(command: &Command) -> Result<Reply> {
    let (key, database) = (command.bytes(1)?, parse(command.bytes(2)?)?);
    if database == server::database()? {
        return Err(SAME_OBJECT.into());
    }
    let head = match Head::get(command, key)? {
        Some(head) if !within(database, || Head::exists(command, key))? => head,
        _ => return Ok(flag(false)),
    };
    Head::detach(key)?;
    within(database, || head.attach(command, key))?;
    notify::event(Class::Generic, "move_from", key)?;
    within(database, || notify::event(Class::Generic, "move_to", key))?;
    Ok(flag(true))
}

fn swapdb(command: &Command) -> Result<Reply> {
    let index = |position, which: &str| {
        let index =
            number::integer(command.bytes(position)?).ok().and_then(|index| index.try_into().ok());
        index.ok_or_else(|| Error::err(format!("invalid {which} DB index")))
    };
    let (first, second) = (index(1, "first")?, index(2, "second")?);
    let (first, second) = (checked(first)?, checked(second)?);
    nested::require_single("SWAPDB")?;
    server::swap(first, second).map(|()| Reply::ok())
}
