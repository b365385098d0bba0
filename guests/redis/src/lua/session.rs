//! One run of a script or a function, and the commands that it calls.

use std::cell::RefCell;

use guest_sdk::prelude::*;
use guest_sdk::{Context, Replica, server};
use rilua::Val;

use super::convert::{self, Protocol};
use super::header::Flags;
use super::sandbox::{Sandbox, Uncaught};
use super::values::{Place, Values};
use crate::commands::{NOT_IN_SCRIPTS, databases};
use crate::nested::{self, KeyGuard};
use crate::table::{self, Definition, Shape};
use crate::{eviction, storage};

thread_local! {
    static RUNNING: RefCell<Option<Session>> = const { RefCell::new(None) };
}

pub(super) struct Session {
    context: Context<'static>,
    guard: KeyGuard,
    is_read_only: bool,
    /// Whether `maxmemory` refuses commands. It ends with the first one that may write, so that no
    /// script stops halfway.
    is_full: bool,
    /// The protocol in which the script sees replies.
    pub(super) protocol: Protocol,
    /// The error of a command that failed after it had begun to write. It undoes the whole script.
    fatal: Option<Error>,
}

/// Calls `run` with the session of the running script. There is none while a library loads.
pub(super) fn with<T>(run: impl FnOnce(&mut Session) -> T) -> Option<T> {
    RUNNING.with_borrow_mut(|running| running.as_mut().map(run))
}

impl Session {
    pub(super) fn new(command: &Command, flags: Option<Flags>) -> Result<Self> {
        let is_read_only = command.name().ends_with("_RO");
        if is_read_only && flags.is_some_and(|flags| !flags.is_read_only()) {
            return Err("Can not execute a script with write flag using *_ro command.".into());
        }
        let (has_flags, flags) = (flags.is_some(), flags.unwrap_or_default());
        let is_read_only = is_read_only || flags.is_read_only();
        let is_full = !is_read_only && !eviction::make_room(command)? && !flags.ignores_maxmemory();
        if is_full && has_flags {
            return Err(eviction::out_of_memory());
        }
        let Context {
            now_ms,
            seed,
            request_id,
            partition,
            ..
        } = *command.context();
        Ok(Self {
            context: Context {
                now_ms,
                seed,
                request_id,
                partition,
                node: "",
                replica: Replica::Primary,
            },
            guard: KeyGuard::new(command)?,
            is_read_only,
            is_full,
            protocol: Protocol::Resp2,
            fatal: None,
        })
    }

    /// Calls the first of `call` with the others as arguments. An error of the script is a reply,
    /// so that its writes are kept.
    pub(super) fn run(
        self,
        command: &Command,
        sandbox: &mut Sandbox,
        name: &str,
        call: &[Val],
    ) -> Result<Reply> {
        sandbox.lua.rng_state = self.context.seed;
        RUNNING.set(Some(self));
        let writes = storage::writes();
        let result = nested::within_script(command, || sandbox.call(call));
        let has_written = storage::writes() != writes;
        let protocol = match RUNNING.take() {
            Some(Self {
                fatal: Some(error), ..
            }) => return Err(error),
            session => session.map_or(Protocol::Resp2, |session| session.protocol),
        };
        let lua = &mut sandbox.lua;
        Ok(match result {
            Ok(value) => convert::to_reply(lua, value, protocol),
            Err(Uncaught { value, place }) => {
                let message = lua.field(value, "err");
                let mut text = match (lua.text(message), lua.text(value)) {
                    (Some(text), _) => text.into_owned(),
                    (None, text) => format!("ERR {}", text.unwrap_or("unknown error".into())),
                };
                text.extend(
                    place.map(|Place(chunk, line)| format!(" script: {name}, on {chunk}:{line}.")),
                );
                match convert::to_error(&text) {
                    // The host must see this one, to discard a transaction.
                    error if error.code() == "OOM" && !has_written => return Err(error),
                    error => Reply::Error(error),
                }
            }
        })
    }

