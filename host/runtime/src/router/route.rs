//! Finds a command's partition: the descriptor locates its keys, and their hash gives the
//! partition.

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::guest_version::GuestVersion;
use vnode::request::Consistency;
use vnode::seed;
use vnode::service::Service;
use vnode_protocol::descriptor::{CommandKind, CommandSpec};
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_ring::service::Mode;
use vnode_ring::{PartitionId, RingSize, is_private};

use crate::Runtime;
use crate::observe::overloads::{Cause, Resource};
use crate::registry::command_table::CommandTable;
use crate::router::options::RequestOptions;

/// Which vnodes run a command.
#[derive(Debug, PartialEq, Eq)]
pub enum Route {
    /// The command runs on one vnode.
    One {
        /// The vnode's partition.
        partition: PartitionId,
        /// The hash prefix of the command's first key, in the form in which that key is stored.
        hash: u64,
    },
    /// The command runs on one vnode for each key, and the replies are combined.
    EachKey,
    /// The command runs on a set of vnodes that covers the ring.
    Coverage,
}

/// Checks that a client's command may run, and finds its route and its quorums. `options` are the
/// client's overrides, if it can send any. The command's arity must have been checked.
#[inline]
pub(crate) fn plan(
    runtime: &Runtime,
    command_table: &CommandTable,
    (target, words): (GuestCommand, &CommandArgs),
    options: Option<&RequestOptions>,
) -> Result<(Route, Consistency), Failure> {
    if runtime.router.is_draining() {
        return Err(Failure::Draining);
    }
    plan_admitted(runtime, command_table, (target, words), options)
}

/// Like [`plan`], for a step of a request that a draining node must still finish.
#[inline]
pub(super) fn plan_admitted(
    runtime: &Runtime,
    command_table: &CommandTable,
    (target, words): (GuestCommand, &CommandArgs),
    options: Option<&RequestOptions>,
) -> Result<(Route, Consistency), Failure> {
    let mut consistency = runtime.registry.consistency(command_table, target);
    if let Some(options) = options {
        if runtime
            .service_at(target.service)
            .is_some_and(|service| service.is_strong())
        {
            options.check_strong()?;
        }
        consistency = options.over(consistency)?;
    }
    Ok((locate(runtime, command_table, target, words)?, consistency))
}

/// Counts `count` commands of a client against their service's quota, or refuses them.
#[inline]
pub(crate) fn admit(runtime: &Runtime, service: &Service, count: usize) -> Result<(), Failure> {
    let admitted = service.quota().admit(count);
    admitted.map_err(|limit| over_quota(runtime, service, limit))
}

#[cold]
fn over_quota(runtime: &Runtime, service: &Service, limit: u64) -> Failure {
    runtime.note_overload(Cause::Quota(service.index, Resource::Commands));
    Failure::Refused {
        code: "BUSY".into(),
        message: format!(
            "{} has reached its quota of {limit} commands per second on this node; retry with \
             backoff",
            service.name()
        ),
    }
}

/// Finds the route for a command. The caller must have checked the command's arity.
pub fn locate(
    runtime: &Runtime,
    command_table: &CommandTable,
    target: GuestCommand,
    words: &CommandArgs,
) -> Result<Route, Failure> {
    check_membership(runtime)?;
    command_table.check_database(target, words.database())?;
    let route = route_any(runtime, command_table, target, words)?;
    let range = match route {
        Route::One { partition, .. } => Some(partition),
        Route::EachKey | Route::Coverage => None,
    };
    command_table.check_active(target, range)?;
    Ok(route)
}

/// Refuses commands if this node has lost its cluster membership, or was restored from an older
/// copy and may have only stale rows.
#[inline]
pub(crate) fn check_membership(runtime: &Runtime) -> Result<(), Failure> {
    if runtime.cluster.is_orphaned() {
        return Err(Failure::Refused {
            code: "LOADING".into(),
            message: "this node has lost its cluster membership; see `host status`".into(),
        });
    }
    if runtime.cluster.restores().is_restored_and_alone() {
        return Err(Failure::Refused {
            code: "LOADING".into(),
            message: "this node was restored from an older copy of its data; see `host status`"
                .into(),
        });
    }
    Ok(())
}

