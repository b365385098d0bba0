//! The INFO command and its sections.

use std::fmt::Display;

use super::{After, Call};
use crate::resp::codec::Words;
use crate::resp::facts::{
    CommandCounters, Counters, Details, ErrorStats, Facts, KeyspaceDetails, ServerStats,
    ServiceKeys,
};

/// The Redis version whose commands and replies this module follows. Clients use it to detect
/// features.
pub(super) const REDIS_VERSION: &str = "7.0.0";

type Section = fn(&mut String, &Gathered<'_>);

/// What the node has gathered before the command runs.
struct Gathered<'a> {
    facts: &'a Facts<'a>,
    counters: Counters,
    details: Details,
    server: ServerStats,
    errors: Option<Box<ErrorStats>>,
}

const SECTIONS: &[(&str, Section)] = &[
    ("Server", server),
    ("Clients", clients),
    ("Memory", memory),
    ("Persistence", persistence),
    ("Stats", stats),
    ("Replication", replication),
    ("Commandstats", commandstats),
    ("Errorstats", errorstats),
    ("Cluster", cluster_section),
    ("Guests", guests),
    ("Keyspace", keyspace),
];

/// Which of the expensive [`Details`] must be gathered for an INFO request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InfoNeeds {
    /// Whether [`Details::keyspace`] is needed.
    pub keyspace: bool,
    /// Whether [`Details::copies`] is needed.
    pub replication: bool,
}

/// Returns the details that must be gathered for this INFO request.
pub fn info_needs(words: Words<'_>) -> InfoNeeds {
    InfoNeeds {
        keyspace: shows(words, "Keyspace"),
        replication: shows(words, "Replication"),
    }
}

/// Whether an INFO request shows any of the [`ServerStats`] or [`ErrorStats`].
#[doc(hidden)]
pub fn needs_server_stats(words: Words<'_>) -> bool {
    ["Memory", "Stats", "Commandstats", "Errorstats", "Keyspace"]
        .iter()
        .any(|name| shows(words, name))
}

/// Whether an INFO request asks for the section with this name.
fn shows(words: Words<'_>, name: &str) -> bool {
    let requested = words.skip(1);
    // As in Redis, a plain INFO leaves out the per-command statistics.
    let by_default = name != "Commandstats";
    if requested.is_empty() {
        return by_default;
    }
    requested.iter().any(|word| {
        let is = |text: &str| word.eq_ignore_ascii_case(text.as_bytes());
        let guest = name == "Guests" && is("guest");
        guest || is(name) || is("all") || is("everything") || (by_default && is("default"))
    })
}

pub(super) fn info(call: &mut Call<'_>) -> After {
    let details = *call.session.info_details.take().unwrap_or_default();
    let server = *call.session.server_stats.take().unwrap_or_default();
    let sections = SECTIONS.iter().filter(|(name, _)| shows(call.words, name));
    let sections: Vec<_> = sections.collect();
    let mut text = String::new();
    if !sections.is_empty() {
        let gathered = Gathered {
            facts: call.facts,
            counters: (call.facts.counters)(),
            details,
            server,
            errors: call.session.error_stats.take(),
        };
        for (name, section) in sections {
            if !text.is_empty() {
                text.push_str("\r\n");
            }
            text.extend(["# ", name, "\r\n"]);
            section(&mut text, &gathered);
        }
    }
    call.text(&text)
}

/// Appends one line. Control characters are removed, because guests supply some of the content.
fn field(text: &mut String, name: impl Display, value: impl Display) {
    let line = format!("{name}:{value}");
    text.extend(line.chars().filter(|c| !c.is_control()));
    text.push_str("\r\n");
}

fn setting<'a>(settings: &'a [(String, String)], name: &str) -> &'a str {
    let found = settings.iter().find(|(known, _)| known == name);
    found.map_or("", |(_, value)| value)
}

fn server(text: &mut String, of: &Gathered<'_>) {
    field(text, "redis_version", REDIS_VERSION);
    field(text, "redis_mode", "standalone");
    field(text, "vnode_host_version", of.facts.version);
    field(text, "node", of.facts.node);
    field(text, "os", std::env::consts::OS);
    field(text, "arch_bits", usize::BITS);
    field(text, "process_id", of.facts.process_id);
    field(text, "run_id", of.facts.run_id);
    field(text, "tcp_port", of.facts.tcp_port);
    field(text, "server_time_usec", of.facts.now_us);
    field(text, "uptime_in_seconds", (of.facts.uptime_seconds)());
    field(text, "uptime_in_days", (of.facts.uptime_seconds)() / 86_400);
}

