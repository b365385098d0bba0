//! Kills a node in the middle of a membership change. The change must apply completely or not at
//! all, acknowledged writes must survive, and the change must be completable afterwards.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use tests::resp::Reply;
use tests::{Cluster, Node, eventually, up};

use super::DISK;
use super::registers::Registers;

/// Which node is killed.
#[derive(Clone, Copy, Debug)]
enum Victim {
    Claimant,
    Voter,
    Joiner,
}

/// When the node is killed.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Moment {
    /// Kill the victim while the request is in flight, and restart it immediately.
    Sent,
    /// Kill the victim as soon as another node shows that the request has begun to take effect.
    /// Restart the victim once its peers see it as down.
    Seen,
    /// Kill the victim after partitions have moved and received writes. Restart the victim once its
    /// peers see it as down.
    Moved,
}

/// The number of keys written at the start of the test. Keys below `WRITTEN` are then written
/// continuously. The remaining keys, up to `KEYS`, are written after partitions have moved.
const SEEDED: usize = 15;
const WRITTEN: usize = 30;
const KEYS: usize = 45;

#[test]
fn a_join_survives_killing_the_raft_leader_at_each_step() {
    grow_while_killing(Victim::Claimant);
}

#[test]
fn a_join_survives_killing_another_voter_at_each_step() {
    grow_while_killing(Victim::Voter);
}

#[test]
fn a_join_survives_killing_the_joining_node_at_each_step() {
    grow_while_killing(Victim::Joiner);
}

/// Adds three nodes, one at a time, to a cluster of three. Kills the node that `victim` selects
/// during each join, plan and commit.
fn grow_while_killing(victim: Victim) {
    let mut scenario = Scenario {
        cluster: Cluster::of(3, &[DISK, &["--n", "1"]].concat()),
        victim,
        joiner: 0,
        registers: Registers::new(KEYS),
    };
    scenario.cluster.seated();
    let first = scenario.cluster.node(1).resp;
    scenario.registers.write(first, 0..SEEDED);
    for moment in [Moment::Sent, Moment::Seen, Moment::Moved] {
        println!("{victim:?} {moment:?}");
        scenario.joiner = scenario.cluster.add(&[]);
        scenario.join(moment);
        scenario.plan();
        scenario.commit(moment);
    }
}

/// An HTTP request, and the node that receives it.
struct Request<'a> {
    through: usize,
    method: &'a str,
    path: &'a str,
    body: &'a str,
}

struct Scenario {
    cluster: Cluster,
    victim: Victim,
    joiner: usize,
    registers: Registers,
}

impl Scenario {
    /// The number of the node to kill next.
    fn victim(&self) -> usize {
        let claimant = self.cluster.claimant();
        match self.victim {
            Victim::Claimant => claimant,
            Victim::Voter if claimant == 1 => 2,
            Victim::Voter => 1,
            Victim::Joiner => self.joiner,
        }
    }

    /// A member other than the node that the test kills.
    fn observer(&self, victim: usize) -> &Node {
        let number = if victim == 3 { 2 } else { 3 };
        self.cluster.node(number)
    }

    /// Kills node `victim` while `request` is being handled, and restarts the node. Returns the
    /// response status, if a response arrived.
    fn kill_during(&mut self, victim: usize, moment: Moment, request: &Request<'_>) -> Option<u16> {
        let observer = self.observer(victim);
        let epoch = epoch(observer);
        let mut events = observer.events();
        let at = observer.resp;
        let writer = self.registers.write_through(at, WRITTEN);
        let through = self.cluster.node(request.through);
        let pending = through.begin(request.method, request.path, request.body);
        if moment != Moment::Sent {
            events.after(epoch);
        }
        if moment == Moment::Moved && request.path.ends_with("/commit") {
            events.find(|event| event["kind"] == "transfer");
            self.registers = writer.stop_before(|| {});
            self.registers.write(at, WRITTEN..KEYS);
            self.cluster.kill(victim);
        } else {
            self.registers = writer.stop_before(|| self.cluster.kill(victim));
        }
        let status = pending.status();
        let name = format!("node{victim}@test");
        if moment != Moment::Sent {
            let observer = self.observer(victim);
            eventually("the killed node to be seen as down", || {
                let view = observer.json("/v1/cluster");
                (!up(&view).contains(&name.as_str())).then_some(())
            });
        }
        self.cluster.restart(victim);
        println!("{request} of {name}: {status:?}");
        status
    }

