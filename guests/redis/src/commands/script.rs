//! EVAL and SCRIPT. Scripts are stored in private rows, so they survive restarts and failovers.

use guest_sdk::prelude::*;
use guest_sdk::store::Range;
use guest_sdk::{Details, server};

use super::{bad_subcommand, each, flag, function, help, subcommand};
use crate::lua::{self, Arguments};
use crate::number;
use crate::options::Options;
use crate::table::{Definition, paged, read, write};

const CALL: Details = Details::NONE.key_count(2).runs_code();
const BY_SOURCE: &str = "script numkeys [key ...] [arg ...]";
const BY_DIGEST: &str = "sha1 numkeys [key ...] [arg ...]";
const BY_NAME: &str = "function numkeys [key ...] [arg ...]";

pub(super) const COMMANDS: &[Definition] = &[
    write("EVAL", -3, eval).found_by(CALL).doc(BY_SOURCE, "Run a Lua script"),
    read("EVAL_RO", -3, eval).found_by(CALL).doc(BY_SOURCE, "Run a Lua script that only reads"),
    write("EVALSHA", -3, evalsha).found_by(CALL).doc(BY_DIGEST, "Run a stored script"),
    read("EVALSHA_RO", -3, evalsha)
        .found_by(CALL)
        .doc(BY_DIGEST, "Run a stored script that only reads"),
    paged(coverage_write("SCRIPT").arity(-2).all_ok(), |c, _| {
        Ok(Page::last([script(c)?]))
    })
    .doc(
        "LOAD script; EXISTS sha1 [sha1 ...]; FLUSH [ASYNC | SYNC]; KILL",
        "Manage the stored scripts",
    ),
    write("FCALL", -3, function::fcall).found_by(CALL).doc(BY_NAME, "Call a function"),
    read("FCALL_RO", -3, function::fcall)
        .found_by(CALL)
        .doc(BY_NAME, "Call a function that only reads"),
    write("FUNCTION", -2, function::run).found_by(Details::NONE.runs_code()).doc(
        "LOAD [REPLACE] code; LIST [LIBRARYNAME pattern] [WITHCODE]; DELETE library; FLUSH \
         [ASYNC | SYNC]; DUMP; RESTORE payload [FLUSH | APPEND | REPLACE]; STATS; KILL",
        "Manage the libraries of functions",
    ),
];

/// How many scripts EVAL keeps. Beyond that, it drops the oldest that SCRIPT LOAD has not stored.
const EVALUATED_MAX: i64 = 4096;

/// The kinds of row that hold code. The discriminant is part of a row's key.
#[derive(Clone, Copy)]
#[repr(u8)]
pub(super) enum Rows {
    /// By digest: `LOADED` or nothing. It is read for every call, so it is apart from the source.
    Known = b'k',
    Source = b's',
    /// The digests that EVAL has stored, in a ring. The row without a name counts them.
    Evaluated = b'e',
    /// A library's source by its name.
    Library = b'l',
    /// By function: the digest and the name of its library.
    Function = b'f',
}

const LOADED: &[u8] = b"loaded";

impl Rows {
    pub(super) fn key(self, name: impl AsRef<[u8]>) -> Result<Vec<u8>> {
        Ok([
            &server::range_prefix()?,
            &b"\xfflua"[..],
            &[self as u8],
            name.as_ref(),
        ]
        .concat())
    }

    /// Deletes all rows of these kinds, for a command whose options are those of FLUSH.
    pub(super) fn flush(command: &Command, kinds: &[Self]) -> Result<Reply> {
        let mut options = Options::new(command, 2);
        options.choice(&[("ASYNC", ()), ("SYNC", ())]);
        options
            .finish()
            .map_err(|_| format!("{} FLUSH only support SYNC|ASYNC option", command.name()))?;
        Self::clear(kinds).map(|()| Reply::ok())
    }

    pub(super) fn clear(kinds: &[Self]) -> Result<()> {
        kinds.iter().try_for_each(|kind| Range::prefix(kind.key("")?).delete().map(drop))
    }
}

