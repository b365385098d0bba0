//! Counts the replies that one executor gives to its clients, without locks.

use std::sync::Arc;

use vnode::service::traffic::Outcomes;
use vnode::service::{Ended, Service};

pub(crate) struct Tally {
    executor: usize,
    /// The reply counters, indexed by service and command number. The table grows as services and
    /// commands are added.
    counters: Vec<Vec<Arc<Outcomes>>>,
}

impl Tally {
    pub(crate) fn new(executor: usize) -> Tally {
        Tally {
            executor,
            counters: Vec::new(),
        }
    }

    pub(crate) fn count(&mut self, service: &Service, command: usize, ended: Ended) {
        let index = usize::from(service.index);
        if self.counters.len() <= index {
            self.counters.resize_with(index + 1, Vec::new);
        }
        let Some(known) = self.counters.get_mut(index) else {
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
