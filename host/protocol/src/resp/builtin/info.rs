//! The INFO command and its sections.

use super::{After, Call};
use crate::resp::codec::Words;
use crate::resp::facts::{
    CommandCounters, Counters, Details, Facts, KeyspaceDetails, ServerStats, ServiceKeys,
};

/// The Redis version whose commands and replies this module follows. Clients use it to detect
/// features.
pub(super) const REDIS_VERSION: &str = "7.0.0";

type Section = fn(&mut String, &Facts<'_>, &Counters, &Gathered);

/// What the node has gathered before the command runs.
struct Gathered {
    details: Details,
    server: ServerStats,
}

const SECTIONS: &[(&str, Section)] = &[
    ("Server", server),
    ("Clients", clients),
    ("Memory", memory),
    ("Persistence", persistence),
    ("Stats", stats),
    ("Replication", replication),
    ("Commandstats", commandstats),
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

/// Whether an INFO request shows any of the [`ServerStats`].
#[doc(hidden)]
pub fn needs_server_stats(words: Words<'_>) -> bool {
    ["Memory", "Stats", "Commandstats", "Keyspace"]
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
    let gathered = Gathered {
        details: *call.session.info_details.take().unwrap_or_default(),
        server: *call.session.server_stats.take().unwrap_or_default(),
    };
    let sections = SECTIONS.iter().filter(|(name, _)| shows(call.words, name));
    let sections: Vec<_> = sections.collect();
    let mut text = String::new();
    if !sections.is_empty() {
        let counters = (call.facts.counters)();
        for (name, section) in sections {
            if !text.is_empty() {
                text.push_str("\r\n");
            }
            line(&mut text, format_args!("# {name}"));
            section(&mut text, call.facts, &counters, &gathered);
        }
    }
    call.text(&text)
}

/// Appends one line. Control characters are removed, because guests supply some of the content.
fn line(text: &mut String, content: std::fmt::Arguments<'_>) {
    text.extend(content.to_string().chars().filter(|c| !c.is_control()));
    text.push_str("\r\n");
}

fn server(text: &mut String, facts: &Facts<'_>, _: &Counters, _: &Gathered) {
    line(text, format_args!("redis_version:{REDIS_VERSION}"));
    line(text, format_args!("redis_mode:standalone"));
    line(text, format_args!("vnode_host_version:{}", facts.version));
    line(text, format_args!("node:{}", facts.node));
    line(text, format_args!("os:{}", std::env::consts::OS));
    line(text, format_args!("arch_bits:{}", usize::BITS));
    line(text, format_args!("process_id:{}", facts.process_id));
    line(text, format_args!("run_id:{}", facts.run_id));
    line(text, format_args!("tcp_port:{}", facts.tcp_port));
    line(text, format_args!("server_time_usec:{}", facts.now_us));
    line(
        text,
        format_args!("uptime_in_seconds:{}", (facts.uptime_seconds)()),
    );
    line(
        text,
        format_args!("uptime_in_days:{}", (facts.uptime_seconds)() / 86_400),
    );
}

fn clients(
    text: &mut String,
    _: &Facts<'_>,
    counters: &Counters,
    Gathered { details, .. }: &Gathered,
) {
    line(text, format_args!("connected_clients:{}", counters.clients));
    line(
        text,
        format_args!("blocked_clients:{}", details.blocked_clients),
    );
    line(text, format_args!("maxclients:{}", counters.clients_max));
}

fn memory(
    text: &mut String,
    facts: &Facts<'_>,
    counters: &Counters,
    Gathered { server, .. }: &Gathered,
) {
    let settings = super::config::all(facts);
    let setting = |name: &str| {
        let found = settings.iter().find(|(known, _)| known == name);
        found.map_or("", |(_, value)| value.as_str())
    };
    let max: u64 = setting("maxmemory").parse().unwrap_or(0);
    let (resident, peak) = (counters.memory_bytes, counters.memory_peak_bytes);
    // Tools compare `used_memory` with `maxmemory`, so it must be what that limit applies to.
    let used = match super::config::of_guest(facts, "maxmemory") {
        Some(_) => server.stored_bytes,
        None => resident,
    };
    line(text, format_args!("used_memory:{used}"));
    line(text, format_args!("used_memory_human:{}", human(used)));
    line(text, format_args!("used_memory_rss:{resident}"));
    line(text, format_args!("used_memory_peak:{peak}"));
    line(text, format_args!("used_memory_peak_human:{}", human(peak)));
    line(
        text,
        format_args!("used_memory_dataset:{}", server.stored_bytes),
    );
    line(text, format_args!("maxmemory:{max}"));
    line(text, format_args!("maxmemory_human:{}", human(max)));
    line(
        text,
        format_args!("maxmemory_policy:{}", setting("maxmemory-policy")),
    );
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
fn persistence(
    text: &mut String,
    facts: &Facts<'_>,
    _: &Counters,
    Gathered { details, .. }: &Gathered,
) {
    let settings = (facts.settings)();
    let setting = |name: &str| {
        let found = settings.iter().find(|(known, _)| known == name);
        found.map_or("", |(_, value)| value.as_str())
    };
    let is_on_disk = setting("storage") == "disk";
    let status = if details.has_disk_failed { "err" } else { "ok" };
    let rows = [
        // Always 0, because a node that is still loading answers INFO with a `LOADING` error.
        ("loading", "0"),
        ("async_loading", "0"),
        ("rdb_bgsave_in_progress", "0"),
        ("rdb_last_bgsave_status", "ok"),
        ("aof_enabled", if is_on_disk { "1" } else { "0" }),
        ("aof_rewrite_in_progress", "0"),
        ("aof_rewrite_scheduled", "0"),
        ("aof_last_bgrewrite_status", "ok"),
        ("aof_last_write_status", status),
        ("storage", setting("storage")),
    ];
    for (name, value) in rows {
        line(text, format_args!("{name}:{value}"));
    }
    if is_on_disk {
        line(text, format_args!("storage_sync:{}", setting("sync")));
    }
}

/// Writes the Replication section of INFO. The role is always `master`, because every node accepts
/// writes and no node is a replica in Redis's sense.
fn replication(
    text: &mut String,
    _: &Facts<'_>,
    _: &Counters,
    Gathered { details, .. }: &Gathered,
) {
    for fixed in [
        "role:master",
        "connected_slaves:0",
        "master_failover_state:no-failover",
        "master_repl_offset:0",
        "repl_backlog_active:0",
    ] {
        line(text, format_args!("{fixed}"));
    }
    for service in &details.copies {
        let (name, n, min_nodes) = (&service.name, service.n, service.min_nodes);
        let mode = if service.is_strong {
            "strong"
        } else {
            "causal"
        };
        line(
            text,
            format_args!("replication_{name}:consistency={mode},n={n},min_nodes={min_nodes}"),
        );
    }
}

fn stats(
    text: &mut String,
    _: &Facts<'_>,
    counters: &Counters,
    Gathered { server, .. }: &Gathered,
) {
    let since_reset = |of: fn(&Counters) -> u64| of(counters).saturating_sub(of(&server.baseline));
    let rows = [
        (
            "total_connections_received",
            since_reset(|all| all.connections_total),
        ),
        (
            "total_commands_processed",
            since_reset(|all| all.commands_total),
        ),
        ("instantaneous_ops_per_sec", counters.commands_per_second),
        (
            "total_net_input_bytes",
            since_reset(|all| all.input_bytes_total),
        ),
        (
            "total_net_output_bytes",
            since_reset(|all| all.output_bytes_total),
        ),
        (
            "rejected_connections",
            since_reset(|all| all.connections_rejected_total),
        ),
        ("total_error_replies", since_reset(|all| all.errors_total)),
        ("expired_keys", server.expired),
        ("evicted_keys", server.evicted),
        ("keyspace_hits", server.hits),
        ("keyspace_misses", server.misses),
    ];
    for (name, value) in rows {
        line(text, format_args!("{name}:{value}"));
    }
}

fn commandstats(
    text: &mut String,
    _: &Facts<'_>,
    counters: &Counters,
    Gathered { server, .. }: &Gathered,
) {
    for now in &counters.commands {
        let name = &now.name;
        let before = server
            .baseline
            .commands
            .iter()
            .find(|one| one.name == *name);
        let since_reset =
            |of: fn(&CommandCounters) -> u64| of(now).saturating_sub(before.map_or(0, of));
        let (calls, usec) = (since_reset(|one| one.calls), since_reset(|one| one.usec));
        let (rejected, failed) = (
            since_reset(|one| one.rejected),
            since_reset(|one| one.failed),
        );
        let hundredths = (u128::from(usec) * 100)
            .checked_div(u128::from(calls))
            .unwrap_or(0);
        let (whole, rest) = (hundredths / 100, hundredths % 100);
        line(
            text,
            format_args!(
                "cmdstat_{name}:calls={calls},usec={usec},usec_per_call={whole}.{rest:02},\
                 rejected_calls={rejected},failed_calls={failed}"
            ),
        );
    }
}

fn cluster_section(
    text: &mut String,
    _: &Facts<'_>,
    counters: &Counters,
    Gathered { details, .. }: &Gathered,
) {
    let cluster = &counters.cluster;
    line(
        text,
        format_args!("cluster_enabled:{}", u8::from(details.has_slots)),
    );
    line(
        text,
        format_args!("ring_ready:{}", u8::from(cluster.ring_ready)),
    );
    line(text, format_args!("ring_size:{}", cluster.ring_size));
    line(text, format_args!("ring_epoch:{}", cluster.epoch));
    line(
        text,
        format_args!("members_valid:{}", cluster.members_valid),
    );
    line(text, format_args!("members_up:{}", cluster.members_up));
    line(
        text,
        format_args!("partitions_primary:{}", cluster.partitions_primary),
    );
    line(
        text,
        format_args!("partitions_fallback:{}", cluster.partitions_fallback),
    );
    line(
        text,
        format_args!("transfers_running:{}", cluster.transfers_running),
    );
}

fn guests(text: &mut String, _: &Facts<'_>, counters: &Counters, _: &Gathered) {
    let sum = |count: fn(&_) -> u64| counters.guests.iter().map(count).sum::<u64>();
    line(text, format_args!("guests:{}", counters.guests.len()));
    line(
        text,
        format_args!("traps_total:{}", sum(|guest| guest.traps_total)),
    );
    line(
        text,
        format_args!("restarts:{}", sum(|guest| guest.restarts_total)),
    );
    for guest in &counters.guests {
        line(
            text,
            format_args!(
                "guest_{}:version={},digest={},vnodes={},traps_total={},restarts={}",
                guest.name,
                guest.version,
                guest.digest,
                guest.vnodes,
                guest.traps_total,
                guest.restarts_total
            ),
        );
    }
}

/// Reports the total as Redis' `db0`, for tools that read it, and then each service separately.
fn keyspace(
    text: &mut String,
    _: &Facts<'_>,
    counters: &Counters,
    Gathered { details, server }: &Gathered,
) {
    let local = local_keyspace(counters);
    let KeyspaceDetails {
        services,
        expires,
        avg_ttl_ms,
    } = details.keyspace.as_ref().unwrap_or(&local);
    let keys = services.iter().map(|service| service.keys);
    let sum = keys.fold(0, u64::saturating_add);
    if sum > 0 {
        line(
            text,
            format_args!("db0:keys={sum},expires={expires},avg_ttl={avg_ttl_ms}"),
        );
    }
    for (database, [keys, expires, avg_ttl_ms]) in &server.databases {
        line(
            text,
            format_args!("db{database}:keys={keys},expires={expires},avg_ttl={avg_ttl_ms}"),
        );
    }
    for service in services {
        let (name, keys) = (&service.name, service.keys);
        let uncounted = match service.uncounted_ranges {
            0 => String::new(),
            ranges => format!(",uncounted_ranges={ranges}"),
        };
        line(text, format_args!("service_{name}:keys={keys}{uncounted}"));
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
