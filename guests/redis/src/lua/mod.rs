//! Runs Lua 5.1 scripts and function libraries on the `rilua` interpreter.
//!
//! A vnode keeps one interpreter with the code that it has compiled. That is only a cache: the
//! sources are in rows. Scripts cannot leave state behind, because all globals are read-only. One
//! that runs past its budget is stopped by the host, which drops its writes and this instance.

mod api;
mod bit;
mod chunk;
mod convert;
mod header;
mod json;
mod library;
mod msgpack;
mod pack;
mod sandbox;
mod session;
mod values;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use guest_sdk::prelude::*;
use rilua::vm::state::LuaState;
use rilua::{LuaResult, Val};
use sha1::{Digest, Sha1};

pub(crate) use self::header::Flags;
pub(crate) use self::library::{Function, Library};
use self::sandbox::Sandbox;
use self::session::Session;
use self::values::Values;

/// The interpreter is replaced once it has compiled this much source.
const SOURCE_BYTES_MAX: usize = 8 << 20;
/// What a script costs beyond its source.
const SCRIPT_OVERHEAD_BYTES: usize = 1024;

thread_local! {
    static INTERPRETER: RefCell<Option<Interpreter>> = const { RefCell::new(None) };
}

/// The keys and the other arguments of a call.
pub(crate) type Arguments<'a> = [&'a [&'a [u8]]; 2];

pub(crate) struct Interpreter {
    sandbox: Sandbox,
    scripts: BTreeMap<String, Script>,
    libraries: BTreeMap<String, Rc<Library>>,
    source_bytes: usize,
}

/// A compiled script. It is valid as long as its interpreter.
#[derive(Clone, Copy)]
pub(crate) struct Script {
    body: Val,
    /// The flags of its `#!lua` line, if it has one.
    flags: Option<Flags>,
}

/// The SHA-1 digest in hexadecimal, which names a script.
pub(crate) fn digest(source: &[u8]) -> String {
    let digits = Sha1::digest(source).into_iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

/// Calls `run` with the vnode's interpreter.
pub(crate) fn with<T>(run: impl FnOnce(&mut Interpreter) -> Result<T>) -> Result<T> {
    let kept = INTERPRETER.take().filter(|kept| kept.source_bytes < SOURCE_BYTES_MAX);
    let mut interpreter = kept.map_or_else(Interpreter::new, Ok)?;
    let result = run(&mut interpreter);
    INTERPRETER.set(Some(interpreter));
    result
}

fn failed(error: rilua::LuaError) -> Error {
    error.to_string().into()
}

fn strings(lua: &mut LuaState, words: &[&[u8]]) -> LuaResult<Val> {
    let items = Vec::from_iter(words.iter().map(|word| lua.string(word)));
    lua.list(&items)
}

impl Interpreter {
    fn new() -> Result<Self> {
        let sandbox = Sandbox::new().map_err(failed)?;
        Ok(Self {
            sandbox,
            scripts: BTreeMap::new(),
            libraries: BTreeMap::new(),
            source_bytes: 0,
        })
    }

    /// The script with this digest. `source` is only called if it must be compiled.
    pub(crate) fn script(
        &mut self,
        digest: &str,
        source: impl FnOnce() -> Result<Bytes>,
    ) -> Result<Script> {
        if let Some(script) = self.scripts.get(digest) {
            return Ok(*script);
        }
        let source = source()?;
        let (flags, code) = header::of_script(&source)?;
        let body = chunk::compile(&mut self.sandbox.lua, code, "@user_script");
        let body =
            body.map_err(|error| format!("Error compiling script (new function): {error}"))?;
        self.sandbox.keep(body).map_err(failed)?;
        self.source_bytes += source.len() + SCRIPT_OVERHEAD_BYTES;
        self.scripts.insert(digest.to_owned(), Script { body, flags });
        Ok(Script { body, flags })
    }

    /// Like [`script`](Self::script), for a library of functions.
    pub(crate) fn library(
        &mut self,
        digest: &str,
        source: impl FnOnce() -> Result<Bytes>,
    ) -> Result<Rc<Library>> {
        if let Some(library) = self.libraries.get(digest) {
            return Ok(library.clone());
        }
        let source = source()?;
        self.source_bytes += source.len() + SCRIPT_OVERHEAD_BYTES;
        let library = Rc::new(Library::load(&mut self.sandbox, &source)?);
        self.libraries.insert(digest.to_owned(), library.clone());
        Ok(library)
    }

    pub(crate) fn run_script(
        &mut self,
        command: &Command,
        (digest, script): (&str, Script),
        arguments: Arguments,
    ) -> Result<Reply> {
        let session = Session::new(command, script.flags)?;
        for (name, words) in ["KEYS", "ARGV"].into_iter().zip(arguments) {
            let words = strings(&mut self.sandbox.lua, words).map_err(failed)?;
            self.sandbox.set_global(name, words).map_err(failed)?;
        }
        let reply = session.run(command, &mut self.sandbox, digest, &[script.body]);
        for name in ["KEYS", "ARGV"] {
            self.sandbox.set_global(name, Val::Nil).map_err(failed)?;
        }
        reply
    }

    pub(crate) fn run_function(
        &mut self,
        command: &Command,
        function: &Function,
        arguments: Arguments,
    ) -> Result<Reply> {
        let session = Session::new(command, Some(function.flags))?;
        let [keys, rest] =
            arguments.map(|words| strings(&mut self.sandbox.lua, words).map_err(failed));
        session.run(
            command,
            &mut self.sandbox,
            &function.name,
            &[function.callback, keys?, rest?],
        )
    }
}
