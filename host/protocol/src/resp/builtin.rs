//! Built-in commands, and the admission checks that every request passes.
//!
//! [`dispatch`] defines the order of the checks (known command, arity, authentication) and uses
//! Redis' error text for each. Built-ins are pure: they read [`Facts`], change the [`Session`] and
//! append a reply. Work that needs the node, its guests or its connections is returned to the
//! caller as [`Next`].

mod client;
mod command;
mod config;
mod connection;
mod info;
mod pubsub;
mod slowlog;
mod table;
#[cfg(test)]
mod tests;

pub use connection::{Presented, presented};
#[doc(hidden)]
pub use info::needs_server_stats;
pub use info::{InfoNeeds, info_needs};
pub use table::TABLE;

use super::catalog::{GuestCommand, Target};
use super::codec::Words;
use super::facts::Facts;
use super::session::{NodeRequest, Session};
use super::value::Value;
use super::wire::integer;
use super::{Protocol, write};

/// Maximum bytes of a client's arguments that an error message echoes, as in Redis.
const ECHO_MAX: usize = 128;

/// A built-in command or subcommand.
#[derive(Debug)]
pub struct Builtin {
    /// The name in lower case; for a subcommand, like `client|id`.
    pub name: &'static str,
    /// Number of arguments including the command and subcommand names; -N means N or more.
    pub arity: i32,
    /// The command's group in the `COMMAND DOCS` reply.
    pub group: &'static str,
    /// A one-line description.
    pub summary: &'static str,
    /// The argument syntax, in the notation of the Redis documentation.
    pub syntax: &'static str,
    /// Position of the command's key, if it has one.
    pub key: Option<u32>,
    /// Whether the command may run before the client has authenticated.
    pub before_auth: Gate,
    /// The subcommands; empty for most commands.
    pub subcommands: &'static [Builtin],
    run: Run,
}

/// Whether a command needs an authenticated connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gate {
    /// The command is allowed before the client has authenticated.
    Open,
    /// The command is refused with NOAUTH until the client has authenticated.
    Locked,
}

/// How a built-in is executed.
#[derive(Clone, Copy, Debug)]
enum Run {
    /// This crate executes the command itself, by calling the given function.
    Local(fn(&mut Call<'_>) -> After),
    /// This crate does not execute the command, but returns it for the node to execute.
    Node(NodeCommand),
    /// Execution is delegated to the subcommand that the request names.
    Subcommand,
}

/// Built-in commands that the node must execute. Their arity has been checked, but their arguments
/// have not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeCommand {
    /// `VNODE.PREFLIST key [SERVICE s]`
    Preflist,
    /// `VNODE.TRACE command...`, `VNODE.WITH ... -- command...`
    Wished,
    /// `VNODE.REPLICAS key [SERVICE s]`
    Replicas,
    /// `VNODE.RING`
    Ring,
    /// `VNODE.STATUS`
    Status,
    /// `SUBSCRIBE` and `UNSUBSCRIBE`, with their `P` and `S` forms
    Subscription,
    /// `PUBLISH channel message`, `SPUBLISH channel message`
    Publish,
    /// `WATCH key...`
    Watch,
    /// `SLOWLOG GET [count]`, `SLOWLOG LEN`, `SLOWLOG RESET`
    SlowLog,
    /// `CLUSTER INFO`, `SLOTS`, `SHARDS`, `NODES`, `MYID` and `KEYSLOT key`
    Slots,
}

impl NodeCommand {
    /// Whether the command's reply has to wait for vnodes.
    pub fn asks_vnodes(self) -> bool {
        matches!(
            self,
            NodeCommand::Wished
                | NodeCommand::Replicas
                | NodeCommand::Publish
                | NodeCommand::Watch
                | NodeCommand::SlowLog
        )
    }
}

/// What the caller does after [`dispatch`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Next {
    /// The command is complete, and its reply has been appended to the output.
    Replied(After),
    /// No reply has been appended. The node must execute the command and reply.
    Node(NodeCommand),
    /// No reply has been appended. The guest must execute the command, whose arity has been
    /// checked.
    Guest(GuestCommand),
}

