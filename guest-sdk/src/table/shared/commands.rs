//! The internal commands of a guest that has listed its tables with indexes.

use std::collections::BTreeMap;

use super::Entry;
use super::query::Selection;
use crate::app::types::Describe;
use crate::app::{Commands, Policy};
use crate::effects::{self, Call};
use crate::store::Range;
use crate::table::{Record, Table};
use crate::{Command, CommandSpec, Reply, Result, hex, json};

/// The number of rows and messages after which a step ends.
const STEP_WORK: u32 = 100;

const SPECS: &[CommandSpec] = &[
    crate::read("INDEX.NAMES")
        .arity(2)
        .key(1)
        .syntax("key")
        .summary("List the indexes"),
    crate::write("INDEX.FILL")
        .arity(4)
        .key(1)
        .syntax("key cursor mode")
        .summary("Fill an entity's indexes"),
    crate::write("INDEX.SET")
        .arity(4)
        .key(1)
        .syntax("key entity changes")
        .summary("Update a shared index"),
    crate::read("INDEX.READ")
        .arity(3)
        .key(1)
        .syntax("key selection")
        .summary("Read a shared index"),
];

const POLICIES: &[Policy] = &[
    Policy::of("INDEX.NAMES").internal(),
    Policy::of("INDEX.FILL").internal(),
    Policy::of("INDEX.SET").internal(),
    Policy::of("INDEX.READ").internal(),
];

/// Lists the types of records, for [`App::indexes`](crate::app::App::indexes):
/// `indexes![Book, Loan]`. A rollout knows the fields of those that derive `JsonSchema`.
#[macro_export]
macro_rules! indexes {
    ($($record:ty),+ $(,)?) => {{
        struct Listed;

        impl $crate::table::IndexedTables for Listed {
            const ALL: &'static [$crate::table::Indexed] = &[$(
                $crate::table::Indexed::of::<$record>($crate::describe_types!(() -> $record))
            ),+];
        }

        <Listed as $crate::table::IndexedTables>::COMMANDS
    }};
}

/// Gives the tables of [`indexes!`](crate::indexes) to the handlers, which capture nothing.
pub trait IndexedTables: Sized {
    /// The tables.
    const ALL: &'static [Indexed];
    /// The commands for them.
    const COMMANDS: Commands = Commands {
        specs: SPECS,
        policies: POLICIES,
        handlers: &[names::<Self>, fill::<Self>, set, read],
        tables: Self::ALL,
    };
}

/// Goes on with an entity from a primary key, within the work that is left. Returns the key at
/// which it has stopped.
type Stage = fn(&[u8], &[u8], &mut u32) -> Result<Option<Vec<u8>>>;

/// A table whose indexes the host fills.
#[derive(Debug)]
pub struct Indexed {
    pub(crate) name: &'static str,
    pub(crate) indexes: fn() -> Vec<&'static str>,
    pub(crate) record: Describe,
    stages: [Stage; 3],
}

impl Indexed {
    /// The table of these records.
    pub const fn of<R: Record>(record: Describe) -> Indexed {
        Indexed {
            name: R::TABLE,
            record,
            indexes: || {
                let own = R::INDEXES.iter().map(|one| one.definition().name);
                own.chain(R::SHARED.iter().map(|one| one.name())).collect()
            },
            stages: [fill_own::<R>, share::<R, true>, share::<R, false>],
        }
    }
}

fn fill_own<R: Record>(entity: &[u8], _: &[u8], _: &mut u32) -> Result<Option<Vec<u8>>> {
    match Table::<R>::of(entity)?.fill_indexes() {
        // The index is complete, and the log names the duplicates.
        Err(error) if error.code() == "CONFLICT" => Ok(None),
        is_done => Ok((!is_done?).then(Vec::new)),
    }
}

/// Visits the records, or else the rows that say what was sent, whose records may be gone.
fn share<R: Record, const RECORDS: bool>(
    entity: &[u8],
    from: &[u8],
    work: &mut u32,
) -> Result<Option<Vec<u8>>> {
    let table = Table::<R> {
        shared_as: entity.to_vec(),
        ..Table::of(entity)?
    };
    let prefix = match RECORDS {
        true if R::SHARED.is_empty() => return Ok(None),
        true => table.layout.record(&[]),
        false => table.layout.shared(&[]),
    };
    for row in Range::prefix(&prefix)
        .at_least([&prefix, from].concat())
        .limit(*work + 1)
        .keys()?
    {
        let key = row.get(prefix.len()..).unwrap_or_default();
        if *work == 0 {
            return Ok(Some(key.to_vec()));
        }
        *work = work.saturating_sub(1 + table.share(key, table.read(key)?.as_ref())?);
    }
    Ok(None)
}

fn names<T: IndexedTables>(_: &Command) -> Result<Reply> {
    let names = Vec::from_iter(T::ALL.iter().flat_map(|table| {
        (table.indexes)()
            .into_iter()
            .map(|index| format!("{}.{index}", table.name))
    }));
    json::encode(&names).map(Reply::bulk)
}

/// The cursor is the number of a stage, a colon and a primary key in hexadecimal.
fn fill<T: IndexedTables>(command: &Command) -> Result<Reply> {
    let (entity, mut work) = (command.bytes(1)?, STEP_WORK);
    let (first, from) = command.text(2)?.split_once(':').unwrap_or_default();
    let mut from = hex::decode(from).unwrap_or_default();
    let stages = T::ALL.iter().flat_map(|table| table.stages).enumerate();
    for (number, stage) in stages.skip(first.parse().unwrap_or(0)) {
        if let Some(next) = stage(entity, &std::mem::take(&mut from), &mut work)? {
            let cursor = format!("{number}:{}", hex::encode(&next));
            if command.is(3, "all") {
                effects::send(Call::new("INDEX.FILL").arg(entity).arg(&cursor).arg("all"))?;
            }
            return Ok(Reply::bulk(cursor));
        }
    }
    Ok(Reply::bulk(""))
}

fn set(command: &Command) -> Result<Reply> {
    let table = Table::<Entry>::of(command.bytes(1)?)?;
    let changes: BTreeMap<String, Option<String>> = json::decode(command.bytes(3)?)?;
    for (position, record) in changes {
        let entity = String::from_utf8_lossy(command.bytes(2)?).into_owned();
        match record {
            Some(record) => table.put(&Entry {
                position,
                entity,
                record,
            })?,
            None => table.delete(&position)?,
        };
    }
    Ok(Reply::Nil)
}

fn read(command: &Command) -> Result<Reply> {
    let selection: Selection = json::decode(command.bytes(2)?)?;
    json::encode(&selection.read(&Table::of(command.bytes(1)?)?)?).map(Reply::bulk)
}
