//! The internal commands by which the host checks and repairs tables, and keeps shared indexes.

use std::collections::BTreeMap;

use super::Entry;
use super::query::Selection;
use crate::app::types::Describe;
use crate::app::{Commands, Policy};
use crate::table::definition::{
    Reader, answer, converse, declare, declare_stored, unexpected, with_current_names,
};
use crate::table::{Record, Table, host, reader, wit};
use crate::{Command, CommandSpec, Reply, Result, json};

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
    crate::read(reader::COMMAND)
        .arity(-4)
        .key(1)
        .syntax("key table operation [argument ...]")
        .summary("Read a table for a procedure"),
];

const POLICIES: &[Policy] = &[
    Policy::of("INDEX.NAMES").internal(),
    Policy::of("INDEX.FILL").internal(),
    Policy::of("INDEX.SET").internal(),
    Policy::of("INDEX.READ").internal(),
    Policy::of(reader::COMMAND).internal(),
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
        handlers: &[names::<Self>, fill::<Self>, set, read, |command| {
            reader::serve(Self::ALL, command)
        }],
        tables: Self::ALL,
    };
}

/// A table that the host checks and repairs.
#[derive(Debug)]
pub struct Indexed {
    pub(crate) name: &'static str,
    pub(crate) indexes: fn() -> Vec<&'static str>,
    pub(crate) record: Describe,
    pub(crate) renamed: &'static [(&'static str, &'static str)],
    declare: fn() -> String,
    reader: Reader,
    /// Like those two, for records with the stored names of their fields.
    pub(crate) declare_stored: fn() -> String,
    pub(crate) stored_reader: Reader,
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
            renamed: R::RENAMED,
            declare: declare::<R>,
            reader: answer::<R>,
            declare_stored: declare_stored::<R>,
            stored_reader: |json, index| answer::<R>(&with_current_names::<R>(json), index),
        }
    }
}

fn names<T: IndexedTables>(_: &Command) -> Result<Reply> {
    let names = Vec::from_iter(T::ALL.iter().flat_map(|table| {
        let indexes = (table.indexes)().into_iter();
        indexes.map(|index| host::stored_name(table.name, index))
    }));
    json::encode(&names).map(Reply::bulk)
}

fn fill<T: IndexedTables>(command: &Command) -> Result<Reply> {
    let (entity, cursor, mode) = (command.bytes(1)?, command.text(2)?, command.text(3)?);
    let tables = Vec::from_iter(T::ALL.iter().map(|table| (table.declare)()));
    let readers = Vec::from_iter(T::ALL.iter().map(|table| table.reader));
    match converse(&readers, &|answers| {
        host::repair(entity, &tables, cursor, mode, answers)
    })? {
        wit::Reply::Cursor(cursor) => Ok(Reply::bulk(cursor)),
        _ => unexpected(),
    }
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
