//! The feed and restores through crashes, a join and a resize, with transfers in flight.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::{Child, Command};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tests::dice::Dice;
use tests::resp::Reply;
use tests::{Cluster, Node, eventually, finish, root, text, tool};

use super::{balance, changes, moment};
use crate::strong::{PACE, SMALL, await_in_sync, connect, retry};
use crate::web::{cluster_of, host};

const WALLETS: [&str; 6] = ["ann", "bob", "cy", "di", "ed", "flo"];
const TOTAL: i64 = 6000;

#[derive(Default)]
struct Transfers {
    count: AtomicU64,
    is_over: AtomicBool,
}

impl Transfers {
    fn run(&self, address: SocketAddr) {
        let (mut dice, mut client) = (Dice::new(1), connect(&address).unwrap());
        while !self.is_over.load(Ordering::Relaxed) {
            let [from, to] = [(); 2].map(|()| WALLETS[dice.index(WALLETS.len())]);
            let reply = client.run(&format!(
                "wallet.TRANSFER {from} {} {to}",
                1 + dice.index(50)
            ));
            self.count
                .fetch_add(matches!(reply, Reply::Int(_)).into(), Ordering::Relaxed);
            std::thread::sleep(PACE * 5);
        }
    }

    fn await_more(&self) {
        let wanted = self.count.load(Ordering::Relaxed) + 30;
        eventually("30 more transfers", || {
            (self.count.load(Ordering::Relaxed) >= wanted).then_some(())
        });
    }
}

/// Stops the transfers when the test ends, also by a panic.
struct Stop<'a>(&'a Transfers);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
    }
}

/// The process of `tests/clients/mirror.py`. Dropping it kills it.
struct Mirror(Child);

impl Drop for Mirror {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

fn mirror(cluster: &Cluster) -> Command {
    let mut command = tool("python3").unwrap();
    let feed = format!("http://{}/v1/services/wallet/changes", cluster.node(1).http);
    command.arg(root().join("tests/clients/mirror.py"));
    command.arg(cluster.folder().join("mirror.db")).arg(feed);
    command
}

fn await_total(node: &Node, service: &str) {
    eventually(
        &format!("the wallets of {service} to have their total"),
        || {
            let total: i64 = WALLETS.map(|one| balance(node, service, one)).iter().sum();
            assert!(
                total <= TOTAL || service == "wallet",
                "{service} has {total}"
            );
            (total == TOTAL).then_some(())
        },
    );
}

/// Runs transfers and a mirror while `faults` runs. Its argument waits for progress, and kills and
/// restarts the mirror. Then checks the mirror, and restores the service to some of those times.
fn check(nodes: usize, faults: impl FnOnce(&mut Cluster, &mut dyn FnMut(&Cluster))) {
    if tool("python3").is_none() {
        return;
    }
    let mut cluster = cluster_of(nodes, "wallet", SMALL);
    host(cluster.node(1), "service set wallet --history 1h");
    for wallet in WALLETS {
        retry(
            cluster.node(1),
            &format!("VNODE.WITH ID {wallet} -- DEPOSIT {wallet} 1000"),
        );
    }
    let (transfers, address) = (Transfers::default(), cluster.node(1).resp);
    std::thread::scope(|scope| {
        let _stop = Stop(&transfers);
        scope.spawn(|| transfers.run(address));
        let mut consumer = None;
        faults(&mut cluster, &mut |cluster| {
            drop(consumer.take());
            consumer = Some(Mirror(mirror(cluster).arg("--follow").spawn().unwrap()));
            transfers.await_more();
        });
    });
    let node = cluster.node(1);
    await_total(node, "wallet");

    let output = finish(&mut mirror(&cluster));
    assert!(output.status.success(), "{}", text(&output));
    let mirrored: BTreeMap<String, String> = serde_json::from_slice(&output.stdout).unwrap();
    let mut stored = BTreeMap::new();
    for wallet in WALLETS {
        let entity = super::json_of(
            node,
            &format!("entity show wallet {wallet} --limit 1000000"),
        );
        for row in entity["rows"].as_array().unwrap() {
            let [key, value] = ["key", "value"].map(|name| row[name].as_str().unwrap().to_owned());
            stored.insert(key, value);
        }
    }
    assert_eq!(mirrored, stored);

    // At the time of a transfer, its message is in flight.
    let mut sent = changes(node, "wallet");
    sent.retain(|change| change["command"] == "TRANSFER");
    let mut times = Vec::from_iter(
        sent.iter()
            .map(|one| one["time"].as_str().unwrap().to_owned()),
    );
    times.sort();
    let last = moment(node, "wallet ann");
    let chosen = times
        .iter()
        .step_by(times.len() / nodes.max(2) + 1)
        .chain([&last]);
    for (nth, time) in chosen.enumerate() {
        host(
            node,
            &format!("service restore wallet --to {time} --as copy{nth}"),
        );
        host(node, &format!("effects resume copy{nth}"));
        await_total(node, &format!("copy{nth}"));
        let pending = format!(r#"vnode_tasks_pending{{service="copy{nth}",kind="message"}}"#);
        crate::effects::await_total(&cluster, &pending, 0.0);
        await_total(node, &format!("copy{nth}"));
    }
    await_total(node, "wallet");
}

#[test]
fn a_mirror_and_restored_totals_are_exact_after_a_resize() {
    check(1, |cluster, progress| {
        progress(cluster);
        cluster.node(1).must(&["cluster", "resize", "8"]);
        cluster.commit();
        progress(cluster);
    });
}

#[test]
fn a_mirror_and_restored_totals_are_exact_after_kills_a_join_and_a_resize() {
    check(3, |cluster, progress| {
        for victim in [2, 3] {
            progress(cluster);
            cluster.kill(victim);
            progress(cluster);
            cluster.restart(victim);
            await_in_sync(cluster);
        }
        let fourth = cluster.add(&[]);
        cluster.join(fourth);
        cluster.commit();
        progress(cluster);
        await_in_sync(cluster);
        cluster.node(1).must(&["cluster", "resize", "32"]);
        cluster.commit();
        progress(cluster);
        await_in_sync(cluster);
    });
}
