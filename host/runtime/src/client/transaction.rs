//! Implements `MULTI`, `EXEC`, `DISCARD`, `WATCH` and `UNWATCH`: queues a connection's commands and
//! builds their replies.

use std::ops::Range;
use std::sync::Arc;

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode_protocol::descriptor::CommandSpec;
use vnode_protocol::resp::builtin::{self, Next};
use vnode_protocol::resp::catalog::Target;
use vnode_protocol::resp::codec::Words;
use vnode_protocol::resp::{wire, write};

use crate::client::{Task, login, node_commands};
use crate::registry::command_table::CommandTable;
use crate::router::options::WithOptions;
use crate::router::reply::{self, Reply};
use crate::router::transaction::{self, Command, Watch};

/// Per-connection limits on queued commands and watched keys.
const COMMANDS_MAX: usize = 65_536;
const BYTES_MAX: usize = 16 << 20;
const WATCHED_MAX: usize = 1024;
/// The memory overhead of one queued argument.
const WORD_BYTES: usize = 32;

/// The built-in commands that may be queued in a transaction. They run after the transaction's
/// guest commands have committed.
const BUILTINS: [&str; 13] = [
    "ping",
    "echo",
    "select",
    "time",
    "publish",
    "spublish",
    "unwatch",
    "client|id",
    "client|getname",
    "client|setname",
    "client|setinfo",
    "config|get",
    "command|count",
];

/// The queued commands and watched keys of a connection's pending transaction.
#[derive(Default)]
pub(super) struct Queue {
    commands: Vec<(Target, CommandArgs)>,
    bytes: usize,
    /// The database of the next command, if a `SELECT` is queued.
    database: Option<u8>,
    /// A command was rejected, so the whole transaction must abort.
    has_failed: bool,
    watches: Vec<Watch>,
    watched_keys: usize,
    /// Whether a `WATCH` command returned an error, which the client may not have noticed.
    has_missed_watch: bool,
}

/// The result of a request sent during a transaction.
pub(super) enum Taken {
    /// The request was answered with this reply.
    Answered(Vec<u8>),
    /// The request was `EXEC`, so the transaction must run.
    Exec,
}

impl Queue {
    fn push(
        &mut self,
        target: Target,
        words: Words<'_>,
        (caller, database): (Option<&Arc<str>>, u8),
    ) -> Result<(), Failure> {
        self.bytes += words
            .iter()
            .map(|word| word.len() + WORD_BYTES)
            .sum::<usize>();
        if self.commands.len() >= COMMANDS_MAX || self.bytes > BYTES_MAX {
            return Err(Failure::TooBig(format!(
                "the transaction exceeds {COMMANDS_MAX} commands or {BYTES_MAX} bytes; split it"
            )));
        }
        if !self.has_failed {
            let words: Vec<_> = words.iter().collect();
            let words = CommandArgs::copy(words).sent_by(caller);
            self.commands
                .push((target, words.in_database(self.database.unwrap_or(database))));
        }
        Ok(())
    }
}

fn encoded(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut reply = Vec::new();
    write(&mut reply);
    reply
}

impl Task {
    /// Whether the client has sent `MULTI` or watches keys.
    #[inline]
    pub(super) fn has_transaction(&self) -> bool {
        let queue = self.transaction.borrow();
        self.follows_multi() || queue.watched_keys > 0 || queue.has_missed_watch
    }

    fn follows_multi(&self) -> bool {
        self.connection.state.borrow().session.follows_multi
    }

    /// Makes the next `EXEC` fail, if the client has sent `MULTI`.
    pub(super) fn fail_transaction(&self) {
        if self.follows_multi() {
            let mut queue = self.transaction.borrow_mut();
            (queue.has_failed, queue.commands) = (true, Vec::new());
        }
    }

    fn end_transaction(&self) -> Queue {
        self.connection.state.borrow_mut().session.follows_multi = false;
        self.transaction.take()
    }

