//! Which role each request of a RESP client needs, and on which resources.

use vnode::args::CommandArgs;
use vnode_access::{AUDIT, Caller, Forbidden, Resource, Role};
use vnode_protocol::resp::builtin::Builtin;
use vnode_protocol::resp::catalog::Target;
use vnode_protocol::resp::codec::Words;

use crate::Runtime;
use crate::client::node_commands;
use crate::registry::command_table::CommandTable;
pub use crate::router::permissions::check_command;
use crate::router::permissions::check_guest;

/// The built-ins that any user may run: they show no stored data, and change only their own
/// connection. A built-in listed neither here nor in [`check_builtin`] needs an admin.
#[rustfmt::skip]
const FOR_ANY_USER: &[&str] = &[
    "ping", "echo", "select", "time", "info", "wait", "multi", "exec", "discard", "unwatch",
    "unsubscribe", "punsubscribe", "client|id", "client|getname", "client|setname",
    "client|setinfo", "client|info", "client|no-evict", "client|no-touch", "client|reply",
    "client|help", "command", "command|count", "command|list", "command|info", "command|docs",
    "command|getkeys", "command|help", "config|get", "config|help", "cluster|info",
    "cluster|slots", "cluster|shards", "cluster|nodes", "cluster|myid", "cluster|keyslot",
    "readonly", "readwrite", "vnode.preflist", "vnode.ring", "vnode.status", "vnode.help",
    "sunsubscribe", "pubsub|numpat", "pubsub|help", "role",
];

/// Authorizes a request whose arity has been checked.
#[inline]
pub(super) fn check(
    runtime: &Runtime,
    table: &CommandTable,
    caller: &Caller,
    target: Target,
    words: Words<'_>,
) -> Result<(), Forbidden> {
    match target {
        Target::Guest(target) => check_guest(
            runtime,
            table,
            caller,
            target,
            (words.len(), |at| words.get(at)),
        ),
        Target::Builtin(builtin) => check_builtin(runtime, caller, builtin, words),
    }
}

fn check_builtin(
    runtime: &Runtime,
    caller: &Caller,
    builtin: &Builtin,
    words: Words<'_>,
) -> Result<(), Forbidden> {
    let authorize = |role, resource: Resource<'_>| runtime.access.authorize(caller, role, resource);
    let read = |resource: Resource<'_>| authorize(Role::Read, resource);
    let (first, mut args) = (words.get(1).unwrap_or_default(), words.iter().skip(1));
    let copied = || CommandArgs::copy(words.iter().collect::<Vec<_>>());
    match builtin.name {
        name if FOR_ANY_USER.contains(&name) => Ok(()),
        "subscribe" | "ssubscribe" => args.try_for_each(|channel| read(Resource::Channel(channel))),
        "psubscribe" => args.try_for_each(|pattern| read(Resource::Pattern(pattern))),
        "pubsub|numsub" | "pubsub|shardnumsub" => args
            .skip(1)
            .try_for_each(|channel| read(Resource::Channel(channel))),
        "pubsub|channels" | "pubsub|shardchannels" => {
            read(Resource::Pattern(args.nth(1).unwrap_or(b"*")))
        }
        "publish" | "spublish" => authorize(Role::Write, Resource::Channel(first)),
        "watch" => args.try_for_each(|key| read(Resource::AnyKey(key))),
        "vnode.replicas" => match node_commands::service_of(runtime, &copied()) {
            Ok(service) => read(Resource::Key(service.name(), first)),
            Err(_) => read(Resource::AnyKey(first)),
        },
        // The wrapped command is authorized by `check_command` once it has been parsed.
        "vnode.trace" | "vnode.with" => Ok(()),
        command => {
            let (user, outcome) = (&**caller.name(), authorize(Role::Admin, Resource::Cluster));
            tracing::info!(target: AUDIT, user, command, allowed = outcome.is_ok(), "admin command");
            outcome
        }
    }
}
