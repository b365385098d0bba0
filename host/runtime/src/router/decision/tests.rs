//! Table-driven tests of routing decisions. The cluster has three nodes, each with a replica of the
//! tested range.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::*;
use crate::replication::quorum::tests::cluster;
use crate::scheduler::cell::tests::request;

/// The inputs of one routing decision. Numbers are positions in the range's preference list.
#[derive(Clone, Copy, Debug)]
struct Case {
    me: usize,
    down: &'static [usize],
    broken: &'static [usize],
    /// For a strong range: its primary, and whether earlier commands are still waiting for that
    /// primary.
    strong: Option<(Option<usize>, bool)>,
    work: Work,
    /// The replica that the request names; `None` for a partition that is not on the ring.
    to: Option<usize>,
    role: Role,
    /// The executor whose link received the request, if it came from a peer. The routing decision
    /// is always made on executor 0.
    link: Option<u16>,
    tries: u8,
}

const CAUSAL: Case = Case {
    me: 0,
    down: &[],
    broken: &[],
    strong: None,
    work: Work::Command,
    to: Some(0),
    role: Role::Primary,
    link: None,
    tries: 0,
};

const fn strong(primary: Option<usize>, has_waiting: bool) -> Case {
    Case {
        strong: Some((primary, has_waiting)),
        ..CAUSAL
    }
}

struct Cluster {
    /// A view in which all nodes are up.
    view: View,
    range: PartitionId,
    holders: [Holder; 3],
}

impl Cluster {
    fn new() -> Cluster {
        let map = Arc::new(cluster(3));
        let up: BTreeSet<NodeName> = map.members().keys().cloned().collect();
        let view = View::new(up.first().unwrap().clone(), map, &up, None);
        let is_spread = |range: &PartitionId| {
            let nodes = view.holders(*range, 3).iter().map(|holder| holder.node);
            nodes.collect::<BTreeSet<_>>().len() == 3
        };
        let range = view.ring().size().partitions().find(is_spread).unwrap();
        let holders = view.holders(range, 3).try_into().unwrap();
        Cluster {
            view,
            range,
            holders,
        }
    }

    fn name(&self, nth: usize) -> &NodeName {
        &self.view.nodes()[usize::from(self.holders[nth].node)]
    }