fn clients(text: &mut String, of: &Gathered<'_>) {
    field(text, "connected_clients", of.counters.clients);
    field(text, "blocked_clients", of.details.blocked_clients);
    field(text, "maxclients", of.counters.clients_max);
}

fn memory(text: &mut String, of: &Gathered<'_>) {
    let settings = super::config::all(of.facts);
    let setting = |name| setting(&settings, name);
    let max: u64 = setting("maxmemory").parse().unwrap_or(0);
    let (resident, peak) = (of.counters.memory_bytes, of.counters.memory_peak_bytes);
    // Tools compare `used_memory` with `maxmemory`, so it must be what that limit applies to.
    let used = match super::config::of_guest(of.facts, "maxmemory") {
        Some(_) => of.server.stored_bytes,
        None => resident,
    };
    field(text, "used_memory", used);
    field(text, "used_memory_human", human(used));
    field(text, "used_memory_rss", resident);
    field(text, "used_memory_peak", peak);
    field(text, "used_memory_peak_human", human(peak));
    field(text, "used_memory_dataset", of.server.stored_bytes);
    field(text, "maxmemory", max);
    field(text, "maxmemory_human", human(max));
    field(text, "maxmemory_policy", setting("maxmemory-policy"));
}

/// Formats a byte count like Redis' `_human` fields.
fn human(bytes: u64) -> String {
    let units = [("T", 40), ("G", 30), ("M", 20), ("K", 10)];
    match units.iter().find(|(_, bits)| bytes >> bits > 0) {
        None => format!("{bytes}B"),
        Some((unit, bits)) => {
            let hundredths = (u128::from(bytes) * 100) >> bits;
            format!("{}.{:02}{unit}", hundredths / 100, hundredths % 100)
        }
    }
}

/// Writes the Persistence section of INFO. The journal is reported as Redis's append-only file.
/// Background saves and rewrites are never in progress, because the node has none.
fn persistence(text: &mut String, of: &Gathered<'_>) {
    let settings = (of.facts.settings)();
    let setting = |name| setting(&settings, name);
    let is_on_disk = setting("storage") == "disk";
    let status = if of.details.has_disk_failed {
        "err"
    } else {
        "ok"
    };
    // Always 0, because a node that is still loading answers INFO with a `LOADING` error.
    field(text, "loading", "0");
    field(text, "async_loading", "0");
    field(text, "rdb_bgsave_in_progress", "0");
    field(text, "rdb_last_bgsave_status", "ok");
    field(text, "aof_enabled", if is_on_disk { "1" } else { "0" });
    field(text, "aof_rewrite_in_progress", "0");
    field(text, "aof_rewrite_scheduled", "0");
    field(text, "aof_last_bgrewrite_status", "ok");
    field(text, "aof_last_write_status", status);
    field(text, "storage", setting("storage"));
    if is_on_disk {
        field(text, "storage_sync", setting("sync"));
    }
}

/// Writes the Replication section of INFO. The role is always `master`, because every node accepts
/// writes and no node is a replica in Redis's sense.
fn replication(text: &mut String, of: &Gathered<'_>) {
    field(text, "role", "master");
    field(text, "connected_slaves", "0");
    field(text, "master_failover_state", "no-failover");
    field(text, "master_repl_offset", "0");
    field(text, "repl_backlog_active", "0");
    for service in &of.details.copies {
        let (name, n, min_nodes) = (&service.name, service.n, service.min_nodes);
        let mode = if service.is_strong {
            "strong"
        } else {
            "causal"
        };
        let value = format!("consistency={mode},n={n},min_nodes={min_nodes}");
        field(text, format!("replication_{name}"), value);
    }
}

fn stats(text: &mut String, of: &Gathered<'_>) {
    let (now, then) = (&of.counters, &of.server.baseline);
    let since_reset = |count: fn(&Counters) -> u64| count(now).saturating_sub(count(then));
    let connections = since_reset(|all| all.connections_total);
    field(text, "total_connections_received", connections);
    let commands = since_reset(|all| all.commands_total);
    field(text, "total_commands_processed", commands);
    field(text, "instantaneous_ops_per_sec", now.commands_per_second);
    let input = since_reset(|all| all.input_bytes_total);
    field(text, "total_net_input_bytes", input);
    let output = since_reset(|all| all.output_bytes_total);
    field(text, "total_net_output_bytes", output);
    let rejected = since_reset(|all| all.connections_rejected_total);
    field(text, "rejected_connections", rejected);
    let errors = match &of.errors {
        Some(errors) => errors.total,
        None => since_reset(|all| all.errors_total),
    };
    field(text, "total_error_replies", errors);
    field(text, "expired_keys", of.server.expired);
    field(text, "evicted_keys", of.server.evicted);
    field(text, "keyspace_hits", of.server.hits);
    field(text, "keyspace_misses", of.server.misses);
}