    /// Handles a request of a client that [has a transaction](Self::has_transaction). Returns
    /// `None` if the request should run as usual.
    pub(super) fn take_for_transaction(&self, words: Words<'_>, now_ms: u64) -> Option<Taken> {
        let name = words.get(0).unwrap_or_default();
        let is = |text: &str| name.eq_ignore_ascii_case(text.as_bytes()) && words.len() == 1;
        let follows_multi = self.follows_multi();
        if is("reset") || is("unwatch") && !follows_multi {
            self.end_transaction();
            return None;
        }
        if !follows_multi || name.eq_ignore_ascii_case(b"quit") || builtin::is_http(name) {
            return None;
        }
        let error = |message| encoded(|out| write::error(out, "ERR", message));
        Some(Taken::Answered(if is("exec") {
            return Some(Taken::Exec);
        } else if is("discard") {
            self.end_transaction();
            encoded(write::ok)
        } else if is("multi") {
            error("MULTI calls can not be nested")
        } else if name.eq_ignore_ascii_case(b"watch") && words.len() > 1 {
            error("WATCH inside MULTI is not allowed")
        } else if let Err(refusal) = self.enqueue(words, now_ms) {
            self.fail_transaction();
            refusal
        } else {
            encoded(|out| write::simple(out, "QUEUED"))
        }))
    }

    fn enqueue(&self, words: Words<'_>, now_ms: u64) -> Result<(), Vec<u8>> {
        let (table, mut refusal) = (self.command_table(), Vec::new());
        let state = self.connection.state.borrow();
        let target = self.info.with_facts(&table, now_ms, &[], |facts| {
            builtin::admit(words, &state.session, facts, &mut refusal)
        });
        let node = (&*self.runtime, &*table);
        let target = target
            .filter(|target| login::allows(&state.login, node, (*target, words), &mut refusal));
        let target = target.ok_or(refusal)?;
        let allowed = match target {
            Target::Builtin(builtin) if BUILTINS.contains(&builtin.name) => Ok(()),
            Target::Builtin(builtin) => Err(Failure::Usage(format!(
                "not run: '{}' cannot be part of a transaction; send it without MULTI",
                builtin.name
            ))),
            Target::Guest(target) => {
                let found = self
                    .runtime
                    .service_at(target.service)
                    .zip(table.spec(target));
                found.map_or(Ok(()), |(service, spec)| {
                    transaction::check((service, &table), target, spec)
                })
            }
        };
        let queued = allowed.and_then(|()| {
            let mut queue = self.transaction.borrow_mut();
            if matches!(target, Target::Builtin(builtin) if builtin.name == "select") {
                let index = words.get(1).and_then(wire::integer);
                queue.database = index
                    .and_then(|index| table.catalog().database(index))
                    .or(queue.database);
            }
            queue.push(target, words, (state.login.name(), state.session.database))
        });
        queued.map_err(|failure| reply::encode(&failure))
    }

    /// Answers `WATCH key...`.
    pub(super) async fn watch(&self, words: &CommandArgs) -> Reply {
        let added = self.add_watches(words).await;
        self.transaction.borrow_mut().has_missed_watch |= added.is_err();
        added.map_or_else(Reply::from, |()| Reply::Whole(encoded(write::ok)))
    }

    /// Adds keys to the connection's `WATCH` list. A key that is already watched keeps the version
    /// that was first recorded for it.
    async fn add_watches(&self, words: &CommandArgs) -> Result<(), Failure> {
        let database = words.database();
        let (mut keys, watched) = {
            let queue = self.transaction.borrow();
            let is_new = |key: &&[u8]| {
                queue
                    .watches
                    .iter()
                    .all(|watch| (watch.database, &*watch.key) != (database, *key))
            };
            (
                words.args().filter(is_new).collect::<Vec<_>>(),
                queue.watched_keys,
            )
        };
        keys.sort_unstable();
        keys.dedup();
        if watched + keys.len() > WATCHED_MAX {
            let why = format!("cannot watch more than {WATCHED_MAX} keys; UNWATCH first");
            return Err(Failure::TooBig(why));
        }
        let stamped = Box::pin(transaction::watch(&self.runtime, database, &keys));
        let watches = self.meanwhile(stamped).await?;
        let mut queue = self.transaction.borrow_mut();
        queue.watches.extend(watches);
        queue.watched_keys += keys.len();
        Ok(())
    }