/// Which connections to close after a command's reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum After {
    /// All connections stay open.
    Continue,
    /// This connection is closed once the reply is sent.
    Close,
    /// The connections with these ids are closed. The calling connection is closed only after its
    /// reply is sent.
    Kill(Vec<u64>),
}

/// One invocation of a built-in command.
struct Call<'a> {
    words: Words<'a>,
    session: &'a mut Session,
    facts: &'a Facts<'a>,
    out: &'a mut Vec<u8>,
}

impl<'a> Call<'a> {
    fn word(&self, position: usize) -> &'a [u8] {
        self.words.get(position).unwrap_or_default()
    }

    fn is(&self, position: usize, text: &str) -> bool {
        self.word(position).eq_ignore_ascii_case(text.as_bytes())
    }

    fn protocol(&self) -> Protocol {
        self.session.protocol()
    }

    fn ok(&mut self) -> After {
        write::ok(self.out);
        After::Continue
    }

    fn err(&mut self, message: &str) -> After {
        self.error("ERR", message)
    }

    fn error(&mut self, code: &str, message: &str) -> After {
        write::error(self.out, code, message);
        After::Continue
    }

    fn reply(&mut self, value: &Value) -> After {
        value.encode(self.protocol(), self.out);
        After::Continue
    }

    /// Leaves the command to the node, which replaces the reply.
    fn ask_node(&mut self, request: NodeRequest) -> After {
        self.session.request = Some(Box::new(request));
        self.err("this command is not available in this context")
    }

    /// Replies with human-readable, multi-line text.
    fn text(&mut self, text: &str) -> After {
        write::verbatim(self.out, *b"txt", text, self.protocol());
        After::Continue
    }

    /// Replies with an array of lines in the format of Redis' HELP subcommands.
    fn help(&mut self, command: &str, lines: &[&str]) -> After {
        let first = format!("{command} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:");
        let last = ["HELP", "    Prints this help."];
        let lines = std::iter::once(first.as_str())
            .chain(lines.iter().copied())
            .chain(last);
        self.reply(&Value::Array(lines.map(Value::simple).collect()))
    }
}

/// Validates one request, and replies to it if it is a built-in that this crate can execute.
/// `words` must not be empty.
pub fn dispatch(
    words: Words<'_>,
    session: &mut Session,
    facts: &Facts<'_>,
    out: &mut Vec<u8>,
) -> Next {
    dispatch_if(words, session, facts, out, |_, _| true)
}

/// Like [`dispatch`], but also checks the request with `is_allowed`. That callback appends the
/// error reply if it refuses the request.
#[inline]
pub fn dispatch_if(
    words: Words<'_>,
    session: &mut Session,
    facts: &Facts<'_>,
    out: &mut Vec<u8>,
    is_allowed: impl FnOnce(Target, &mut Vec<u8>) -> bool,
) -> Next {
    session.client.active_ms = facts.now_ms();
    if is_http(words.get(0).unwrap_or_default()) {
        write::error(
            out,
            "ERR",
            "this is the Redis port; send HTTP requests to the HTTP port",
        );
        return Next::Replied(After::Close);
    }
    let admitted = admit(words, session, facts, out);
    let Some(target) = admitted.filter(|target| is_allowed(*target, out)) else {
        return Next::Replied(After::Continue);
    };
    session.client.last = Some(target);
    let builtin = match target {
        Target::Guest(guest) => return Next::Guest(guest),
        Target::Builtin(builtin) => builtin,
    };
    match builtin.run {
        Run::Node(command) => Next::Node(command),
        Run::Local(run) => Next::Replied(run(&mut Call {
            words,
            session,
            facts,
            out,
        })),
        // `admit` has already resolved any subcommand, so this arm is reached only if the request
        // names no subcommand.
        Run::Subcommand => {
            wrong_arity(builtin.name, out);
            Next::Replied(After::Continue)
        }
    }
}

/// Whether `name` starts an HTTP POST or a `Host:` header. A web page can make a browser send such
/// a request to this port, and its body must not run as commands. Redis closes these connections
/// too.
pub fn is_http(name: &[u8]) -> bool {
    [&b"POST"[..], b"Host:"]
        .iter()
        .any(|first| name.eq_ignore_ascii_case(first))
}