    /// Joins the new node to the cluster by contacting the node that will be killed. If the new
    /// node itself will be killed, it contacts node 1.
    fn join(&mut self, moment: Moment) {
        let victim = self.victim();
        let contact = if victim == self.joiner { 1 } else { victim };
        let address = self.cluster.node(contact).peer;
        let before = self.observer(victim).json("/v1/ring");
        let request = Request {
            through: self.joiner,
            method: "POST",
            path: "/v1/changes",
            body: &format!(r#"{{"action": "join", "address": "{address}"}}"#),
        };
        let status = self.kill_during(victim, moment, &request);
        let home = self.observer(victim).json("/v1/cluster")["cluster"].clone();
        let joiner = self.cluster.node(self.joiner);
        // The new node may have been admitted without having received the cluster map yet, so check
        // the response status as well as the node's cluster id.
        if status != Some(200) && joiner.json("/v1/cluster")["cluster"] != home {
            // The new node was not admitted. Wait for the existing members, then join again.
            let others: Vec<&Node> = self.cluster.nodes().collect();
            eventually("all existing members to be up", || {
                let view = self.observer(victim).json("/v1/cluster");
                let back = |node: &&Node| up(&view).contains(&node.name.as_str());
                others[..others.len() - 1].iter().all(back).then_some(())
            });
            // Retry the join, because the restarted members refuse it until they have elected a
            // leader.
            let first = self.cluster.node(1).http.to_string();
            eventually("the node to be admitted to the cluster", || {
                joiner.cli(&["cluster", "join", &first]);
                (joiner.json("/v1/cluster")["cluster"] == home).then_some(())
            });
        }
        self.cluster.agree();
        let view = joiner.json("/v1/cluster");
        assert_eq!(staged(&view), [("join", joiner.name.as_str())]);
        assert_eq!(joiner.json("/v1/ring")["owners"], before["owners"]);
        self.assert_all_keys_served();
    }

    /// Kills the victim node during a plan request, and checks that the cluster is unchanged.
    fn plan(&mut self) {
        let victim = self.victim();
        let before = self.observer(victim).json("/v1/cluster");
        let request = Request {
            through: victim,
            method: "GET",
            path: "/v1/plan",
            body: "",
        };
        self.kill_during(victim, Moment::Sent, &request);
        self.cluster.agree();
        let after = self.observer(victim).json("/v1/cluster");
        for what in ["epoch", "staged"] {
            assert_eq!(after[what], before[what], "{what}");
        }
        self.assert_all_keys_served();
    }

    fn commit(&mut self, moment: Moment) {
        let victim = self.victim();
        let before = Owners::of(self.observer(victim));
        let plan = self.observer(victim).json("/v1/plan");
        let expected = before.after(&plan);
        let id = plan["id"].as_str().expect("the JSON field is a string");
        let request = Request {
            through: victim,
            method: "POST",
            path: &format!("/v1/plan/{id}/commit"),
            body: "",
        };
        let status = self.kill_during(victim, moment, &request);
        self.cluster.agree();
        let observer = self.observer(victim);
        if !staged(&observer.json("/v1/cluster")).is_empty() {
            // The plan was not committed, so no partition has moved.
            assert_ne!(status, Some(200));
            let now = Owners::of(observer);
            assert_eq!((&now.now, &now.next), (&before.now, &before.next));
            // Compare only the planned owners, because concurrent writes change the plan's size
            // estimates.
            let again = before.after(&observer.json("/v1/plan"));
            assert_eq!(again, expected);
            observer.must(&["cluster", "plan"]);
            observer.must(&["cluster", "commit"]);
        }
        self.moved_to(&expected);
        self.assert_all_keys_served();
    }

    /// Waits until all pending transfers have finished, and asserts that the owners are `expected`.
    fn moved_to(&self, expected: &[String]) {
        eventually("all pending transfers to finish", || {
            let settled = |node: &Node| Owners::of(node).pending().is_empty();
            self.cluster.nodes().all(settled).then_some(())
        });
        self.cluster.agree();
        assert_eq!(Owners::of(self.cluster.node(1)).now, expected);
        for node in self.cluster.nodes() {
            let view = node.json("/v1/cluster");
            let members = view["members"]
                .as_array()
                .expect("the JSON field is an array");
            assert!(members.iter().all(|member| member["status"] == "valid"));
            assert_eq!(members.len(), self.cluster.nodes().count());
        }
    }

    /// Asserts that a read of each key through any node is served by the key's owner, and returns
    /// the last acknowledged value or a newer one.
    fn assert_all_keys_served(&self) {
        let owners = Owners::of(self.cluster.node(1)).now;
        for node in self.cluster.nodes() {
            let mut client = node.client();
            for key in self.registers.keys() {
                // Retry, for two reasons. A broken link may fail a command. And a node that is
                // starved of CPU may be seen as down, in which case fallbacks serve its keys until
                // hinted handoff completes.
                eventually(&format!("{key} by {}", node.name), || {
                    let traced = client.run(&format!("VNODE.TRACE GET {key}")).items();
                    let right = !matches!(traced[0], Reply::Error(_)) && {
                        let step = traced[1].clone().items()[0].clone().items();
                        let partition =
                            usize::try_from(step[1].int()).expect("the number is in range");
                        let owner = step[0].text() == owners[partition];
                        owner && step[2].text() == "primary" && self.registers.fit(key, &traced[0])
                    };
                    if !right {
                        println!("{key} by {}: {traced:?}", node.name);
                    }
                    right.then_some(())
                });
            }
        }
    }
}

impl std::fmt::Display for Request<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (method, path) = (self.method, self.path);
        write!(f, "{method} {path} through {}, kill", self.through)
    }
}

