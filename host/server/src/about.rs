//! Node information for built-in commands such as `INFO`: static data and shared counters.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use vnode_protocol::resp::facts::{ClusterCounters, CommandCounters, Counters, GuestCounters};
use vnode_protocol::resp::value::Value;
use vnode_ring::service::Change;
use vnode_ring::{MemberStatus, PartitionId};
use vnode_runtime::client::info::{Configuring, Identity, NodeInfo};
use vnode_runtime::registry::command_table::CommandTable;
use vnode_runtime::replication::hints;
use vnode_runtime::replication::transfer::Kind;
use vnode_runtime::scheduler::cell::CellView;

use crate::coordinator::Coordinator;
use crate::health::verdict;
use crate::metrics::{CommandTotals, peak_bytes, resident_bytes};
use crate::stats::Stats;

/// The information about this node that built-in commands report to clients.
pub struct About {
    /// Name of the node.
    pub node: String,
    /// A random id that changes on every start.
    pub run_id: String,
    /// The operating system's process id.
    pub process_id: u32,
    /// Port of the RESP listener.
    pub tcp_port: u16,
    /// When the node started.
    pub started: Instant,
    /// Names and values for CONFIG GET.
    pub settings: Vec<(String, String)>,
    /// Maximum number of simultaneous client connections.
    pub clients_max: usize,
    /// Number of connections accepted so far; also the source of client ids.
    pub clients: AtomicU64,
    /// Number of connections rejected at the connection limit.
    pub refused: AtomicU64,
    /// Recent per-second statistics.
    pub stats: Arc<Stats>,
    /// Gives access to the cluster view, the services and the client connections.
    pub coordinator: Arc<Coordinator>,
}

impl About {
    fn cluster(&self) -> ClusterCounters {
        let view = self.coordinator.runtime.view();
        let members = view.map().members().iter();
        let hints = hints::due(&self.coordinator.runtime).into_iter();
        let fallbacks: BTreeSet<PartitionId> = hints.map(|hint| hint.partition).collect();
        let transfers = self.coordinator.handoff.transfers();
        let sent = Kind::ALL.map(|kind| transfers.count(kind).0);
        let received = transfers
            .incoming(self.coordinator.runtime.clock.steady_ms())
            .count();
        ClusterCounters {
            ring_ready: view.claimant().is_some(),
            ring_size: view.ring().size().get().into(),
            epoch: view.map().epoch(),
            members_valid: members
                .clone()
                .filter(|(_, member)| member.status == MemberStatus::Valid)
                .count(),
            members_up: members.filter(|(name, _)| view.is_seen(name)).count(),
            partitions_primary: view.ring().partitions_of(view.me()).count(),
            partitions_fallback: fallbacks.len(),
            transfers_running: sent.iter().sum::<u64>() + received as u64,
        }
    }
}

impl NodeInfo for About {
    fn identity(&self) -> Identity<'_> {
        Identity {
            node: &self.node,
            run_id: &self.run_id,
            process_id: self.process_id,
            tcp_port: self.tcp_port,
        }
    }

    fn next_client(&self) -> u64 {
        self.clients.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn uptime_seconds(&self) -> u64 {
        self.started.elapsed().as_secs()
    }

    fn settings(&self) -> Vec<(String, String)> {
        self.settings.clone()
    }

    fn counters(&self, command_table: &CommandTable) -> Counters {
        let inboxes = self.coordinator.runtime.scheduler.inboxes().iter();
        let traffic = inboxes.clone().map(|inbox| inbox.traffic());
        let (input_bytes_total, output_bytes_total) =
            traffic.fold((0, 0), |all, one| (all.0 + one.0, all.1 + one.1));
        let mut all = Counters {
            clients: inboxes.map(|inbox| inbox.connected()).sum(),
            input_bytes_total,
            output_bytes_total,
            clients_max: self.clients_max,
            memory_bytes: resident_bytes(),
            memory_peak_bytes: peak_bytes(),
            connections_total: self.clients.load(Ordering::Relaxed),
            connections_rejected_total: self.refused.load(Ordering::Relaxed),
            commands_per_second: self.stats.last_commands(),
            cluster: self.cluster(),
            ..Counters::default()
        };
        let cells = self.coordinator.runtime.scheduler.cells();
        let here: Vec<CellView> = cells.views(self.coordinator.runtime.ring_size()).collect();
        for service in self.coordinator.runtime.services() {
            let number = usize::from(service.index);
            let descriptor = command_table.catalog().services().get(number);
            let Some((descriptor, guest_version)) =
                descriptor.zip(command_table.guest_version(number))
            else {
                continue;
            };
            let vnodes = here.iter().filter(|vnode| vnode.service == number);
            let owned = vnodes.clone().filter(|vnode| vnode.owned);
            let rows = owned.clone().map(|vnode| vnode.figures.store.live).sum();
            let mut guest = GuestCounters {
                name: descriptor.name.clone(),
                version: descriptor.version.clone(),
                digest: guest_version.digest().to_string(),
                vnodes: owned.count(),
                restarts_total: vnodes.map(|vnode| vnode.figures.restarts).sum(),
                // Report a key count only for n = 1. With more replicas, a vnode also stores copies
                // of other vnodes' keys, so the sum of all rows would count keys several times.
                keys: (service.n() == 1).then_some(rows),
                ..GuestCounters::default()
            };
            for (command, spec) in (0..).zip(&descriptor.commands) {
                let totals = CommandTotals::of(service, command);
                guest.traps_total += totals.trap + totals.timeout;
                let answered = CommandTotals::answered(service, command);
                all.commands_total += answered.calls();
                all.errors_total += answered.calls() - answered.ok;
                if totals.calls() > 0 {
                    all.commands.push(CommandCounters {
                        name: format!("{}.{}", descriptor.name, spec.name).to_ascii_lowercase(),
                        calls: totals.calls(),
                        usec: totals.duration_us,
                        rejected: totals.busy,
                        failed: totals.error + totals.trap + totals.timeout,
                    });
                }
            }
            all.guests.push(guest);
        }
        all
    }

    fn configure<'a>(
        &'a self,
        service: &'a str,
        changes: Vec<(String, String)>,
    ) -> Configuring<'a> {
        let change = Change {
            config: changes
                .into_iter()
                .map(|(name, value)| (name, Some(value)))
                .collect(),
            ..Change::default()
        };
        Box::pin(async move {
            let found = self.coordinator.runtime.registry.service(service);
            let found = found.ok_or_else(|| format!("there is no service {service}"))?;
            let changed = self.coordinator.rollouts.change(found, change).await;
            changed.map_err(|error| error.to_string())
        })
    }

    fn status(&self) -> Value {
        let view = self.coordinator.runtime.view();
        let problems = self.coordinator.health.problems();
        Value::map([
            ("verdict", Value::bulk(verdict(&problems))),
            (
                "problems",
                Value::array(problems.into_iter().map(|problem| problem.text)),
            ),
            (
                "members",
                Value::Int(i64::try_from(view.nodes().len()).unwrap_or(i64::MAX)),
            ),
            (
                "partitions",
                Value::Int(i64::from(view.ring().size().get())),
            ),
        ])
    }
}
