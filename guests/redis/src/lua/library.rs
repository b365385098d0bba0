//! Loads a library: runs its code, which registers its functions.

use std::cell::RefCell;

use guest_sdk::prelude::*;
use rilua::vm::state::LuaState;
use rilua::{LuaResult, Val};

use super::header::{self, Flags};
use super::sandbox::{self, Sandbox};
use super::values::Values;
use super::{api, chunk};

thread_local! {
    /// The functions of the library that is loading.
    static REGISTERED: RefCell<Option<Vec<Function>>> = const { RefCell::new(None) };
}

pub(crate) struct Library {
    pub(crate) name: String,
    pub(crate) functions: Vec<Function>,
}

pub(crate) struct Function {
    pub(crate) name: String,
    pub(crate) description: Option<String>,
    pub(crate) flags: Flags,
    pub(super) callback: Val,
}

impl Library {
    pub(super) fn load(sandbox: &mut Sandbox, source: &[u8]) -> Result<Self> {
        let (name, code) = header::of_library(source)?;
        let body = chunk::compile(&mut sandbox.lua, code, "@user_function");
        let body = body.map_err(|error| format!("Error compiling function: {error}"))?;
        // Every node runs this code for itself, and all must get the same functions.
        sandbox.lua.rng_state = 0;
        REGISTERED.set(Some(Vec::new()));
        let result = sandbox.call(&[body]);
        let functions = REGISTERED.take().unwrap_or_default();
        if let Err(uncaught) = result {
            let (message, lua) = (sandbox.lua.field(uncaught.value, "err"), &sandbox.lua);
            let text = lua.text(message).map_or_else(
                || format!("ERR {}", lua.text(uncaught.value).unwrap_or_default()),
                String::from,
            );
            return Err(format!("Error registering functions: {text}").into());
        }
        if functions.is_empty() {
            return Err("No functions registered".into());
        }
        Ok(Self {
            name: name.to_owned(),
            functions,
        })
    }

    /// Finds a function, ignoring case.
    pub(crate) fn function(&self, name: &[u8]) -> Option<&Function> {
        self.functions.iter().find(|function| function.name.as_bytes().eq_ignore_ascii_case(name))
    }
}

/// `redis.register_function(name, callback)`, or the same with one table of named arguments.
pub(super) fn register_function(lua: &mut LuaState) -> LuaResult<u32> {
    let registered = REGISTERED.with_borrow_mut(|registered| {
        let functions = registered
            .as_mut()
            .ok_or("redis.register_function can only be called on FUNCTION LOAD command")?;
        let function = parse(lua)?;
        header::check_name(&function.name)?;
        if functions.iter().any(|other| other.name.eq_ignore_ascii_case(&function.name)) {
            return Err("Function already exists in the library");
        }
        let callback = function.callback;
        functions.push(function);
        Ok(callback)
    });
    let callback = registered.map_err(|complaint| api::raise(lua, &complaint.into()))?;
    sandbox::keep(lua, callback).map(|()| 0)
}

fn parse(lua: &mut LuaState) -> Result<Function, &'static str> {
    const NAMES: [&str; 4] = ["function_name", "callback", "description", "flags"];
    let [name, callback, description, flags] = match *lua.arguments() {
        [name, callback] => [name, callback, Val::Nil, Val::Nil],
        [named @ Val::Table(table)] => {
            let is_known = |(key, _): &(Val, Val)| {
                lua.text(*key).is_some_and(|key| NAMES.contains(&key.as_ref()))
            };
            if !lua.pairs(table).is_ok_and(|pairs| pairs.iter().all(is_known)) {
                return Err("unknown argument given to redis.register_function");
            }
            NAMES.map(|name| lua.field(named, name))
        }
        _ => return Err("wrong number of arguments to redis.register_function"),
    };
    let name = lua
        .text(name)
        .ok_or("redis.register_function must get a function name argument")?
        .into_owned();
    if !matches!(callback, Val::Function(_)) {
        return Err("redis.register_function must get a callback argument");
    }
    let flags = match flags {
        Val::Nil => Some(Flags::default()),
        Val::Table(names) => {
            let mut names =
                (1..).map(|index| lua.item(names, index)).take_while(|name| !name.is_nil());
            names.try_fold(Flags::default(), |flags, name| flags.with(&lua.text(name)?))
        }
        _ => {
            return Err(
                "flags argument to redis.register_function must be a table representing \
                 function flags",
            );
        }
    };
    Ok(Function {
        name,
        description: lua.text(description).map(String::from),
        flags: flags.ok_or("unknown flag given")?,
        callback,
    })
}