    /// Runs the queued commands and answers `EXEC`.
    pub(super) async fn exec(&self, silent: bool) {
        let (queue, table) = (self.end_transaction(), self.command_table());
        for (target, words) in &queue.commands {
            if matches!(target, Target::Builtin(builtin) if builtin.name.ends_with("publish")) {
                self.await_room_on(&node_commands::channel_of(words)).await;
            }
        }
        let protocol = self.connection.state.borrow().session.protocol();
        let mut out = Vec::new();
        match self.commit(&queue, &table).await {
            Err(failure) => failure.write(&mut out),
            Ok(None) => write::null_array(&mut out, protocol),
            Ok(Some(replies)) => {
                let mut replies = replies.into_iter();
                write::array(&mut out, queue.commands.len());
                for (target, words) in &queue.commands {
                    let start = out.len();
                    match target {
                        Target::Builtin(_) => self.run_builtin(words, &table, &mut out),
                        Target::Guest(target) => {
                            let form = table.syntax(*target).reply_form(words.len());
                            let reply = replies.next();
                            form.transcode(
                                reply.as_deref().unwrap_or(b"_\r\n"),
                                protocol,
                                &mut out,
                            );
                        }
                    }
                    let errors = &self.runtime.observations.refusals.errors;
                    errors.count(out.get(start..).unwrap_or_default());
                }
            }
        }
        if !silent {
            self.reword(&mut out);
            self.connection
                .state
                .borrow_mut()
                .reply(|to| to.append(&mut out));
        }
    }

    /// Runs the queued guest commands of a transaction; see [`transaction::execute`].
    async fn commit(
        &self,
        queue: &Queue,
        table: &CommandTable,
    ) -> Result<Option<Vec<Vec<u8>>>, Failure> {
        if queue.has_failed {
            return Err(Failure::Refused {
                code: "EXECABORT".into(),
                message: "Transaction discarded because of previous errors.".into(),
            });
        }
        if queue.has_missed_watch {
            return Ok(None);
        }
        let of_guest = |(target, words): &(Target, CommandArgs)| match target {
            Target::Guest(target) => Some((*target, words.clone())),
            Target::Builtin(_) => None,
        };
        let commands: Vec<Command> = queue.commands.iter().filter_map(of_guest).collect();
        let mut all = commands.iter();
        let write = all.find(|(target, _)| table.spec(*target).is_some_and(CommandSpec::writes));
        if let Some((target, words)) = write {
            // Record the write for `WAIT`. One command suffices, since every copy of a strong
            // range has an acknowledged write.
            self.note_writes(&WithOptions::plain(*target, words.clone()));
        }
        let executed = transaction::execute(&self.runtime, &commands, &queue.watches);
        let replies = self.meanwhile(executed).await;
        if write.is_some() {
            let error = replies
                .as_ref()
                .err()
                .map(reply::encode)
                .unwrap_or_default();
            self.connection
                .state
                .borrow_mut()
                .pipeline
                .write_answered(&error);
        }
        replies
    }

    /// Runs a queued built-in and appends its reply.
    pub(super) fn run_builtin(&self, words: &CommandArgs, table: &CommandTable, out: &mut Vec<u8>) {
        let (buffer, mut end) = (words.iter().collect::<Vec<_>>().concat(), 0);
        let range = |word: &[u8]| {
            end += word.len();
            end - word.len()..end
        };
        let ranges: Vec<Range<usize>> = words.iter().map(range).collect();
        let (view, now_ms) = (Words::new(&ranges, &buffer), self.runtime.clock.now_ms());
        let next = self.run_checked((table, view), (now_ms, &[]), out);
        match next {
            Next::Replied(_) => {}
            Next::Node(command) => out.extend(node_commands::run(
                &self.runtime,
                &*self.info,
                command,
                words,
            )),
            // A newly deployed guest has taken over the command's name.
            Next::Guest(_) => write::error(
                out,
                "ERR",
                "not run: a newly deployed guest has replaced this built-in command",
            ),
        }
    }
}