    pub(super) fn has_failed(&self) -> bool {
        self.fatal.is_some()
    }

    /// Runs a command for the script.
    pub(super) fn call(&mut self, words: &[&[u8]]) -> Result<(Reply, Shape)> {
        if let Some(error) = &self.fatal {
            return Err(error.clone());
        }
        let name =
            words.first().ok_or("Please specify at least one argument for this redis lib call")?;
        let Some((index, definition)) = table::find(name) else {
            return Ok((self.call_host_command(words)?, Shape::Same));
        };
        // Random choices differ from one command to the next.
        self.context.seed = self.context.seed.wrapping_add(1);
        let command = Command::new((index, &definition.spec), words, self.context);
        self.check(&command, definition)?;
        if self.is_full && eviction::grows(&command) {
            return Err(eviction::out_of_memory());
        }
        self.is_full &= !definition.spec.writes();
        eviction::record_use(&command)?;
        let writes = storage::writes();
        let result = definition.run(&command);
        if storage::writes() != writes {
            self.fatal = result.as_ref().err().cloned();
        }
        Ok((result?, definition.shape))
    }

    fn check(&self, command: &Command, Definition { spec, .. }: &Definition) -> Result<()> {
        if !spec.takes(command.words()) {
            return Err(WRONG_ARITY.into());
        }
        if NOT_IN_SCRIPTS.contains(&spec.name) {
            return Err(NOT_ALLOWED.into());
        }
        if self.is_read_only && spec.writes() {
            return Err("Write commands are not allowed from read-only scripts.".into());
        }
        if spec.covers() {
            nested::require_single(&format!("{} in a script", spec.name))?;
        }
        table::keys(command).try_for_each(|key| self.guard.check(key))
    }

    /// Stands in for the commands that the host answers to a client.
    fn call_host_command(&self, words: &[&[u8]]) -> Result<Reply> {
        const REFUSED: &[&str] = &[
            "ACL",
            "AUTH",
            "CLIENT",
            "CLUSTER",
            "COMMAND",
            "CONFIG",
            "DISCARD",
            "EXEC",
            "HELLO",
            "MULTI",
            "PSUBSCRIBE",
            "PUBSUB",
            "PUNSUBSCRIBE",
            "QUIT",
            "RESET",
            "ROLE",
            "SPUBLISH",
            "SSUBSCRIBE",
            "SUBSCRIBE",
            "SUNSUBSCRIBE",
            "UNSUBSCRIBE",
            "UNWATCH",
            "WAIT",
            "WATCH",
        ];
        let (name, arguments) = words.split_first().ok_or(WRONG_ARITY)?;
        let now_ms = self.context.now_ms;
        match (
            String::from_utf8_lossy(name).to_ascii_uppercase().as_str(),
            arguments,
        ) {
            ("PING", []) => Ok(Reply::simple("PONG")),
            ("PING" | "ECHO", [message]) => Ok((*message).into()),
            ("TIME", []) => Ok(Reply::array(
                [now_ms / 1000, now_ms % 1000 * 1000].map(|part| part.to_string()),
            )),
            ("SELECT", [index]) => server::select(databases::parse(index)?).map(|()| Reply::ok()),
            ("INFO", _) => Ok(Reply::text(format!(
                "# Server\r\nredis_version:{}\r\n",
                super::api::VERSION
            ))),
            // The message leaves after the commit, so its receivers are not known yet.
            ("PUBLISH", [channel, message]) => {
                effects::publish(channel, message).map(|()| Reply::int(0))
            }
            ("PING" | "ECHO" | "TIME" | "SELECT" | "PUBLISH", _) => Err(WRONG_ARITY.into()),
            (name, _) if REFUSED.contains(&name) => Err(NOT_ALLOWED.into()),
            _ => Err("Unknown Redis command called from script".into()),
        }
    }
}

const WRONG_ARITY: &str = "Wrong number of args calling Redis command from script";
const NOT_ALLOWED: &str = "This Redis command is not allowed from script";
