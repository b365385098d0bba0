//! Commands whose coordinator is an incomplete replica, which is no evidence that a key is absent.
//!
//! The next primary runs them instead. The last one runs them itself, after it has heard the other
//! replicas, and refuses those whose keys may be on a replica that did not answer.

use vnode::failure::Failure;
use vnode::request::{Looked, Request};
use vnode::service::Service;
use vnode_protocol::descriptor::CommandSpec;
use vnode_ring::Holder;

use crate::replication::quorum::request::Purpose;
use crate::scheduler::executor::Executor;

impl Executor {
    /// Whether the vnode here may lack rows of the request's range that other replicas have.
    pub(crate) fn is_incomplete(&self, request: &Request) -> bool {
        self.service_of(request).is_some_and(|service| {
            service.gaps.contains(request.partition, request.range) && service.n() > 1
        })
    }

    /// A later primary that is not known to be incomplete. Never an earlier one, so that no command
    /// goes in circles.
    pub(crate) fn next_primary(&self, request: &Request) -> Option<Holder> {
        let gaps = &self.service_of(request)?.gaps;
        let holders = self
            .view
            .holders(request.range, request.consistency.n.into())
            .iter();
        let later = holders
            .skip_while(|holder| holder.partition != request.partition)
            .skip(1);
        later
            .copied()
            .filter(Holder::is_primary)
            .find(|holder| match self.view.is_here(holder) {
                true => !gaps.contains(holder.partition, request.range),
                false => !self.outbound.is_broken(holder.node.into()),
            })
    }

    /// Refuses the commands of a read that would take a key for absent without evidence, and
    /// returns the others.
    pub(crate) fn refuse_unproven(&mut self, flight: u64, commands: Vec<Looked>) -> Vec<Looked> {
        let service = commands
            .first()
            .and_then(|first| self.service_of(&first.request));
        let n = service.map_or(1, Service::n);
        let Some(flight) = self
            .flights
            .get(flight)
            .filter(|one| one.is_inconclusive(n))
        else {
            return commands;
        };
        let Purpose::Read(read) = &flight.purpose else {
            return commands;
        };
        let mut found = read.found().into_iter();
        let wanted = format!(
            "{} with a complete replica",
            read.asked.consistency.read_words()
        );
        let failure = Failure::NoReplicas(flight.shortfall(&wanted));
        let mut proven = Vec::new();
        for looked in commands {
            let missing = found
                .by_ref()
                .take(looked.held.len())
                .filter(|found| !found)
                .count();
            match missing > 0
                && self
                    .spec_of(&looked.request)
                    .is_some_and(CommandSpec::looks)
            {
                true => self.replies.fail(looked.request.reply_to, &failure),
                false => proven.push(looked),
            }
        }
        proven
    }

    fn service_of(&self, request: &Request) -> Option<&Service> {
        Some(self.runtime.services().get(usize::from(request.service))?)
    }
}