fn route_any(
    runtime: &Runtime,
    command_table: &CommandTable,
    target: GuestCommand,
    words: &CommandArgs,
) -> Result<Route, Failure> {
    let (Some(service), Some(guest_version), Some(spec)) = (
        runtime.service_at(target.service),
        command_table.guest_version(target.service),
        command_table.spec(target),
    ) else {
        return Err(no_such_command());
    };
    if matches!(
        spec.kind,
        CommandKind::Coverage | CommandKind::CoverageWrite
    ) {
        return Ok(Route::Coverage);
    }
    let mut keys = command_table.keys(target, spec, words);
    let Some(first) = keys.next() else {
        return match spec.kind {
            CommandKind::Any => Ok(anywhere(runtime, command_table.ring_size())),
            _ => Err(Failure::Usage("the command needs a key".into())),
        };
    };
    check_key(guest_version, first)?;
    let size = command_table.ring_size();
    let (partition, hash) = locate_key(service, spec, size, first);
    if keys.next().is_none() {
        return Ok(Route::One { partition, hash });
    }
    let others = || command_table.keys(target, spec, words).skip(1);
    others().try_for_each(|key| check_key(guest_version, key))?;
    if spec.runs_per_key(words.len()) {
        return Ok(Route::EachKey);
    }
    for key in others() {
        let (other_partition, other_hash) = locate_key(service, spec, size, key);
        let name = || spec.name.to_ascii_lowercase();
        if service.mode() != Mode::Causal && !service.keeps_together(hash, other_hash) {
            return Err(cross_slot(&format!("'{}'", name())));
        }
        if other_partition != partition {
            return Err(Failure::Usage(format!(
                "keys of '{}' are in different partitions; give them one {{tag}}",
                name()
            )));
        }
    }
    Ok(Route::One { partition, hash })
}

/// Rejects a key that is too long or is reserved for a guest's private row.
#[inline]
pub(crate) fn check_key(guest_version: &GuestVersion, key: &[u8]) -> Result<(), Failure> {
    let (bytes, max) = (key.len(), guest_version.guest.limits().key_bytes_max);
    if bytes > max {
        return Err(Failure::TooBig(format!(
            "the key has {bytes} bytes, but the limit is {max} (key_bytes_max)"
        )));
    }
    match is_private(key) {
        true => Err(Failure::Usage(
            "the key is reserved for a guest's private row".into(),
        )),
        false => Ok(()),
    }
}

pub(crate) fn no_such_command() -> Failure {
    Failure::Usage("no such command".into())
}

/// The `CROSSSLOT` error, for an atomic operation whose keys have different tags.
pub(crate) fn cross_slot(of: &str) -> Failure {
    Failure::Refused {
        code: "CROSSSLOT".into(),
        message: format!(
            "the keys of {of} have different tags, and the service is sharded; use the same \
             {{tag}} in all keys, or deploy a new service with placement = \"single\""
        ),
    }
}

fn anywhere(runtime: &Runtime, size: RingSize) -> Route {
    let draw = seed(runtime.router.next_id()) % u64::from(size.get());
    let partition = size.at(u16::try_from(draw).unwrap_or(0));
    Route::One { partition, hash: 0 }
}

fn locate_key(
    service: &Service,
    spec: &CommandSpec,
    size: RingSize,
    key: &[u8],
) -> (PartitionId, u64) {
    let prefix = spec.keys.as_ref().map_or("", |keys| keys.prefix.as_str());
    let hash = service.hash_of(key);
    let place = if prefix.is_empty() {
        hash
    } else {
        let prefixed = [prefix.as_bytes(), key].concat();
        service.hash_of(&prefixed)
    };
    (size.range_of(place), hash)
}
