//! The environment of scripts: the libraries that Redis offers, all read-only.
//!
//! A script only sees empty proxies, whose metatables forward reads and refuse writes. The few
//! library functions that write without metamethods check for a proxy first.

use rilua::stdlib::{self, base, table};
use rilua::vm::state::LuaState;
use rilua::vm::table::Table;
use rilua::{LuaResult, StdLib, Val, runtime_error};

use super::values::{Functions, Place, TableRef, Values};
use super::{api, bit, chunk, json, msgpack, pack};
use crate::number;

/// The index of strings among the metatables of types.
const STRING_TYPE: usize = 3;
/// Redis's limit on the results of `unpack`.
const UNPACKED_MAX: i64 = 8000;
/// What `getmetatable` returns for a proxy.
const PROXY: Val = Val::LightUserdata(1);
const READ_ONLY: &str = "Attempt to modify a readonly table";

/// Functions that reach files, the terminal, or the state of other scripts.
const REMOVED: &[&str] = &[
    "dofile", "getfenv", "load", "loadfile", "newproxy", "print", "setfenv",
];

const REPLACED: Functions = &[
    ("collectgarbage", collectgarbage),
    ("loadstring", loadstring),
    ("pcall", pcall),
    ("rawset", |lua| writable(lua).and_then(base::lua_rawset)),
    ("unpack", unpack),
];

pub(super) struct Sandbox {
    pub(super) lua: LuaState,
    /// The table behind the proxy that scripts have as their globals.
    globals: TableRef,
}

/// An error that no script has caught.
pub(super) struct Uncaught {
    pub(super) value: Val,
    pub(super) place: Option<Place>,
}

impl Sandbox {
    pub(super) fn new() -> LuaResult<Self> {
        let mut lua = LuaState::new();
        // Collect in one step. Between steps, the interpreter can hand out an interned string that
        // it is about to free.
        lua.gc.gc_state.gc_stepmul = 0;
        stdlib::open_libs_selective(
            &mut lua,
            StdLib::BASE | StdLib::STRING | StdLib::TABLE | StdLib::MATH | StdLib::COROUTINE,
        )?;
        let mut sandbox = Self {
            globals: lua.global,
            lua,
        };
        REMOVED.iter().try_for_each(|name| sandbox.set_global(name, Val::Nil))?;
        sandbox.add_functions(sandbox.globals, REPLACED)?;

        sandbox.library(
            "table",
            &[("insert", |lua| writable(lua).and_then(table::tab_insert))],
        )?;
        for (name, functions) in [
            ("string", &[][..]),
            ("math", &[]),
            ("coroutine", &[]),
            ("bit", bit::FUNCTIONS),
            ("cmsgpack", msgpack::FUNCTIONS),
            ("struct", pack::FUNCTIONS),
        ] {
            sandbox.library(name, functions)?;
        }
        let cjson = sandbox.library("cjson", json::FUNCTIONS)?;
        json::add_constants(&mut sandbox.lua, cjson)?;
        let redis = sandbox.library("redis", api::FUNCTIONS)?;
        api::add_constants(&mut sandbox.lua, redis)?;
        sandbox.seal()?;
        Ok(sandbox)
    }

    fn add_functions(&mut self, table: TableRef, functions: Functions) -> LuaResult<()> {
        functions.iter().try_for_each(|(name, run)| {
            let function = self.lua.function(name, *run);
            self.lua.set_field(table, name, function)
        })
    }

    /// Creates or extends a library, hides it behind a proxy, and returns its real table.
    fn library(&mut self, name: &str, functions: Functions) -> LuaResult<TableRef> {
        let library = match self.lua.field(Val::Table(self.globals), name) {
            Val::Table(library) => library,
            _ => self.lua.gc.alloc_table(Table::new()),
        };
        self.add_functions(library, functions)?;
        let proxy = self.proxy(library)?;
        self.set_global(name, Val::Table(proxy)).map(|()| library)
    }

    fn metatable(&mut self, fields: &[(&str, Val)]) -> LuaResult<TableRef> {
        let metatable = self.lua.gc.alloc_table(Table::new());
        fields.iter().try_for_each(|(name, value)| self.lua.set_field(metatable, name, *value))?;
        Ok(metatable)
    }

    fn proxy(&mut self, target: TableRef) -> LuaResult<TableRef> {
        let refuse = self.lua.function("__newindex", |lua| Err(lua.fail(READ_ONLY)));
        let metatable = self.metatable(&[
            ("__index", Val::Table(target)),
            ("__newindex", refuse),
            ("__metatable", PROXY),
        ])?;
        let mut proxy = Table::new();
        proxy.set_metatable(Some(metatable));
        Ok(self.lua.gc.alloc_table(proxy))
    }

