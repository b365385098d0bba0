//! Connection commands: PING, ECHO, HELLO, AUTH, QUIT, RESET, SELECT, TIME, WAIT, and the immediate
//! replies of transaction commands.

use super::client::set_name;
use super::info::REDIS_VERSION;
use super::{After, Call, integer, lossy, wrong_arity};
use crate::resp::codec::Words;
use crate::resp::value::Value;
use crate::resp::{Protocol, write};

const WRONGPASS: &str = "invalid username-password pair or user is disabled.";

pub(super) fn ping(call: &mut Call<'_>) -> After {
    match call.words.len() {
        1 => write::simple(call.out, "PONG"),
        2 => write::bulk(call.out, call.word(1)),
        _ => wrong_arity("ping", call.out),
    }
    After::Continue
}

pub(super) fn echo(call: &mut Call<'_>) -> After {
    write::bulk(call.out, call.word(1));
    After::Continue
}

pub(super) fn quit(call: &mut Call<'_>) -> After {
    call.ok();
    After::Close
}

pub(super) fn reset(call: &mut Call<'_>) -> After {
    call.session.reset(call.facts.password.is_none());
    write::simple(call.out, "RESET");
    After::Continue
}

/// Starts a transaction. The node queues the following commands and handles `EXEC` and `DISCARD`.
pub(super) fn multi(call: &mut Call<'_>) -> After {
    call.session.follows_multi = true;
    call.ok()
}

/// `EXEC` or `DISCARD` outside a transaction.
pub(super) fn without_multi(call: &mut Call<'_>) -> After {
    let name = lossy(call.word(0)).to_ascii_uppercase();
    call.err(&format!("{name} without MULTI"))
}

/// Handles `UNWATCH` by replying `OK`. The watched keys are cleared by the node, not here.
pub(super) fn unwatch(call: &mut Call<'_>) -> After {
    call.ok()
}

/// Handles `READONLY` and `READWRITE`, which only Redis Cluster clients send.
pub(super) fn cluster_mode(call: &mut Call<'_>) -> After {
    call.session.is_slot_aware = true;
    call.ok()
}

pub(super) fn select(call: &mut Call<'_>) -> After {
    let Some(index) = integer(call.word(1)) else {
        return call.err("value is not an integer or out of range");
    };
    match call.facts.catalog.database(index) {
        Some(database) => call.session.database = database,
        None => return call.err("DB index is out of range"),
    }
    call.ok()
}

/// Every node accepts writes, and none is a replica in Redis's sense.
pub(super) fn role(call: &mut Call<'_>) -> After {
    call.reply(&Value::Array(vec![
        "master".into(),
        Value::Int(0),
        Value::Array(Vec::new()),
    ]))
}

pub(super) fn time(call: &mut Call<'_>) -> After {
    let now = call.facts.now_us;
    let parts = [now / 1_000_000, now % 1_000_000].map(|part| part.to_string());
    call.reply(&Value::array(parts))
}

/// Validates the arguments of `WAIT`, and replies with the replica count stored in the session. The
/// actual waiting is done by the node, which then counts the replicas again.
pub(super) fn wait(call: &mut Call<'_>) -> After {
    if integer(call.word(1)).is_none() {
        return call.err("value is not an integer or out of range");
    }
    match integer(call.word(2)) {
        None => return call.err("timeout is not an integer or out of range"),
        Some(timeout) if timeout < 0 => return call.err("timeout is negative"),
        Some(_) => {}
    }
    write::count(call.out, call.session.replicas.into());
    After::Continue
}

/// The credentials in an `AUTH` or `HELLO` request: an optional user name and a password.
pub type Presented<'a> = (Option<&'a [u8]>, &'a [u8]);

