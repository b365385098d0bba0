//! Creates and reads Lua values from Rust.
//!
//! Nothing here runs the collector, so a function that calls no Lua code may hold values without
//! anchoring them.

use std::borrow::Cow;

use rilua::vm::closure::{Closure, RustClosure};
use rilua::vm::gc::arena::GcRef;
use rilua::vm::state::LuaState;
use rilua::vm::table::Table;
use rilua::{LuaError, LuaResult, RustFn, Val, runtime_error};

use crate::number;

pub(super) type TableRef = GcRef<Table>;
/// The functions of a library, by name.
pub(super) type Functions = &'static [(&'static str, RustFn)];

/// A running function of a script: its chunk's name, and the current line.
pub(super) struct Place(pub(super) String, pub(super) u32);

pub(super) trait Values {
    fn string(&mut self, bytes: impl AsRef<[u8]>) -> Val;
    fn function(&mut self, name: &str, run: RustFn) -> Val;
    /// A table with the keys 1, 2, 3 and so on.
    fn list(&mut self, items: &[Val]) -> LuaResult<Val>;
    fn table(&mut self, pairs: &[(Val, Val)]) -> LuaResult<Val>;
    /// A table with one field.
    fn tagged(&mut self, name: &str, value: Val) -> LuaResult<Val>;

    /// The bytes of a value that is a string.
    fn bytes(&self, value: Val) -> Option<&[u8]>;
    fn text(&self, value: Val) -> Option<Cow<'_, str>>;
    /// Reads a field without metamethods. Anything but a table has only nil fields.
    fn field(&mut self, table: Val, name: &str) -> Val;
    fn set_field(&mut self, table: TableRef, name: &str, value: Val) -> LuaResult<()>;
    fn item(&self, table: TableRef, index: usize) -> Val;
    /// A table's keys and values, in the order of `next`.
    fn pairs(&self, table: TableRef) -> LuaResult<Vec<(Val, Val)>>;

    /// The arguments of the running Rust function.
    fn arguments(&self) -> &[Val];
    /// An argument, counted from 1.
    fn argument(&self, position: usize) -> Val;
    /// Returns `values` from the running Rust function.
    fn give(&mut self, values: &[Val]) -> LuaResult<u32>;
    /// The innermost Lua function on the call stack.
    fn place(&self) -> Option<Place>;
    /// An error whose message starts with the current line.
    fn fail(&self, message: impl AsRef<str>) -> LuaError;
}

impl Values for LuaState {
    fn string(&mut self, bytes: impl AsRef<[u8]>) -> Val {
        Val::Str(self.gc.intern_string(bytes.as_ref()))
    }

    fn function(&mut self, name: &str, run: RustFn) -> Val {
        Val::Function(self.gc.alloc_closure(Closure::Rust(RustClosure::new(run, name))))
    }

    fn list(&mut self, items: &[Val]) -> LuaResult<Val> {
        let mut table = Table::with_sizes(items.len(), 0);
        for (index, item) in (1_u32..).zip(items) {
            table.raw_set(Val::Num(index.into()), *item, &self.gc.string_arena)?;
        }
        Ok(Val::Table(self.gc.alloc_table(table)))
    }

    fn table(&mut self, pairs: &[(Val, Val)]) -> LuaResult<Val> {
        let mut table = Table::new();
        for (key, value) in pairs {
            table.raw_set(*key, *value, &self.gc.string_arena)?;
        }
        Ok(Val::Table(self.gc.alloc_table(table)))
    }

    fn tagged(&mut self, name: &str, value: Val) -> LuaResult<Val> {
        let name = self.string(name);
        self.table(&[(name, value)])
    }

    fn bytes(&self, value: Val) -> Option<&[u8]> {
        let Val::Str(string) = value else { return None };
        self.gc.string_arena.get(string).map(|string| string.data())
    }

    fn text(&self, value: Val) -> Option<Cow<'_, str>> {
        self.bytes(value).map(String::from_utf8_lossy)
    }

    fn field(&mut self, table: Val, name: &str) -> Val {
        let Val::Table(table) = table else {
            return Val::Nil;
        };
        let name = self.string(name);
        self.gc.tables.get(table).map_or(Val::Nil, |table| table.get(name, &self.gc.string_arena))
    }

    fn set_field(&mut self, table: TableRef, name: &str, value: Val) -> LuaResult<()> {
        let name = self.string(name);
        self.gc.barrier_back(table);
        let table = self.gc.tables.get_mut(table).ok_or_else(|| runtime_error("invalid table"))?;
        table.raw_set(name, value, &self.gc.string_arena)
    }

    fn item(&self, table: TableRef, index: usize) -> Val {
        let found = self.gc.tables.get(table).zip(index.try_into().ok());
        found.map_or(Val::Nil, |(table, index)| table.get_int(index))
    }

    fn pairs(&self, table: TableRef) -> LuaResult<Vec<(Val, Val)>> {
        let table = self.gc.tables.get(table).ok_or_else(|| runtime_error("invalid table"))?;
        let indexes = (1_u32..).map(|index| Val::Num(index.into()));
        let pairs = indexes.zip(table.array_slice().iter().copied()).chain(table.hash_entries());
        Ok(pairs.filter(|(_, value)| !value.is_nil()).collect())
    }

    fn arguments(&self) -> &[Val] {
        self.stack.get(self.base..self.top).unwrap_or_default()
    }

    fn argument(&self, position: usize) -> Val {
        self.arguments().get(position - 1).copied().unwrap_or(Val::Nil)
    }

    fn give(&mut self, values: &[Val]) -> LuaResult<u32> {
        values.iter().for_each(|value| self.push(*value));
        values.len().try_into().map_err(|_| LuaError::Memory)
    }

    fn place(&self) -> Option<Place> {
        self.call_stack.iter().take(self.ci + 1).rev().find_map(|frame| {
            let Val::Function(function) = self.stack_get(frame.func) else {
                return None;
            };
            let code = &self.gc.closures.get(function)?.as_lua().filter(|_| frame.is_lua)?.proto;
            Some(Place(
                code.source.clone(),
                *code.line_info.get(frame.saved_pc.saturating_sub(1))?,
            ))
        })
    }

    fn fail(&self, message: impl AsRef<str>) -> LuaError {
        let place = self
            .place()
            .map(|Place(chunk, line)| format!("{}:{line}: ", rilua::error::chunkid(&chunk)));
        runtime_error(place.unwrap_or_default() + message.as_ref())
    }
}

/// The key as an index of a list, if it is a positive integer.
pub(super) fn index(key: Val) -> Option<usize> {
    let key = key.as_number().filter(|key| *key >= 1.0 && key.fract() == 0.0)?;
    Some(number::magnitude(number::truncated(key)))
}