fn epoch(node: &Node) -> u64 {
    let view = node.json("/v1/cluster");
    view["epoch"].as_u64().expect("the JSON field is a number")
}

fn staged(view: &Value) -> Vec<(&str, &str)> {
    let staged = view["staged"]
        .as_array()
        .expect("the JSON field is an array");
    staged
        .iter()
        .map(|change| {
            let action = change["action"]
                .as_str()
                .expect("the JSON field is a string");
            (
                action,
                change["node"].as_str().expect("the JSON field is a string"),
            )
        })
        .collect()
}

/// The current and the next owner of each partition.
struct Owners {
    now: Vec<String>,
    next: Vec<String>,
}

impl Owners {
    fn of(node: &Node) -> Owners {
        let ring = node.json("/v1/ring");
        let owners = ring["owners"]
            .as_array()
            .expect("the JSON field is an array");
        let now: Vec<String> = owners.iter().map(name).collect();
        let mut next = now.clone();
        for transfer in ring["pending"]
            .as_array()
            .expect("the JSON field is an array")
        {
            next[partition(transfer)] = name(&transfer["to"]);
        }
        Owners { now, next }
    }

    /// The owner of each partition after `plan` is committed.
    fn after(&self, plan: &Value) -> Vec<String> {
        let moves = plan["moves"]
            .as_array()
            .expect("the JSON field is an array");
        let to: BTreeMap<usize, String> = moves
            .iter()
            .map(|step| (partition(step), name(&step["to"])))
            .collect();
        assert!(!to.is_empty());
        let next = self.next.iter().enumerate();
        next.map(|(partition, next)| to.get(&partition).unwrap_or(next).clone())
            .collect()
    }

    /// The partitions with a pending transfer.
    fn pending(&self) -> BTreeSet<usize> {
        (0..self.now.len())
            .filter(|partition| self.now[*partition] != self.next[*partition])
            .collect()
    }
}

fn name(value: &Value) -> String {
    value
        .as_str()
        .expect("the JSON field is a string")
        .to_owned()
}

fn partition(value: &Value) -> usize {
    let number = value["partition"]
        .as_u64()
        .expect("the JSON field is a number");
    usize::try_from(number).expect("the number is in range")
}