/// Extracts the credentials from a request. The node verifies them before dispatch, because
/// password verification is too slow to run inside a built-in.
#[inline]
pub fn presented(words: Words<'_>) -> Option<Presented<'_>> {
    match (words.get(0)?, words.len()) {
        (name, 2) if name.eq_ignore_ascii_case(b"auth") => Some((None, words.get(1)?)),
        (name, 3) if name.eq_ignore_ascii_case(b"auth") => Some((words.get(1), words.get(2)?)),
        (name, 5..) if name.eq_ignore_ascii_case(b"hello") => Hello::parse(words).ok()?.credentials,
        _ => None,
    }
}

pub(super) fn auth(call: &mut Call<'_>) -> After {
    let Some(credentials) = presented(call.words) else {
        return call.err("syntax error");
    };
    if call.words.len() == 2 && call.facts.password.is_none() {
        return call.err(
            "AUTH <password> called without any password configured for the default user. \
             Are you sure your configuration is correct?",
        );
    }
    if !verify(call, credentials) {
        return call.error("WRONGPASS", WRONGPASS);
    }
    call.session.authenticated = true;
    call.ok()
}

/// Checks credentials. With no password configured, only the default user exists and any password
/// is accepted.
fn verify(call: &Call<'_>, (user, password): Presented<'_>) -> bool {
    let user = user.unwrap_or(b"default");
    match call.facts.password {
        Some(verify) => verify(user, password),
        None => user == b"default",
    }
}

/// The arguments of `HELLO`.
struct Hello<'a> {
    protocol: Option<Protocol>,
    credentials: Option<Presented<'a>>,
    name: Option<&'a [u8]>,
}

impl<'a> Hello<'a> {
    /// Parses the arguments. The error is a RESP error code and its message.
    fn parse(words: Words<'a>) -> Result<Hello<'a>, (&'static str, String)> {
        let protocol = match words.get(1).map(integer) {
            None => None,
            Some(Some(2)) => Some(Protocol::Resp2),
            Some(Some(3)) => Some(Protocol::Resp3),
            Some(Some(_)) => return Err(("NOPROTO", "unsupported protocol version".into())),
            Some(None) => {
                let why = "Protocol version is not an integer or out of range";
                return Err(("ERR", why.into()));
            }
        };
        let (mut credentials, mut name, mut position) = (None, None, 2);
        while let Some(option) = words.get(position) {
            let is = |text: &[u8]| option.eq_ignore_ascii_case(text);
            match (words.get(position + 1), words.get(position + 2)) {
                (user, Some(password)) if is(b"AUTH") => {
                    credentials = Some((user, password));
                    position += 3;
                }
                (Some(value), _) if is(b"SETNAME") => {
                    name = Some(value);
                    position += 2;
                }
                _ => {
                    let why = format!("Syntax error in HELLO option '{}'", lossy(option));
                    return Err(("ERR", why));
                }
            }
        }
        Ok(Hello {
            protocol,
            credentials,
            name,
        })
    }
}

pub(super) fn hello(call: &mut Call<'_>) -> After {
    let hello = match Hello::parse(call.words) {
        Ok(hello) => hello,
        Err((code, message)) => return call.error(code, &message),
    };
    if let Some(credentials) = hello.credentials {
        if !verify(call, credentials) {
            return call.error("WRONGPASS", WRONGPASS);
        }
        call.session.authenticated = true;
    }
    if !call.session.authenticated {
        return call.error(
            "NOAUTH",
            "HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> \
             option can be used to authenticate the client and select the RESP protocol version at the same time",
        );
    }
    if let Some(Err(message)) = hello.name.map(|name| set_name(call.session, name)) {
        return call.err(message);
    }
    call.session.client.protocol = hello.protocol.unwrap_or(call.session.client.protocol);
    let introduction = introduction(call);
    call.reply(&introduction)
}

fn introduction(call: &Call<'_>) -> Value {
    let proto = match call.protocol() {
        Protocol::Resp2 => 2,
        Protocol::Resp3 => 3,
    };
    let modules = call.facts.catalog.offered_services().map(|service| {
        Value::map([
            ("name", service.name.as_str().into()),
            ("ver", Value::Int(number(&service.version))),
            ("version", service.version.as_str().into()),
        ])
    });
    Value::map([
        ("server", "vnode-host".into()),
        // Client libraries treat this as the Redis version.
        ("version", REDIS_VERSION.into()),
        ("proto", Value::Int(proto)),
        (
            "id",
            Value::Int(i64::try_from(call.session.client.id).unwrap_or(i64::MAX)),
        ),
        ("mode", "standalone".into()),
        ("role", "master".into()),
        ("modules", Value::array(modules)),
    ])
}

/// Encodes a version like Redis modules do: 1.2.3 is 10203. Non-numeric parts count as 0.
fn number(version: &str) -> i64 {
    let part = |part: &str| part.parse::<i64>().unwrap_or(0).clamp(0, 99);
    let mut parts = version
        .split(['.', '-', '+'])
        .map(part)
        .chain(std::iter::repeat(0));
    parts.by_ref().take(3).fold(0, |sum, part| sum * 100 + part)
}
