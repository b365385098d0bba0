//! Sends the commands of a transaction to the one vnode that has all their keys, or else
//! `across` the ranges.

mod across;

use std::sync::Arc;

use vnode::Serial;
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::service::Service;
use vnode::service::traffic::outcome_of;
use vnode::transaction::{Transaction, attach_database};
use vnode_protocol::descriptor::CommandSpec;
use vnode_protocol::fault::Code;
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_protocol::resp::wire;
use vnode_ring::service::Mode;
use vnode_ring::{HashId, PartitionId, database_row};

use super::aggregation::Aggregation;
use super::atomic::Ranges;
use super::reply::{self, Reply};
use super::retry;
use super::route;
use super::submit::{Place, Submission};
use crate::observe::hot_keys;
use crate::registry::command_table::CommandTable;
use crate::{Runtime, join_all};

/// A command with its arguments, whose arity has been checked.
pub(crate) type Command = (GuestCommand, CommandArgs);

/// A key that a client is watching in one service, with the key's version at the time of `WATCH`.
pub(crate) struct Watch {
    service: usize,
    pub(crate) database: u8,
    pub(crate) key: Vec<u8>,
    /// The vnode's reply to `WATCH`, which holds the key's version. If the reply is an error, the
    /// key counts as changed.
    stamp: Vec<u8>,
}

impl Watch {
    /// The key of the row that the service stores the watched key in.
    fn row(&self, service: &Service) -> Vec<u8> {
        match self.database {
            0 => self.key.clone(),
            database => database_row(service.placement.hash_of(&self.key), database, &self.key),
        }
    }
}

/// The request for a transaction.
pub(super) struct Plan {
    lead: GuestCommand,
    pub(super) place: (PartitionId, u64),
    pub(super) words: CommandArgs,
}

/// Rejects a command that cannot be part of a transaction.
pub(crate) fn check(
    (service, table): (&Service, &CommandTable),
    target: GuestCommand,
    spec: &CommandSpec,
) -> Result<(), Failure> {
    let name = service.name();
    if service.mode() == Mode::Causal {
        return Err(Failure::Usage(format!(
            "not run: transactions need a strong service, but {name} is causal; send the pipeline \
             without MULTI (redis-py: transaction=False), or see `host service set {name} \
             --consistency strong`"
        )));
    }
    let is_in_one_range =
        service.placement.hash == HashId::Single && table.server(target.service).is_some();
    let why = match (table.is_procedure(target), spec.covers()) {
        (true, _) => "is a procedure",
        (_, true) if !is_in_one_range => "runs on the whole ring",
        _ => return Ok(()),
    };
    Err(Failure::Usage(format!(
        "not run: '{}' {why}, so it cannot be part of a transaction; send it without MULTI",
        spec.name.to_ascii_lowercase()
    )))
}

