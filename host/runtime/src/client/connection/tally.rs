//! Counts the replies that one executor gives to its clients, without locks.

use std::sync::Arc;

use vnode::service::traffic::Outcomes;
use vnode::service::{Ended, Service};

pub(crate) struct Tally {
    executor: usize,
    /// By service and command number. Grows, since a new guest version may add commands.
    counters: Vec<Vec<Arc<Outcomes>>>,
}

impl Tally {
    pub(crate) fn new(executor: usize, services: usize) -> Tally {
        Tally {
            executor,
            counters: vec![Vec::new(); services],
        }
    }

    pub(crate) fn count(&mut self, service: &Service, command: usize, ended: Ended) {
        let Some(known) = self.counters.get_mut(usize::from(service.index)) else {
            return;
        };
        while known.len() <= command {
            known.push(service.traffic.counters(known.len(), Some(self.executor)));
        }
        if let Some(outcomes) = known.get(command) {
            outcomes.count(ended);
        }
    }
}