    fn decide<T>(
        &self,
        case: Case,
        decide: impl FnOnce(&Situation<'_, &dyn Fn(u16) -> bool>, &Request) -> T,
    ) -> T {
        let up = (0..3).filter(|nth| !case.down.contains(nth));
        let up = up.map(|nth| self.name(nth).clone()).collect();
        let view = View::new(
            self.name(case.me).clone(),
            Arc::clone(self.view.map()),
            &up,
            None,
        );
        let is_link_broken = |node| {
            case.broken
                .iter()
                .any(|nth| self.holders[*nth].node == node)
        };
        let mut request = request(1);
        (request.work, request.role, request.tries) = (case.work, case.role, case.tries);
        (request.range, request.consistency.n) = (self.range, 3);
        request.partition = case
            .to
            .map_or(PartitionId::from_id(100), |nth| self.holders[nth].partition);
        if let Some(executor) = case.link {
            request.reply_to = ReplyTo::Peer {
                executor,
                link: 1,
                id: 1,
            };
        }
        let situation = Situation {
            view: &view,
            executor: 0,
            strong: case.strong.map(|(primary, has_waiting)| StrongRange {
                primary: primary.map(|nth| self.holders[nth].node),
                has_waiting,
            }),
            is_link_broken: &is_link_broken as &dyn Fn(u16) -> bool,
        };
        decide(&situation, &request)
    }

    fn check(&self, source: Source, table: impl IntoIterator<Item = (Case, Decision)>) {
        for (case, expected) in table {
            let decision =
                self.decide(case, |situation, request| route(situation, source, request));
            assert_eq!(decision, expected, "{case:?}");
        }
    }
}

#[test]
#[rustfmt::skip]
fn causal_request_is_routed_to_the_first_reachable_replica_unless_it_names_a_replica() {
    let cluster = Cluster::new();
    let local = |nth: usize| Decision::Local(Local::Replica(cluster.holders[nth]));
    let peer = |nth: usize| Decision::Peer(Peer::Replica(cluster.holders[nth]));
    let merge = Case { work: Work::Merge, ..CAUSAL };
    cluster.check(Source::Here, [
        (CAUSAL, local(0)),
        (Case { me: 2, ..CAUSAL }, peer(0)),
        (Case { me: 2, down: &[0], ..CAUSAL }, peer(1)),
        (Case { me: 2, broken: &[0], ..CAUSAL }, peer(1)),
        (Case { me: 2, broken: &[0, 1], ..CAUSAL }, local(2)),
        (Case { to: Some(1), broken: &[1], ..merge }, peer(1)),
        (Case { to: None, ..merge }, Decision::Refuse(Refusal::NobodyUp)),
    ]);
}

#[test]
#[rustfmt::skip]
fn forwarded_request_runs_only_on_a_node_that_hosts_its_vnode_and_is_not_behind_the_sender() {
    let cluster = Cluster::new();
    let epoch = cluster.view.map().epoch();
    let sent = Case { link: Some(0), ..CAUSAL };
    cluster.check(Source::Peer(epoch), [
        (sent, Decision::Local(Local::Addressed)),
        (Case { me: 1, ..sent }, Decision::Stale),
        (Case { me: 1, role: Role::Fallback, ..sent }, Decision::Local(Local::Addressed)),
        (Case { to: None, ..sent }, Decision::Refuse(Refusal::NoSuchPartition)),
    ]);
    cluster.check(Source::Peer(epoch - 1), [
        (sent, Decision::Local(Local::Addressed)),
        (Case { to: None, ..sent }, Decision::Stale),
    ]);
    let cases = [sent, Case { to: None, ..sent }, strong(Some(0), false)];
    let waits = |case| (case, Decision::Wait(Until::Epoch(epoch + 1)));
    cluster.check(Source::Peer(epoch + 1), cases.map(waits));
}

#[test]
#[rustfmt::skip]
fn strong_command_routing_depends_on_the_location_and_availability_of_the_primary() {
    let cluster = Cluster::new();
    for source in [Source::Here, Source::Peer(cluster.view.map().epoch())] {
        let peer = || Decision::Peer(Peer::Primary(cluster.holders[1].node));
        let waits = || Decision::Wait(Until::Primary);
        let (here, there) = (strong(Some(0), false), strong(Some(1), false));
        cluster.check(source, [
            (here, Decision::Local(Local::Primary)),
            (Case { link: Some(0), to: Some(1), ..here }, Decision::Local(Local::Primary)),
            (there, peer()),
            (Case { link: Some(1), ..here }, Decision::Local(Local::Primary)),
            (Case { link: Some(1), ..there }, Decision::StaleElsewhere),
            (Case { link: Some(1), ..strong(None, true) }, Decision::StaleElsewhere),
            (Case { link: Some(0), ..there }, Decision::Stale),
            (Case { link: Some(0), ..strong(None, true) }, Decision::Stale),
            (Case { broken: &[1], ..there }, waits()),
            (strong(None, false), waits()),
            (strong(Some(0), true), waits()),
            (strong(Some(1), true), waits()),
            (Case { work: Work::Each, ..here }, Decision::Refuse(Refusal::BecameStrong)),
        ]);
    }
}

#[test]
#[rustfmt::skip]
fn lost_request_is_retried_only_if_the_retry_is_safe_and_goes_to_another_node() {
    let cluster = Cluster::new();
    let gone = Case { me: 2, broken: &[0], ..CAUSAL };
    for (case, may_repeat, expected) in [
        (gone, true, Recovery::Resubmit),
        (gone, false, Recovery::Fail),
        (Case { broken: &[], ..gone }, true, Recovery::Fail),
        (Case { tries: TRIES_MAX - 1, ..gone }, true, Recovery::Resubmit),
        (Case { tries: TRIES_MAX, ..gone }, true, Recovery::Fail),
        (Case { tries: u8::MAX, ..strong(None, false) }, true, Recovery::AwaitPrimary),
        (strong(None, false), false, Recovery::Fail),
    ] {
        let recovery = cluster.decide(case, |situation, request| {
            recover(situation, cluster.name(0), request, may_repeat)
        });
        assert_eq!(recovery, expected, "{case:?}");
    }
}
