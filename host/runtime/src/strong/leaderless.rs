//! Strong commands whose primary cannot be reached. They have not run, so they wait until their
//! range has a new primary.

use std::collections::BTreeMap;

use vnode::request::Request;
use vnode_ring::PartitionId;

use crate::scheduler::cell::Requests;

/// A service's index and one of its ranges.
pub(crate) type ServiceRange = (u16, PartitionId);

/// One executor's commands that wait for a primary.
#[derive(Default)]
pub(crate) struct Leaderless {
    commands: BTreeMap<ServiceRange, Requests>,
    is_due: bool,
}

impl Leaderless {
    pub(crate) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Whether earlier commands for the request's range are waiting. If so, the request must not
    /// overtake them.
    pub(crate) fn has_range_of(&self, request: &Request) -> bool {
        self.commands
            .contains_key(&(request.service, request.range))
    }

    /// Queues a command. Returns it as the error if `max` commands of its range are already
    /// waiting.
    pub(crate) fn add(&mut self, request: Box<Request>, max: usize) -> Result<(), Box<Request>> {
        let queue = self
            .commands
            .entry((request.service, request.range))
            .or_default();
        if queue.len() >= max {
            return Err(request);
        }
        // Keep the queue sorted by id. That restores each connection's command order, since
        // commands may be returned in any order.
        let at = queue.partition_point(|earlier| earlier.id <= request.id);
        queue.insert(at, request);
        Ok(())
    }

    /// Records that some of the waiting commands can be routed now, and should be retried.
    pub(crate) fn set_due(&mut self) {
        self.is_due = true;
    }

    pub(crate) fn is_due(&self) -> bool {
        self.is_due
    }

    /// Removes all commands, to route them again.
    pub(crate) fn take_all(&mut self) -> BTreeMap<ServiceRange, Requests> {
        std::mem::take(self).commands
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scheduler::cell::tests::request;

    #[test]
    fn commands_that_wait_for_a_primary_are_kept_in_id_order_up_to_the_limit() {
        let mut waiting = Leaderless::default();
        let added = [3, 1, 2, 0].map(|id| waiting.add(request(id), 3).is_ok());
        assert_eq!(added, [true, true, true, false]);
        assert!(waiting.has_range_of(&request(9)));
        waiting.set_due();
        let ids = waiting.take_all().into_values().flatten().map(|one| one.id);
        assert_eq!(ids.collect::<Vec<_>>(), [1, 2, 3]);
        assert!(waiting.is_empty() && !waiting.is_due());
    }
}
