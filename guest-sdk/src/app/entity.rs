//! Entities, and what the macro `entity!` needs at run time.

use serde::de::DeserializeOwned;

use super::values::{self, Returns};
use super::{App, Policy};
use crate::effects::Call;
use crate::procedure::{Pending, decode_json};
use crate::store::defer_if_batched;
use crate::table::{Page, Record, Table, TableReader};
use crate::{Command, CommandSpec, Error, Reply, Result};

const COMMANDS_MAX: usize = 256;

/// A group of rows that its commands change atomically, one command at a time.
/// [`entity!`](crate::entity) implements it.
pub trait Entity: Sized {
    /// What a key looks like, for error messages.
    #[doc(hidden)]
    const KEY_EXAMPLE: &'static str;

    /// The key by which the entity's commands are routed.
    fn key(&self) -> String;

    /// The entity with this key, if it is one of this type.
    fn from_key(key: &str) -> Option<Self>;

    /// One of the entity's tables. Only the entity's own commands can use it.
    fn table<R: Record>(&self) -> Result<Table<R>> {
        Table::of(self.key())
    }

    /// Reads one of the entity's tables from a procedure or a route. The table must be in
    /// [`App::indexes`]. Needs host 0.1.4.
    fn reader<R: Record>(&self) -> TableReader<R> {
        TableReader::of(self.key())
    }

    /// Lists up to 1000 entities of this type, in no useful order. A page may be short although more
    /// follow. For a procedure that is no live query; needs host 0.1.3.
    fn list(cursor: Option<String>, limit: u32) -> Pending<Page<Self>> {
        #[derive(serde::Deserialize)]
        struct Keys {
            keys: Vec<String>,
            next: Option<String>,
        }
        let prefix = Self::KEY_EXAMPLE
            .strip_suffix("ID")
            .unwrap_or(Self::KEY_EXAMPLE);
        let call = Call::new("ENTITY.LIST")
            .arg(prefix)
            .arg(cursor.unwrap_or_default());
        Pending::command(Ok(call.arg(limit.to_string())), |reply| {
            let Keys { keys, next } = decode_json(reply)?;
            let own = |key: &String| Self::from_key(key).filter(|entity| entity.key() == *key);
            let rows = keys.iter().filter_map(own).collect();
            Ok(Page { rows, next })
        })
    }

    /// Waits until the entity's writes so far are in all [shared indexes](crate::table::SharedIndex).
    /// The result is false if that takes over five seconds, as it may during a backup.
    fn indexed(&self) -> Pending<bool> {
        Pending::json(Ok(Call::new("INDEX.SYNC").arg(self.key())))
    }
}

/// The commands of one type of entity.
#[derive(Clone, Copy, Debug)]
pub struct Commands {
    #[doc(hidden)]
    pub specs: &'static [CommandSpec],
    #[doc(hidden)]
    pub policies: &'static [Policy],
    /// Runs the command that has this position in `specs`.
    #[doc(hidden)]
    pub handlers: &'static [fn(&Command) -> Result<Reply>],
    /// The tables that these commands maintain.
    #[doc(hidden)]
    pub tables: &'static [crate::table::Indexed],
}

/// The commands of all entities in one list, built at compile time.
#[derive(Debug)]
pub struct SpecTable([CommandSpec; COMMANDS_MAX], usize);

impl SpecTable {
    const fn append(&mut self, specs: &[CommandSpec]) {
        assert!(
            self.1 + specs.len() <= COMMANDS_MAX,
            "a guest may have at most 256 commands"
        );
        let free = self.0.split_at_mut(self.1).1;
        free.split_at_mut(specs.len()).0.copy_from_slice(specs);
        self.1 += specs.len();
    }

    /// The commands in the table.
    pub const fn as_slice(&self) -> &[CommandSpec] {
        self.0.split_at(self.1).0
    }
}

impl App {
    /// The commands of all entities, for [`Vnode::COMMANDS`](crate::Vnode::COMMANDS).
    #[doc(hidden)]
    pub const fn specs(&self) -> SpecTable {
        let (mut table, mut entities) =
            (SpecTable([crate::any(""); COMMANDS_MAX], 0), self.entities);
        while let [first, rest @ ..] = entities {
            table.append(first.specs);
            entities = rest;
        }
        if let Some(indexes) = self.indexes {
            table.append(indexes.specs);
        }
        table
    }

    /// Runs a command of [`App::specs`].
    #[doc(hidden)]
    pub fn dispatch(&self, command: &Command) -> Result<Reply> {
        defer_if_batched()?;
        let mut handlers = self.all_commands().flat_map(|entity| entity.handlers);
        handlers
            .nth(command.index())
            .map_or_else(|| command.unknown(), |run| run(command))
    }
}

/// The entity that a command is addressed to. Each entity has only one valid key, because another
/// spelling of its id would be stored elsewhere.
pub fn entity_of<E: Entity>(command: &Command) -> Result<E> {
    let key = command.text(1).unwrap_or_default();
    let entity = E::from_key(key).filter(|entity| entity.key() == key);
    entity.ok_or_else(|| {
        Error::invalid(format!(
            "the key of {} must be like {}",
            command.name(),
            E::KEY_EXAMPLE
        ))
    })
}

/// A call of an entity's command.
pub fn stub<R: Returns<Value: DeserializeOwned>, const N: usize>(
    name: &str,
    key: String,
    args: [Result<Vec<u8>>; N],
) -> Pending<R::Value> {
    let args: Result<_> = std::iter::once(Ok(key.into_bytes())).chain(args).collect();
    let command = name.to_owned();
    Pending::command(
        args.map(|args| Call { command, args }),
        values::decode_reply,
    )
}
