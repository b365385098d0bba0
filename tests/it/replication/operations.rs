//! Runs a seeded sequence of routine operator actions on three nodes under load, and verifies the
//! result with the history checkers.
//!
//! All nodes are started with the same command line. After acting on one node, the test waits only
//! for `/readyz` before it acts on the next. Set `OPERATIONS_SEED` to run a single seed.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;

use tests::dice::Dice;
use tests::{Cluster, Starter};

use super::healing::check_history;
use super::operator::{await_settled, back_up, replace, stop};
use super::sessions::{Run, lossless_workloads};

const NODES: [usize; 3] = [1, 2, 3];

#[derive(Clone, Copy, Debug)]
enum Action {
    RollingRestart,
    EmptyVolume,
    RestoreCopy,
    /// Restarts one node with memory storage, and then again with its disk storage, which is
    /// outdated by then.
    ChangeStorage,
    /// Runs all nodes with two replicas per key, and then with three again.
    ChangeReplicas,
    ChangeAddresses,
}

#[test]
#[ignore = "soak"]
fn routine_operations_lose_no_acknowledged_write() {
    seeds(1..2).for_each(campaign);
}

#[test]
#[ignore = "soak"]
fn routine_admin_operations_in_random_order_lose_no_acknowledged_write() {
    seeds(2..12).for_each(campaign);
}

fn seeds(usual: Range<u64>) -> Range<u64> {
    let chosen =
        std::env::var("OPERATIONS_SEED").map(|seed| seed.parse().expect("the text is a number"));
    chosen.map_or(usual, |seed| seed..seed + 1)
}

fn campaign(seed: u64) {
    use Action::*;
    let mut dice = Dice::of(seed, 0);
    let mut actions = vec![
        RollingRestart,
        EmptyVolume,
        RestoreCopy,
        ChangeStorage,
        ChangeReplicas,
        ChangeAddresses,
    ];
    let mut operator = Operator::new();
    let ports = operator.ports.iter().chain(&operator.spare_ports);
    let addresses = ports.map(|port| SocketAddr::from(([127, 0, 0, 1], *port)));
    let run = Run::new(addresses.collect(), lossless_workloads(), seed);
    let history = run.record_during(1, format!("seed {seed}"), || {
        while !actions.is_empty() {
            let action = actions.swap_remove(dice.index(actions.len()));
            let node = NODES[dice.index(NODES.len())];
            run.await_operations(100);
            println!("seed {seed}, {:.1?}: {action:?}, node {node}", run.now());
            operator.perform(action, node, &run);
        }
        run.await_operations(100);
    });
    await_settled(&operator.cluster);
    check_history(&operator.cluster, &history);
}

struct Operator {
    cluster: Cluster,
    ports: [u16; 3],
    spare_ports: [u16; 3],
    /// The oldest backup of each node's current data directory.
    backups: BTreeMap<usize, PathBuf>,
}

impl Operator {
    fn new() -> Operator {
        let flags = [
            "--auto-commit",
            "--ring-size",
            "16",
            "--tombstone-grace",
            "3s",
        ];
        let mut operator = Operator {
            cluster: Cluster::apart(0, &flags),
            ports: NODES.map(|_| Starter::reserve_ports()),
            spare_ports: NODES.map(|_| Starter::reserve_ports()),
            backups: BTreeMap::new(),
        };
        operator.start(&NODES, &[]);
        operator.cluster.seated();
        await_settled(&operator.cluster);
        operator
    }

    fn perform(&mut self, action: Action, node: usize, run: &Run) {
        match action {
            Action::RollingRestart => NODES.iter().for_each(|node| self.restart(&[*node], &[])),
            Action::EmptyVolume => {
                self.cluster.wipe(node);
                self.backups.remove(&node);
                self.start(&[node], &[]);
            }
            Action::RestoreCopy => {
                self.restart(&[node], &[]);
                run.await_operations(300);
                stop(&mut self.cluster, node);
                replace(&self.cluster.node(node).data, &self.backups[&node]);
                self.start(&[node], &[]);
            }
            Action::ChangeStorage => {
                self.restart(&[node], &["--storage", "memory"]);
                run.await_operations(100);
                self.restart(&[node], &[]);
            }
            Action::ChangeReplicas => {
                for n in ["2", "3"] {
                    self.restart(&NODES, &["--n", n]);
                    await_settled(&self.cluster);
                    run.await_operations(100);
                }
            }
            Action::ChangeAddresses => {
                std::mem::swap(&mut self.ports, &mut self.spare_ports);
                self.restart(&NODES, &[]);
                await_settled(&self.cluster);
            }
        }
    }

    fn restart(&mut self, nodes: &[usize], flags: &[&str]) {
        for &node in nodes {
            stop(&mut self.cluster, node);
            self.backups
                .entry(node)
                .or_insert_with(|| back_up(self.cluster.node(node)));
        }
        self.start(nodes, flags);
    }

    /// Starts these nodes together and waits until they are ready.
    fn start(&mut self, nodes: &[usize], flags: &[&str]) {
        let seeds = self
            .ports
            .map(|port| format!("127.0.0.1:{}", port + 2))
            .join(",");
        let flags = [&["--join", &seeds], flags].concat();
        for &node in nodes {
            self.cluster.spawn(node, self.ports[node - 1], &flags);
        }
        for &node in nodes {
            self.cluster.node_mut(node).await_ready();
        }
    }
}