/// Checks that the commands and the watched keys can form one transaction, and returns its plan.
pub(super) fn plan(
    runtime: &Runtime,
    table: &CommandTable,
    commands: &[Command],
    watches: &[Watch],
) -> Result<Plan, Failure> {
    let unknown = route::no_such_command;
    // Choose one command to represent the transaction, preferably a write. That command determines
    // which error the client gets if the reply is lost.
    let rank = |(target, _): &&Command| {
        table
            .spec(*target)
            .map(|one| (one.writes(), one.keys.is_some()))
    };
    let (lead, lead_words) = commands.iter().max_by_key(rank).ok_or_else(unknown)?;
    let service = runtime.service_at(lead.service).ok_or_else(unknown)?;
    let version = table.guest_version(lead.service).ok_or_else(unknown)?;
    let watches = || watches.iter().filter(|watch| watch.service == lead.service);
    let mut keys: Vec<&[u8]> = watches().map(|watch| watch.key.as_slice()).collect();
    let mut specs = Vec::with_capacity(commands.len());
    for (target, words) in commands {
        if target.service != lead.service {
            let message = "all commands in a transaction must belong to the same service".into();
            let code = "CROSSSLOT".into();
            return Err(Failure::Refused { code, message });
        }
        let spec = table.spec(*target).ok_or_else(unknown)?;
        check((service, table), *target, spec)?;
        table.check_database(*target, words.database())?;
        keys.extend(table.keys(*target, spec, words));
        specs.push(spec);
    }
    let mut first = None;
    for key in keys {
        route::check_key(version, key)?;
        let hash = service.placement.hash_of(key);
        if !service.keeps_together(*first.get_or_insert(hash), hash) {
            return Err(route::cross_slot("the transaction"));
        }
    }
    let hash = first.unwrap_or_default();
    let range = table.ring_size().range_of(hash);
    for (target, _) in commands {
        table.check_active(*target, Some(range))?;
    }
    let command = |(spec, (_, words)): (&CommandSpec, &Command)| {
        (
            attach_database(&spec.name, words.database()),
            words.args().map(<[u8]>::to_vec).collect(),
        )
    };
    let transaction = Transaction {
        watched: watches()
            .map(|watch| (watch.row(service), watch.stamp.clone()))
            .collect(),
        commands: specs.into_iter().zip(commands).map(command).collect(),
    };
    let lead_spec = table.spec(*lead).ok_or_else(unknown)?;
    Ok(Plan {
        lead: *lead,
        place: (range, hash),
        words: transaction
            .words(&first_call(lead_spec, lead_words))
            .sent_by(lead_words.caller()),
    })
}

/// The arguments that determine a command's route if it is rerouted after a resize. For a per-key
/// command, these are the arguments for its first key.
pub(super) fn first_call(spec: &CommandSpec, words: &CommandArgs) -> CommandArgs {
    match spec
        .calls(words.len())
        .next()
        .filter(|_| spec.runs_per_key(words.len()))
    {
        Some(positions) => CommandArgs::copy(positions.map(|at| words.get(at))),
        None => words.clone(),
    }
}

/// Runs a transaction and returns the reply to each command; `None` if a watched key has changed.
pub(crate) async fn execute(
    runtime: &Arc<Runtime>,
    commands: &[Command],
    watches: &[Watch],
) -> Result<Option<Vec<Vec<u8>>>, Failure> {
    let _guard = runtime.router.begin_call();
    check_serving(runtime)?;
    if commands.is_empty() {
        let now = watches.iter().map(|watch| stamp(runtime, watch));
        let now = join_all(now.collect()).await;
        let is_same = |(watch, now): (&Watch, &Vec<u8>)| watch.stamp == *now && is_stamp(now);
        return Ok(watches.iter().zip(&now).all(is_same).then(Vec::new));
    }
    let table = runtime.registry.command_table();
    let (lead, plan) = match (plan(runtime, &table, commands, watches), commands) {
        (Ok(plan), _) => (plan.lead, Some(plan)),
        (Err(failure), [(first, _), others @ ..])
            if failure.is(Code::CrossSlot)
                && runtime.is_at_level_4()
                && others
                    .iter()
                    .all(|(other, _)| other.service == first.service) =>
        {
            (*first, None)
        }
        (Err(failure), _) => return Err(failure),
    };
    for (target, words) in commands {
        hot_keys::offer_call(runtime, &table, (*target, words));
    }
    if let Some(service) = runtime.service_at(lead.service) {
        route::admit(runtime, service, commands.len())?;
    }
    // If the service was deployed after the `WATCH`, no version was recorded for the watched key.
    // Treat such a key as changed.
    let is_stamped = |watch: &Watch| {
        watches.iter().any(|own| {
            own.service == lead.service && (own.database, &own.key) == (watch.database, &watch.key)
        })
    };
    if !watches
        .iter()
        .all(|watch| watch.service == lead.service || is_stamped(watch))
    {
        return Ok(None);
    }
    let reply = match plan {
        Some(plan) => send(runtime, &table, plan).await?,
        None => {
            let ranges = Ranges::of(runtime, lead.service, None)?;
            Box::pin(across::execute(ranges, commands, watches)).await?
        }
    };
    match reply.first() {
        Some(b'*') => {}
        Some(b'_') => return Ok(None),
        _ => {
            runtime.registry.count_answer(lead, outcome_of(&reply));
            return Err(Failure::of_answer(&reply));
        }
    }
    let joined = |((target, _), calls): (&Command, &[u8])| {
        let reply = join(runtime, table.spec(*target)?, calls);
        runtime.registry.count_answer(*target, outcome_of(&reply));
        Some(reply)
    };
    Ok(Some(
        commands
            .iter()
            .zip(wire::each_member(&reply))
            .filter_map(joined)
            .collect(),
    ))
}