fn commandstats(text: &mut String, of: &Gathered<'_>) {
    for now in &of.counters.commands {
        let name = &now.name;
        let mut baseline = of.server.baseline.commands.iter();
        let before = baseline.find(|one| one.name == *name);
        let since_reset =
            |count: fn(&CommandCounters) -> u64| count(now).saturating_sub(before.map_or(0, count));
        let (calls, usec) = (since_reset(|one| one.calls), since_reset(|one| one.usec));
        let (rejected, failed) = (
            since_reset(|one| one.rejected),
            since_reset(|one| one.failed),
        );
        let hundredths = (u128::from(usec) * 100)
            .checked_div(u128::from(calls))
            .unwrap_or(0);
        let (whole, rest) = (hundredths / 100, hundredths % 100);
        let value = format!(
            "calls={calls},usec={usec},usec_per_call={whole}.{rest:02},\
             rejected_calls={rejected},failed_calls={failed}"
        );
        field(text, format!("cmdstat_{name}"), value);
    }
}

fn errorstats(text: &mut String, of: &Gathered<'_>) {
    for (code, count) in of.errors.iter().flat_map(|errors| &errors.by_code) {
        field(text, format!("errorstat_{code}"), format!("count={count}"));
    }
}

fn cluster_section(text: &mut String, of: &Gathered<'_>) {
    let cluster = &of.counters.cluster;
    field(text, "cluster_enabled", u8::from(of.details.has_slots));
    field(text, "ring_ready", u8::from(cluster.ring_ready));
    field(text, "ring_size", cluster.ring_size);
    field(text, "ring_epoch", cluster.epoch);
    field(text, "members_valid", cluster.members_valid);
    field(text, "members_up", cluster.members_up);
    field(text, "partitions_primary", cluster.partitions_primary);
    field(text, "partitions_fallback", cluster.partitions_fallback);
    field(text, "transfers_running", cluster.transfers_running);
}

fn guests(text: &mut String, of: &Gathered<'_>) {
    let sum = |count: fn(&_) -> u64| of.counters.guests.iter().map(count).sum::<u64>();
    field(text, "guests", of.counters.guests.len());
    field(text, "traps_total", sum(|guest| guest.traps_total));
    field(text, "restarts", sum(|guest| guest.restarts_total));
    for guest in &of.counters.guests {
        let value = format!(
            "version={},digest={},vnodes={},traps_total={},restarts={}",
            guest.version, guest.digest, guest.vnodes, guest.traps_total, guest.restarts_total
        );
        field(text, format!("guest_{}", guest.name), value);
    }
}

/// Reports the total as Redis' `db0`, for tools that read it, and then each service separately.
fn keyspace(text: &mut String, of: &Gathered<'_>) {
    let local = local_keyspace(&of.counters);
    let KeyspaceDetails {
        services,
        expires,
        avg_ttl_ms,
    } = of.details.keyspace.as_ref().unwrap_or(&local);
    let keys = services.iter().map(|service| service.keys);
    let sum = keys.fold(0, u64::saturating_add);
    if sum > 0 {
        let value = format!("keys={sum},expires={expires},avg_ttl={avg_ttl_ms}");
        field(text, "db0", value);
    }
    for (database, [keys, expires, avg_ttl_ms]) in &of.server.databases {
        let value = format!("keys={keys},expires={expires},avg_ttl={avg_ttl_ms}");
        field(text, format!("db{database}"), value);
    }
    for service in services {
        let (name, keys) = (&service.name, service.keys);
        let uncounted = match service.uncounted_ranges {
            0 => String::new(),
            ranges => format!(",uncounted_ranges={ranges}"),
        };
        let value = format!("keys={keys}{uncounted}");
        field(text, format!("service_{name}"), value);
    }
}

/// Key counts from the local counters, for a caller that has not gathered cluster-wide details.
fn local_keyspace(counters: &Counters) -> KeyspaceDetails {
    let services = counters.guests.iter().filter_map(|guest| {
        Some(ServiceKeys {
            keys: guest.keys?,
            name: guest.name.clone(),
            uncounted_ranges: 0,
        })
    });
    KeyspaceDetails {
        services: services.collect(),
        ..KeyspaceDetails::default()
    }
}
