//! Gathers the data plane's statistics for `INFO`. Some of them come from other nodes.

use std::collections::BTreeSet;

use vnode::service::Service;
use vnode_protocol::resp::builtin::{InfoNeeds, info_needs, needs_server_stats};
use vnode_protocol::resp::codec::Words;
use vnode_protocol::resp::facts::{Details, KeyspaceDetails, ServiceCopies, ServiceKeys};
use vnode_replica::KeyCount;
use vnode_ring::{HashId, View};
use vnode_store::Health;

use crate::client::Task;
use crate::{Runtime, keyspace};

/// Whether a request is `INFO`.
pub(super) fn is_info(words: Words<'_>) -> bool {
    let name = words.get(0);
    name.is_some_and(|name| name.eq_ignore_ascii_case(b"info"))
}

impl Task {
    /// Gathers the statistics that this `INFO` request needs, and stores them in the session for
    /// the built-in command to read.
    pub(super) async fn prepare_info(&self, words: Words<'_>) {
        let (runtime, needs) = (&*self.runtime, info_needs(words));
        let mut keyspace = None;
        if needs.keyspace {
            // Wait for earlier commands, so that the key count includes earlier writes of the same
            // pipeline.
            self.settled().await;
            keyspace = Some(self.meanwhile(keyspace_details(runtime)).await);
        }
        if needs_server_stats(words) {
            self.settled().await;
            let stats = self.meanwhile(keyspace::stats::gather(runtime)).await;
            let session = &mut self.connection.state.borrow_mut().session;
            session.server_stats = Some(Box::new(stats));
            session.error_stats = Some(Box::new(runtime.observations.refusals.errors.stats()));
        }
        let details = Details {
            keyspace,
            ..local_details(runtime, needs)
        };
        let session = &mut self.connection.state.borrow_mut().session;
        session.set_info_details(details);
    }
}

fn local_details(runtime: &Runtime, needs: InfoNeeds) -> Details {
    let view = runtime.view();
    let services = runtime.served(&view).into_iter();
    let services = services.filter(|_| needs.replication);
    Details {
        blocked_clients: runtime.pubsub.figures().waiting,
        has_disk_failed: matches!(runtime.engine.health(), Health::ReadOnly { .. }),
        copies: services.map(|service| copies(&view, service)).collect(),
        keyspace: None,
        has_slots: view.ring().hash() == HashId::Slots,
    }
}

fn copies(view: &View, service: &Service) -> ServiceCopies {
    let nodes = |range| {
        let copies = keyspace::copies(view, service, range).into_iter();
        copies.map(|copy| copy.node).collect::<BTreeSet<_>>().len()
    };
    ServiceCopies {
        name: service.name().to_owned(),
        is_strong: service.is_strong(),
        n: service.settings().n,
        min_nodes: view
            .ring()
            .size()
            .partitions()
            .map(nodes)
            .min()
            .unwrap_or(0),
    }
}

async fn keyspace_details(runtime: &Runtime) -> KeyspaceDetails {
    let (mut sum, mut services) = (KeyCount::default(), Vec::new());
    for (name, count) in keyspace::count(runtime).await {
        sum.add(count);
        services.push(ServiceKeys {
            name,
            keys: count.keys,
            uncounted_ranges: count.uncounted_ranges,
        });
    }
    KeyspaceDetails {
        services,
        expires: sum.expiring,
        avg_ttl_ms: sum.mean_ttl_ms(runtime.clock.now_ms()),
    }
}