async fn send(runtime: &Runtime, table: &CommandTable, plan: Plan) -> Result<Vec<u8>, Failure> {
    let lead = table.spec(plan.lead).ok_or_else(route::no_such_command)?;
    let place = Place {
        partition: plan.place.0,
        hash: plan.place.1,
        consistency: runtime.registry.consistency(table, plan.lead),
    };
    let submission = Submission::command(runtime.router.next_id(), plan.lead, place, plan.words);
    let reply = submission.send(runtime, lead.writes()).await;
    let reply = reply.unwrap_or_else(|failure| reply::encode(&failure));
    Ok(retry::correct(lead.kind, &reply).unwrap_or(reply))
}

/// Builds the reply to one command of a transaction. `calls` is either an error, or an array with
/// one reply for each guest call that the command needed.
pub(super) fn join(runtime: &Runtime, spec: &CommandSpec, calls: &[u8]) -> Vec<u8> {
    match wire::each_member(calls).collect::<Vec<_>>().as_slice() {
        [] => calls.to_vec(),
        [only] => only.to_vec(),
        replies => {
            let mut joined = Aggregation::new(spec.aggregate, &runtime.limits);
            let added = replies.iter().try_for_each(|reply| joined.add(reply));
            added
                .map_or_else(Reply::from, |()| joined.into_reply())
                .into_bytes()
        }
    }
}

/// Gets the watch versions of keys in every strong service, since `WATCH` does not name a service.
pub(crate) async fn watch(
    runtime: &Arc<Runtime>,
    database: u8,
    keys: &[&[u8]],
) -> Result<Vec<Watch>, Failure> {
    let _guard = runtime.router.begin_call();
    check_serving(runtime)?;
    let (mut services, mut watches) = (runtime.served(&runtime.view()), Vec::new());
    services.retain(|service| service.mode() != Mode::Causal);
    let Some(any) = services.first() else {
        let why = "WATCH needs a strong service, but none is deployed; see `host service list`";
        return Err(Failure::Usage(why.into()));
    };
    for key in keys {
        route::check_key(&any.base_version(), key)?;
        let of_service = |service: &&Arc<Service>| {
            let service = usize::from(service.index);
            async move {
                let mut watch = Watch {
                    service,
                    database,
                    key: key.to_vec(),
                    stamp: Vec::new(),
                };
                watch.stamp = stamp(runtime, &watch).await;
                watch
            }
        };
        let stamped = join_all(services.iter().map(of_service).collect()).await;
        if let Some(first) = stamped.first()
            && !stamped.iter().any(|watch| is_stamp(&watch.stamp))
        {
            return Err(Failure::of_answer(&first.stamp));
        }
        watches.extend(stamped);
    }
    Ok(watches)
}

/// Fetches the version of a key that `WATCH` compares. Returns it, or an error, as an encoded
/// reply.
async fn stamp(runtime: &Runtime, watch: &Watch) -> Vec<u8> {
    let Some(service) = runtime.service_at(watch.service) else {
        return reply::encode(&Failure::Usage("no such service".into()));
    };
    let hash = service.placement.hash_of(&watch.key);
    let key = &watch.row(service);
    let submission = Submission::for_tag(runtime, service, hash, Serial::Watch { key });
    let stamp = submission.send(runtime, false).await;
    stamp.unwrap_or_else(|failure| reply::encode(&failure))
}

fn is_stamp(reply: &[u8]) -> bool {
    reply.starts_with(b"$")
}

fn check_serving(runtime: &Runtime) -> Result<(), Failure> {
    match runtime.router.is_draining() {
        true => Err(Failure::Draining),
        false => route::check_membership(runtime),
    }
}