/// Resolves a request to its command, or appends an error and returns `None`. It runs nothing.
pub fn admit(
    words: Words<'_>,
    session: &Session,
    facts: &Facts<'_>,
    out: &mut Vec<u8>,
) -> Option<Target> {
    let name = words.get(0).unwrap_or_default();
    let Some(mut target) = facts.catalog.find(name) else {
        unknown_command(words, out);
        return None;
    };
    if let (Target::Builtin(builtin), Some(word)) = (target, words.get(1))
        && !builtin.subcommands.is_empty()
    {
        let Some(subcommand) = builtin.subcommand(word) else {
            unknown_subcommand(builtin, word, out);
            return None;
        };
        target = Target::Builtin(subcommand);
    }
    let (fits, open) = match target {
        Target::Builtin(builtin) => (fits(builtin.arity, words.len()), builtin.before_auth),
        Target::Guest(guest) => {
            let spec = facts.catalog.guest(guest).map(|(_, spec)| spec);
            (
                spec.is_some_and(|spec| spec.takes(words.len())),
                Gate::Locked,
            )
        }
    };
    if !fits {
        match target {
            Target::Builtin(builtin) => wrong_arity(builtin.name, out),
            Target::Guest(_) => wrong_arity(&lossy(name).to_ascii_lowercase(), out),
        }
        return None;
    }
    if open == Gate::Locked && !session.authenticated {
        write::error(out, "NOAUTH", "Authentication required.");
        return None;
    }
    Some(target)
}

impl Builtin {
    /// Finds a subcommand by name, ignoring case.
    fn subcommand(&self, word: &[u8]) -> Option<&'static Builtin> {
        self.subcommands.iter().find(|subcommand| {
            let name = subcommand.name.rsplit('|').next().unwrap_or_default();
            name.as_bytes().eq_ignore_ascii_case(word)
        })
    }
}

/// Whether a call with `words` arguments, including the name, matches the arity.
fn fits(arity: i32, words: usize) -> bool {
    let least = arity.unsigned_abs() as usize;
    if arity < 0 {
        words >= least
    } else {
        words == least
    }
}

/// Appends Redis' error for an unknown command.
pub fn unknown_command(words: Words<'_>, out: &mut Vec<u8>) {
    let mut message = b"unknown command '".to_vec();
    message.extend(
        words
            .iter()
            .take(1)
            .flat_map(|name| name.iter().take(ECHO_MAX)),
    );
    message.extend_from_slice(b"', with args beginning with: ");
    let start = message.len();
    for argument in words.skip(1).iter() {
        let room = ECHO_MAX.saturating_sub(message.len() - start);
        if room == 0 {
            break;
        }
        message.push(b'\'');
        message.extend(argument.iter().take(room));
        message.extend_from_slice(b"' ");
    }
    write::error(out, "ERR", &String::from_utf8_lossy(&message));
}

/// Appends Redis' error for a call with too few or too many arguments. `name` is lower case.
pub fn wrong_arity(name: &str, out: &mut Vec<u8>) {
    write::error(
        out,
        "ERR",
        &format!("wrong number of arguments for '{name}' command"),
    );
}

fn unknown_subcommand(builtin: &Builtin, word: &[u8], out: &mut Vec<u8>) {
    let message = if builtin.name == "cluster" {
        "CLUSTER supports only INFO, SLOTS, SHARDS, NODES, MYID and KEYSLOT; use VNODE.RING to \
         see the ring, and `host cluster` to change the cluster"
            .to_owned()
    } else {
        let (word, name) = (lossy(word), builtin.name.to_ascii_uppercase());
        format!("unknown subcommand '{word}'. Try {name} HELP.")
    };
    write::error(out, "ERR", &message);
}

/// Converts a client's argument to truncated text for an error message.
fn lossy(word: &[u8]) -> String {
    String::from_utf8_lossy(word.get(..ECHO_MAX).unwrap_or(word)).into_owned()
}