    /// Hides the globals and the metatable of strings.
    fn seal(&mut self) -> LuaResult<()> {
        if let Some(Some(strings)) = self.lua.gc.type_metatables.get(STRING_TYPE).copied() {
            self.lua.set_field(strings, "__metatable", PROXY)?;
        }
        // Valkey's name for the library.
        let redis = self.lua.field(Val::Table(self.globals), "redis");
        self.set_global("server", redis)?;
        let missing = self.lua.function("__index", |lua| {
            let name = lua.text(lua.argument(2)).unwrap_or_default();
            Err(lua.fail(format!(
                "Script attempted to access nonexistent global variable '{name}'"
            )))
        });
        let metatable = self.metatable(&[("__index", missing)])?;
        self.lua
            .gc
            .tables
            .get_mut(self.globals)
            .into_iter()
            .for_each(|globals| globals.set_metatable(Some(metatable)));
        self.lua.global = self.proxy(self.globals)?;
        self.set_global("_G", Val::Table(self.lua.global))
    }

    pub(super) fn set_global(&mut self, name: &str, value: Val) -> LuaResult<()> {
        self.lua.set_field(self.globals, name, value)
    }

    /// Protects a value from the collector for as long as the interpreter lives.
    pub(super) fn keep(&mut self, value: Val) -> LuaResult<()> {
        keep(&mut self.lua, value)
    }

    /// Calls the first of `call` with the others as arguments, and returns its first result.
    pub(super) fn call(&mut self, call: &[Val]) -> Result<Val, Uncaught> {
        let lua = &mut self.lua;
        let (start, saved) = (lua.top, (lua.ci, lua.base, lua.n_ccalls, lua.call_depth));
        call.iter().for_each(|value| lua.push(*value));
        lua.error_object = None;
        json::reset_options();
        let result = match lua.gc_check().and_then(|()| lua.call_function(start, 1)) {
            Ok(()) => Ok(lua.stack_get(start)),
            Err(error) => {
                let value =
                    lua.error_object.take().unwrap_or_else(|| lua.string(error.to_string()));
                Err(Uncaught {
                    value,
                    place: lua.place(),
                })
            }
        };
        lua.close_upvalues(start);
        (lua.ci, lua.base, lua.n_ccalls, lua.call_depth) = saved;
        (lua.top, lua.ci_overflow) = (start, false);
        result
    }
}

pub(super) fn keep(lua: &mut LuaState, value: Val) -> LuaResult<()> {
    lua.gc.barrier_back(lua.registry);
    let registry =
        lua.gc.tables.get_mut(lua.registry).ok_or_else(|| runtime_error("invalid table"))?;
    registry.raw_set(value, Val::Bool(true), &lua.gc.string_arena)
}

/// Fails if the first argument is a proxy.
fn writable(lua: &mut LuaState) -> LuaResult<&mut LuaState> {
    if let Val::Table(table) = lua.argument(1)
        && let Some(metatable) = lua.gc.tables.get(table).and_then(Table::metatable)
        && lua.field(Val::Table(metatable), "__metatable") == PROXY
    {
        return Err(lua.fail(READ_ONLY));
    }
    Ok(lua)
}

/// The collector's settings are shared by all scripts, so none can change them.
fn collectgarbage(lua: &mut LuaState) -> LuaResult<u32> {
    match lua.opt_string(1)?.as_deref() {
        None | Some(b"collect" | b"count") => base::lua_collectgarbage(lua),
        _ => lua.give(&[Val::Num(0.0)]),
    }
}

fn loadstring(lua: &mut LuaState) -> LuaResult<u32> {
    let source = lua.check_string(1)?;
    let name = lua.opt_string(2)?.unwrap_or_else(|| source.clone());
    match chunk::compile(lua, &source, &String::from_utf8_lossy(&name)) {
        Ok(function) => lua.give(&[function]),
        Err(error) => {
            let message = lua.string(error.to_string());
            lua.give(&[Val::Nil, message])
        }
    }
}

/// As in Redis, the error of a command arrives as its message.
fn pcall(lua: &mut LuaState) -> LuaResult<u32> {
    let results = base::lua_pcall(lua)?;
    if lua.argument(1) == Val::Bool(false)
        && let message @ Val::Str(_) = lua.field(lua.argument(2), "err")
    {
        lua.stack_set(lua.base + 1, message);
    }
    Ok(results)
}

fn unpack(lua: &mut LuaState) -> LuaResult<u32> {
    let Val::Table(table) = lua.argument(1) else {
        return Err(lua.type_error(1, "table"));
    };
    let table = lua.gc.tables.get(table).ok_or_else(|| runtime_error("invalid table"))?;
    let len = number::truncated(table.len(&lua.gc.string_arena) as f64);
    let (first, last) = (lua.opt_integer(2, 1)?, lua.opt_integer(3, len)?);
    if last.saturating_sub(first) >= UNPACKED_MAX {
        return Err(lua.fail("too many results to unpack"));
    }
    let items = Vec::from_iter((first..=last).map(|index| table.get_int(index)));
    lua.give(&items)
}
