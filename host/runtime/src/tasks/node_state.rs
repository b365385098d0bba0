//! Answers the questions that a service's replicas have about their node.

use std::sync::{Arc, Weak};

use vnode::service::Service;
use vnode_replica::tasks::NodeState;

use super::cleanup;
use crate::{Runtime, pubsub};

/// The node, as one service sees it.
struct Node {
    runtime: Weak<Runtime>,
    service: usize,
}

pub(super) fn connect(runtime: &Arc<Runtime>, service: &Service) {
    service.agenda.connect(Node {
        runtime: Arc::downgrade(runtime),
        service: service.index.into(),
    });
}

impl NodeState for Node {
    fn is_stale(&self, begun_ms: u64) -> bool {
        self.runtime.upgrade().is_none_or(|runtime| {
            let (service, now_ms) = (runtime.service_at(self.service), runtime.clock.now_ms());
            service.is_none_or(|service| cleanup::is_stale(&runtime, service, (begun_ms, now_ms)))
        })
    }

    fn is_congested(&self, channel: &[u8]) -> bool {
        let runtime = self.runtime.upgrade();
        runtime.is_some_and(|runtime| pubsub::must_wait(&runtime, channel))
    }
}
