//! FUNCTION and FCALL.

use std::rc::Rc;

use guest_sdk::prelude::*;
use guest_sdk::store::Range;

use super::script::{self, Rows};
use super::{bad_subcommand, help, subcommand};
use crate::lua::{self, Interpreter, Library};
use crate::options::Options;
use crate::{glob, nested, rdb};

const KINDS: &[Rows] = &[Rows::Library, Rows::Function];
const DIGEST_BYTES: usize = 40;

pub(super) fn fcall(command: &Command) -> Result<Reply> {
    const NOT_FOUND: &str = "Function not found";
    let name = command.bytes(1)?;
    let row = store::get(Rows::Function.key(name.to_ascii_lowercase())?)?.ok_or(NOT_FOUND)?;
    let (digest, library) = row.split_at_checked(DIGEST_BYTES).ok_or(NOT_FOUND)?;
    let arguments = script::arguments(command)?;
    lua::with(|interpreter| {
        let source = || Ok(store::get(Rows::Library.key(library)?)?.ok_or(NOT_FOUND)?);
        let library = interpreter.library(&String::from_utf8_lossy(digest), source)?;
        interpreter.run_function(command, library.function(name).ok_or(NOT_FOUND)?, arguments)
    })
}

pub(super) fn run(command: &Command) -> Result<Reply> {
    const KNOWN: &[&str] = &["LOAD", "DELETE", "DUMP", "RESTORE", "STATS", "KILL", "HELP"];
    nested::require_single("FUNCTION")?;
    lua::with(
        |interpreter| match (subcommand(command).as_str(), command.rest(2)) {
            ("LOAD", [options @ .., source]) => match options
                .iter()
                .find(|option| !option.eq_ignore_ascii_case(b"REPLACE"))
            {
                Some(option) => {
                    Err(format!("Unknown option given: {}", String::from_utf8_lossy(option)).into())
                }
                None => load(interpreter, source, !options.is_empty()).map(Reply::from),
            },
            ("DELETE", [name]) => match delete(name)? {
                true => Ok(Reply::ok()),
                false => Err("Library not found".into()),
            },
            ("LIST", _) => list(interpreter, Options::new(command, 2)),
            ("FLUSH", _) => Rows::flush(command, KINDS),
            ("DUMP", []) => Ok(rdb::dump_libraries(&sources()?).into()),
            ("RESTORE", [payload, ..]) => restore(interpreter, payload, Options::new(command, 3)),
            ("STATS", []) => {
                let count = |kind: Rows| {
                    Range::prefix(kind.key("")?).keys().map(|keys| Reply::count(keys.len()))
                };
                let counts = Reply::map([
                    ("libraries_count", count(Rows::Library)?),
                    ("functions_count", count(Rows::Function)?),
                ]);
                Ok(Reply::map([
                    ("running_script", Reply::Nil),
                    ("engines", Reply::map([("LUA", counts)])),
                ]))
            }
            ("KILL", []) => Err(script::not_busy()),
            ("HELP", []) => Ok(help(command)),
            _ => Err(bad_subcommand(command, KNOWN)),
        },
    )
}

fn sources() -> Result<Vec<Bytes>> {
    Ok(Range::prefix(Rows::Library.key("")?)
        .rows()?
        .into_iter()
        .map(|row| row.value.into())
        .collect())
}

fn compile(interpreter: &mut Interpreter, source: &[u8]) -> Result<Rc<Library>> {
    interpreter.library(&lua::digest(source), || Ok(source.into()))
}

/// Stores a library, and returns its name. An error undoes the whole command.
fn load(interpreter: &mut Interpreter, source: &[u8], replaces: bool) -> Result<String> {
    let Library { name, functions } = &*compile(interpreter, source)?;
    if delete(name.as_bytes())? && !replaces {
        return Err(format!("Library '{name}' already exists").into());
    }
    let owner = lua::digest(source) + name;
    for function in functions {
        let key = Rows::Function.key(function.name.to_ascii_lowercase())?;
        if store::get(&key)?.is_some() {
            return Err(format!("Function {} already exists", function.name).into());
        }
        store::put(key, &owner)?;
    }
    store::put(Rows::Library.key(name)?, source).map(|()| name.clone())
}

/// Returns whether the library existed.
fn delete(name: &[u8]) -> Result<bool> {
    for function in Range::prefix(Rows::Function.key("")?).rows()? {
        if function.value.get(DIGEST_BYTES..) == Some(name) {
            store::delete(function.key)?;
        }
    }
    store::delete(Rows::Library.key(name)?)
}

fn list(interpreter: &mut Interpreter, mut options: Options) -> Result<Reply> {
    let (mut pattern, mut with_code) = (&b"*"[..], false);
    while let Some(word) = options.rest().first() {
        if options.flag("WITHCODE") {
            with_code = true;
        } else {
            pattern = options
                .value("LIBRARYNAME")
                .ok_or_else(|| format!("Unknown argument {}", String::from_utf8_lossy(word)))?;
        }
    }
    let mut libraries = Vec::new();
    for source in sources()? {
        let Library { name, functions } = &*compile(interpreter, &source)?;
        let functions = Reply::array(functions.iter().map(|function| {
            let flags = Reply::set(function.flags.names().map(Reply::simple));
            Reply::map([
                ("name", function.name.clone().into()),
                ("description", function.description.clone().into()),
                ("flags", flags),
            ])
        }));
        let fields = [
            ("library_name", name.clone().into()),
            ("engine", "LUA".into()),
            ("functions", functions),
        ];
        if glob::matches(pattern, name.as_bytes()) {
            libraries.push(Reply::map(
                fields.into_iter().chain(with_code.then(|| ("library_code", source.into()))),
            ));
        }
    }
    Ok(Reply::Array(libraries))
}

fn restore(interpreter: &mut Interpreter, payload: &[u8], mut options: Options) -> Result<Reply> {
    let (flushes, replaces) = (options.flag("FLUSH"), options.flag("REPLACE"));
    options.flag("APPEND");
    options.finish().map_err(
        |_| "Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
    )?;
    if flushes {
        Rows::clear(KINDS)?;
    }
    for source in rdb::restore_libraries(payload)? {
        load(interpreter, &source, replaces)?;
    }
    Ok(Reply::ok())
}
