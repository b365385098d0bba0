//! Which role each command needs, and on which resources.

use vnode::args::CommandArgs;
use vnode_access::{AUDIT, Caller, Forbidden, Resource, Role};
use vnode_protocol::resp::builtin::Builtin;
use vnode_protocol::resp::catalog::{GuestCommand, Target};
use vnode_protocol::resp::codec::Words;

use crate::Runtime;
use crate::client::node_commands;
use crate::registry::command_table::CommandTable;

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

/// Authorizes a guest command.
///
/// # Errors
/// Names the permission that the caller lacks.
pub fn check_command(
    runtime: &Runtime,
    caller: &Caller,
    target: GuestCommand,
    words: &CommandArgs,
) -> Result<(), Forbidden> {
    let table = runtime.registry.command_table();
    check_guest(
        runtime,
        &table,
        caller,
        target,
        (words.len(), |at| Some(words.get(at))),
    )
}

/// Authorizes a guest command. A command without keys, or a coverage command, needs permission for
/// the whole service, since it may access any key.
#[inline]
fn check_guest<'a>(
    runtime: &Runtime,
    table: &CommandTable,
    caller: &Caller,
    target: GuestCommand,
    (count, word): (usize, impl Fn(usize) -> Option<&'a [u8]> + Copy),
) -> Result<(), Forbidden> {
    let authorize = |role, resource| runtime.access.authorize(caller, role, resource);
    let Some((service, spec)) = runtime.service_at(target.service).zip(table.spec(target)) else {
        return authorize(Role::Admin, Resource::Cluster);
    };
    let role = if spec.writes() {
        Role::Write
    } else {
        Role::Read
    };
    let whole = Resource::Service(service.name());
    if caller.grant().prefixes.is_empty() || spec.covers() {
        return authorize(role, whole);
    }
    let positions = table.details(target).key_positions(spec, count, word);
    let mut keys = positions.map(|at| word(at).unwrap_or_default()).peekable();
    match keys.peek() {
        Some(_) => keys.try_for_each(|key| {
            runtime
                .access
                .authorize(caller, role, Resource::Key(service.name(), key))
        }),
        None => authorize(role, whole),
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
        "subscribe" => args.try_for_each(|channel| read(Resource::Channel(channel))),
        "psubscribe" => args.try_for_each(|pattern| read(Resource::Pattern(pattern))),
        "publish" => authorize(Role::Write, Resource::Channel(first)),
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
