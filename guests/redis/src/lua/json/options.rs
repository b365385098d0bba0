//! The options of `cjson`.
//!
//! Those of the global library last for one call, because the interpreter is only a cache. The
//! functions of a `cjson.new()` share a list of their own, as their upvalue.

use std::cell::Cell;

use rilua::vm::closure::Closure;
use rilua::vm::state::LuaState;
use rilua::{LuaResult, Val, runtime_error};

use crate::lua::values::{TableRef, Values};
use crate::number;

/// An option: its position in [`Options`], and what it accepts.
#[derive(Clone, Copy)]
pub(super) struct Setting(usize, Kind);

#[derive(Clone, Copy)]
enum Kind {
    Between(u32, u32),
    /// The position of a word. The first two are also `false` and `true`.
    OneOf(&'static [&'static str]),
}

const INT_MAX: u32 = i32::MAX.unsigned_abs();
const SWITCH: Kind = Kind::OneOf(&["off", "on"]);

pub(super) const OFF: usize = 0;
pub(super) const ON: usize = 1;

pub(super) const SPARSE_CONVERT: Setting = Setting(0, SWITCH);
pub(super) const SPARSE_RATIO: Setting = Setting(1, Kind::Between(0, INT_MAX));
pub(super) const SPARSE_SAFE: Setting = Setting(2, Kind::Between(0, INT_MAX));
pub(super) const ENCODE_DEPTH: Setting = Setting(3, Kind::Between(1, INT_MAX));
pub(super) const DECODE_DEPTH: Setting = Setting(4, Kind::Between(1, INT_MAX));
pub(super) const PRECISION: Setting = Setting(5, Kind::Between(1, 14));
pub(super) const KEEP_BUFFER: Setting = Setting(6, SWITCH);
pub(super) const ENCODE_INVALID: Setting = Setting(7, Kind::OneOf(&["off", "on", "null"]));
pub(super) const DECODE_INVALID: Setting = Setting(8, SWITCH);

const DEFAULTS: Options = Options([OFF, 2, 10, 1000, 1000, 14, ON, OFF, ON]);

#[derive(Clone, Copy)]
pub(super) struct Options([usize; 9]);

thread_local! {
    static GLOBAL: Cell<Options> = const { Cell::new(DEFAULTS) };
}

pub(in crate::lua) fn reset_options() {
    GLOBAL.set(DEFAULTS);
}

pub(super) fn new_list(lua: &mut LuaState) -> LuaResult<Val> {
    lua.list(&DEFAULTS.0.map(|value| Val::Num(value as f64)))
}

fn own_list(lua: &LuaState) -> Option<TableRef> {
    if let Val::Function(running) = lua.stack_get(lua.call_stack.get(lua.ci)?.func)
        && let Closure::Rust(closure) = lua.gc.closures.get(running)?
        && let Val::Table(list) = closure.upvalues.first()?
    {
        return Some(*list);
    }
    None
}

impl Options {
    /// The options of the running function.
    pub(super) fn current(lua: &LuaState) -> Self {
        let Some(list) = own_list(lua) else {
            return GLOBAL.get();
        };
        let item = |at| lua.item(list, at + 1).as_number().map_or(0, number::truncated);
        Self(std::array::from_fn(|at| number::magnitude(item(at))))
    }

    pub(super) fn get(&self, Setting(at, _): Setting) -> usize {
        self.0.get(at).copied().unwrap_or_default()
    }
}

impl Setting {
    fn parse(self, lua: &mut LuaState, position: usize) -> LuaResult<usize> {
        let (value, position) = match (self.1, lua.argument(position)) {
            (Kind::OneOf(_), Val::Bool(is_on)) => return Ok(is_on.into()),
            (Kind::OneOf(words), _) => {
                let word = lua.check_string(position)?;
                let found = words.iter().position(|known| known.as_bytes() == word);
                let why = || format!("invalid option '{}'", String::from_utf8_lossy(&word));
                (found.ok_or_else(why), position)
            }
            (Kind::Between(min, max), _) => {
                let value = lua.check_integer(position)?;
                let fits = (i64::from(min)..=i64::from(max)).contains(&value);
                let why = || format!("expected integer between {min} and {max}");
                // Redis always blames the first argument.
                (fits.then(|| number::magnitude(value)).ok_or_else(why), 1)
            }
        };
        value.map_err(|why| lua.arg_error(position, &why))
    }

    fn set(self, lua: &mut LuaState, value: usize) -> LuaResult<()> {
        let Some(list) = own_list(lua) else {
            let mut options = GLOBAL.get();
            options.0.get_mut(self.0).into_iter().for_each(|old| *old = value);
            GLOBAL.set(options);
            return Ok(());
        };
        let [index, value] = [self.0 + 1, value].map(|number| Val::Num(number as f64));
        let list = lua.gc.tables.get_mut(list).ok_or_else(|| runtime_error("invalid table"))?;
        list.raw_set(index, value, &lua.gc.string_arena)
    }
}

/// Changes the settings whose arguments are not nil, and returns the values of all.
pub(super) fn configure(lua: &mut LuaState, settings: &[Setting]) -> LuaResult<u32> {
    if lua.arguments().len() > settings.len() {
        let error = lua.arg_error(settings.len() + 1, "found too many arguments");
        return Err(lua.fail(error.to_string()));
    }
    let mut values = Vec::new();
    for (position, setting) in (1..).zip(settings) {
        if !lua.argument(position).is_nil() {
            let value =
                setting.parse(lua, position).map_err(|error| lua.fail(error.to_string()))?;
            setting.set(lua, value)?;
        }
        values.push(match (setting.1, Options::current(lua).get(*setting)) {
            (Kind::Between(..), value) => Val::Num(value as f64),
            (Kind::OneOf(_), value @ (OFF | ON)) => Val::Bool(value == ON),
            (Kind::OneOf(words), at) => words.get(at).map_or(Val::Nil, |word| lua.string(word)),
        });
    }
    lua.give(&values)
}