pub(super) fn not_busy() -> Error {
    Error::new("NOTBUSY", "No scripts in execution right now.")
}

pub(super) fn arguments<'a>(command: &Command<'a>) -> Result<Arguments<'a>> {
    let count = command.int(2)?;
    if count < 0 {
        return Err("Number of keys can't be negative".into());
    }
    let parts = command.rest(3).split_at_checked(number::magnitude(count));
    Ok(parts.ok_or("Number of keys can't be greater than number of args")?.into())
}

fn store_script(digest: &str, source: &[u8], mark: &[u8]) -> Result<()> {
    store::put(Rows::Known.key(digest)?, mark)?;
    store::put(Rows::Source.key(digest)?, source)
}

/// Stores the script of an EVAL, so that EVALSHA finds it.
fn remember(digest: &str, source: &[u8]) -> Result<()> {
    if store::get(Rows::Known.key(digest)?)?.is_some() {
        return Ok(());
    }
    let counter = Rows::Evaluated.key("")?;
    let next = (store::get_int(&counter)? + 1) % EVALUATED_MAX;
    let slot = Rows::Evaluated.key(next.to_string())?;
    if let Some(oldest) = store::get(&slot)?
        && store::get(Rows::Known.key(&oldest)?)?.as_deref() != Some(LOADED)
    {
        store::delete(Rows::Known.key(&oldest)?)?;
        store::delete(Rows::Source.key(&oldest)?)?;
    }
    store::put(counter, next.to_string())?;
    store::put(slot, digest)?;
    store_script(digest, source, &[])
}

fn eval(command: &Command) -> Result<Reply> {
    let (arguments, source) = (arguments(command)?, command.bytes(1)?);
    let digest = lua::digest(source);
    lua::with(|interpreter| {
        let script = interpreter.script(&digest, || Ok(source.into()))?;
        if command.name() == "EVAL" {
            remember(&digest, source)?;
        }
        interpreter.run_script(command, (&digest, script), arguments)
    })
}

/// A client's digest in lower case, if it has the right length.
fn parse_digest(word: &[u8]) -> Option<String> {
    (word.len() == 40).then(|| String::from_utf8_lossy(word).to_ascii_lowercase())
}

fn evalsha(command: &Command) -> Result<Reply> {
    let unknown = || Error::new("NOSCRIPT", "No matching script. Please use EVAL.");
    let digest = parse_digest(command.bytes(1)?).ok_or_else(unknown)?;
    let arguments = arguments(command)?;
    store::get(Rows::Known.key(&digest)?)?.ok_or_else(unknown)?;
    lua::with(|interpreter| {
        let script = interpreter.script(&digest, || {
            store::get(Rows::Source.key(&digest)?)?.ok_or_else(unknown)
        })?;
        interpreter.run_script(command, (&digest, script), arguments)
    })
}

fn script(command: &Command) -> Result<Reply> {
    match (subcommand(command).as_str(), command.rest(2)) {
        ("LOAD", [source]) => {
            let digest = lua::digest(source);
            if store::get(Rows::Known.key(&digest)?)?.as_deref() != Some(LOADED) {
                lua::with(|interpreter| interpreter.script(&digest, || Ok((*source).into())))?;
                store_script(&digest, source, LOADED)?;
            }
            Ok(digest.into())
        }
        ("EXISTS", digests @ [_, ..]) => each(digests, |word| {
            let mark = parse_digest(word)
                .map(|digest| store::get(Rows::Known.key(digest)?))
                .transpose()?
                .flatten();
            // In a sharded service, EVAL stores its script in one range only.
            let is_single = server::is_single()?;
            Ok(flag(mark.is_some_and(|mark| is_single || *mark == *LOADED)))
        }),
        ("FLUSH", _) => Rows::flush(command, &[Rows::Known, Rows::Source, Rows::Evaluated]),
        ("KILL", []) => Err(not_busy()),
        ("HELP", []) => Ok(help(command)),
        _ => Err(bad_subcommand(command, &["LOAD", "EXISTS", "KILL", "HELP"])),
    }
}
