use std::collections::BTreeSet;

use rand::{RngExt, SeedableRng};
use vnode_ring::ClusterId;

use super::*;

/// Creates the discovery state of a starting node whose address is `number`.
fn node(number: usize, seeds: &[usize], has_ring: bool) -> Discovery {
    let name = NodeName::new(&format!("node{number}")).unwrap();
    let seeds = seeds.iter().map(usize::to_string).collect();
    Discovery::new(name, None, number.to_string(), seeds, has_ring)
}

/// A round of discovery probes, which the test sends one at a time.
struct Round {
    request: Vec<u8>,
    pending: Vec<String>,
    probed: BTreeSet<String>,
    survey: Survey,
}

impl Round {
    fn begin(node: &Discovery) -> Round {
        let prober = node.begin_round();
        Round {
            pending: [&node.seeds, prober.leads()].concat(),
            request: ControlRequest::Introduce(prober.introduction).encode(),
            probed: BTreeSet::from([node.address.clone()]),
            survey: Survey::default(),
        }
    }

    /// Sends the next probe of the round. Returns false when no address is left to probe.
    fn step(&mut self, nodes: &[Discovery]) -> bool {
        self.pending
            .retain(|address| !self.probed.contains(address));
        let Some(address) = self.pending.pop() else {
            return false;
        };
        self.probed.insert(address.clone());
        let other = nodes.iter().find(|node| node.address == address);
        let result = match other.map(|other| (other, other.answer(&self.request))) {
            Some((other, Answer::Introduced(introduction))) => {
                self.pending.extend(introduction.referrals.clone());
                Ok(Reply {
                    node: other.me.name().clone(),
                    address,
                    introduction: Some(introduction),
                    map: None,
                })
            }
            _ => Err(JoinError::Silent { address }),
        };
        self.survey.seeds.push(result);
        true
    }
}

/// Runs the nodes' probes in a random interleaving, and returns the nodes that decide to create a
/// cluster. Each round advances the clock by `QUIET_PERIOD`, so that the quiet period cannot hide a
/// race.
fn founders(nodes: &[Discovery], rng: &mut SmallRng) -> Vec<usize> {
    let (mut rounds, mut founders) = (BTreeMap::new(), Vec::new());
    let (mut now, mut turn) = (Instant::now(), rng.random_range(0..nodes.len()));
    for _ in 0..600 {
        if rng.random_ratio(1, 4) {
            turn = rng.random_range(0..nodes.len());
        }
        match rounds
            .get_mut(&turn)
            .map(|round: &mut Round| round.step(nodes))
        {
            None if !founders.contains(&turn) => {
                rounds.insert(turn, Round::begin(&nodes[turn]));
            }
            Some(false) => {
                now += QUIET_PERIOD;
                let survey = rounds.remove(&turn).unwrap().survey;
                if nodes[turn].decide(survey, now).unwrap() == Decision::Found {
                    founders.push(turn);
                }
            }
            None | Some(true) => {}
        }
    }
    founders
}

#[test]
fn nodes_sharing_a_seed_node_create_exactly_one_cluster_in_any_probe_order() {
    for seed in 0..500 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let count = rng.random_range(1..=5);
        let common = rng.random_range(0..count);
        let random_node = |number| {
            let seeds = (0..count).filter(|other| *other == common || rng.random_ratio(1, 5));
            node(number, &seeds.collect::<Vec<_>>(), rng.random())
        };
        let nodes: Vec<_> = (0..count).map(random_node).collect();
        assert_eq!(founders(&nodes, &mut rng).len(), 1, "seed {seed}");
    }
}

#[test]
fn no_cluster_is_created_while_any_node_cannot_reach_one_of_its_seed_nodes() {
    let nodes = [node(0, &[0, 1], false), node(1, &[0, 1, 2], false)];
    assert!(founders(&nodes, &mut SmallRng::seed_from_u64(1)).is_empty());
}

#[test]
fn node_whose_ring_size_is_already_set_is_chosen_to_create_the_cluster() {
    let nodes = [node(0, &[0, 1], false), node(1, &[0, 1], true)];
    assert_eq!(founders(&nodes, &mut SmallRng::seed_from_u64(1)), [1]);
}

#[test]
fn node_delays_creating_a_cluster_after_a_member_of_its_former_cluster_connects() {
    let (node, start) = (node(0, &[0], false), Instant::now());
    let founds_after = |periods| {
        let decision = node.decide(Survey::default(), start + QUIET_PERIOD * periods);
        decision.unwrap() == Decision::Found
    };
    assert!(!founds_after(0));
    *node.me.missed_by() = Some(ClusterId([1; 16]));
    assert_eq!([1, 2, 3].map(founds_after), [false, false, true]);
}
