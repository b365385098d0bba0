//! Continuous backups: a cluster loses every disk under load, and is restored on a new node.

use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::Value;
use tests::dice::Dice;
use tests::resp::{Reply, line};
use tests::{Cluster, Node, Starter, arg, eventually, text};

use super::consistency::{INITIAL_BALANCE, WALLETS, balance, settled_total};
use super::transactions::{ACCOUNTS, TOTAL, total};
use super::{json, under_load};
use crate::overload::problem;
use crate::strong::{SMALL, await_in_sync, deploy, in_memory, retry};
use crate::web::assert_has;

/// Wallets that one client raises in this order, so the first never has less than the last.
const IN_ORDER: [&str; 3] = ["first", "second", "third"];

/// Waits until the backup has everything that was acknowledged before this call.
pub(crate) fn await_shipped(status: impl Fn() -> Value) {
    let begun = SystemTime::now();
    eventually("the backup to catch up", || {
        let waited = begun.elapsed().unwrap();
        let age = Duration::from_millis(status()["age_milliseconds"].as_u64()?);
        (age < waited).then_some(())
    });
}

pub(crate) fn await_shipped_by(node: &Node) {
    await_shipped(|| node.json("/v1/backups/status"));
}

/// Transactions, messages and ordered writes, whose invariants hold at every moment.
pub(super) struct Workload {
    /// How often the last of the ordered wallets has been raised, as far as the client knows.
    pub(super) acknowledged: AtomicI64,
}

impl Workload {
    pub(super) fn deploy(cluster: &Cluster) -> Workload {
        let node = cluster.node(1);
        cluster.seated();
        deploy(node, "bank", &[]);
        deploy(node, "wallet", &[]);
        await_in_sync(cluster);
        for nth in 0..ACCOUNTS {
            retry(node, &format!("bank.OPEN a{nth} 1000"));
        }
        for nth in 0..WALLETS {
            retry(node, &format!("wallet.DEPOSIT w{nth} {INITIAL_BALANCE}"));
        }
        Workload {
            acknowledged: AtomicI64::new(0),
        }
    }

    /// One step of the load, through `node`.
    pub(super) fn step<'a>(&'a self, node: &Node) -> impl FnMut(u64) + Send + use<'a> {
        let (mut dice, mut clients) = (Dice::new(1), [(); 4].map(|()| node.client()));
        move |_| {
            let [ordered, messenger, payers @ ..] = &mut clients;
            for payer in &mut *payers {
                let accounts = usize::try_from(ACCOUNTS).unwrap();
                let from = dice.index(accounts);
                let to = (from + 1 + dice.index(7)) % accounts;
                payer.send(&line(&format!(
                    "bank.PAY a{from} a{to} {}",
                    1 + dice.index(9)
                )));
            }
            let [from, to] = [(); 2].map(|()| dice.index(WALLETS));
            messenger.send(&line(&format!("wallet.TRANSFER w{from} 3 w{to}")));
            let mut deposit = |name| ordered.run(&format!("wallet.DEPOSIT {name} 1"));
            if IN_ORDER
                .iter()
                .all(|name| !matches!(deposit(name), Reply::Error(_)))
            {
                self.acknowledged.fetch_add(1, Ordering::SeqCst);
            }
            clients[1..].iter_mut().for_each(|one| drop(one.reply()));
        }
    }

    /// Checks a restored node, and returns how often the last ordered wallet was raised.
    pub(super) fn check(node: &Node) -> i64 {
        let raised = IN_ORDER.map(|name| balance(node, name));
        assert!(raised.is_sorted_by(|one, next| one >= next), "{raised:?}");
        assert_eq!(total(node, "bank"), TOTAL);
        assert_eq!(settled_total(node), WALLETS as i64 * INITIAL_BALANCE);
        raised[2]
    }
}

fn rfc3339(time: SystemTime) -> String {
    humantime::format_rfc3339_millis(time).to_string()
}

/// The times of the moments in a directory's entries, oldest first.
fn moments(destination: &Path) -> Vec<String> {
    let series = std::fs::read_dir(destination.join("changes")).unwrap();
    let files = series.flat_map(|folder| std::fs::read_dir(folder.unwrap().path()).unwrap());
    let mut times = Vec::from_iter(files.filter_map(|file| {
        let name = file.unwrap().file_name().into_string().unwrap();
        let (_, at_ms) = name.strip_suffix(".moment")?.split_once('-')?;
        Some(rfc3339(
            UNIX_EPOCH + Duration::from_millis(at_ms.parse().unwrap()),
        ))
    }));
    times.sort();
    times
}

#[test]
fn three_nodes_that_lose_their_writer_and_then_every_disk_are_restored_to_exact_moments() {
    let folder = tempfile::tempdir().unwrap();
    let at = folder.path().to_str().unwrap();
    let mut cluster = Cluster::of(3, &[SMALL, &["--backup-to", at]].concat());
    let workload = Workload::deploy(&cluster);
    let writer = cluster.claimant();
    let other = writer % 3 + 1;
    await_shipped_by(cluster.node(other));
    let loaded_from = rfc3339(SystemTime::now());
    let shipped = under_load(workload.step(cluster.node(other)), |_| {
        await_shipped_by(cluster.node(other));
        await_shipped_by(cluster.node(other));
        cluster.kill(writer);
        await_shipped_by(cluster.node(other));
        let acknowledged = workload.acknowledged.load(Ordering::SeqCst);
        await_shipped_by(cluster.node(other));
        acknowledged
    });
    drop(cluster);

    let node = Starter::new(&in_memory()).start();
    let restored = node.must(&["backup", "restore", at, "--yes"]);
    assert_has(&restored, "restored the state of 20");
    assert!(Workload::check(&node) >= shipped);
    let earlier = moments(folder.path()).into_iter();
    for time in earlier.filter(|time| *time > loaded_from).take(2) {
        let restored = json(&node, &["backup", "restore", at, "--yes", "--to", &time]);
        assert_eq!(restored["moment"], time);
        Workload::check(&node);
    }
}

#[test]
fn nodes_that_join_leave_the_destination_to_the_claimant() {
    const ROUNDS: usize = 100_000;
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::faulty(3, &[SMALL, &["--backup-to", arg(&folder.path())]].concat());
    // The backup threads that these nodes started while they were alone are not told to stop.
    (2..=3).for_each(|number| cluster.fail_at(number, "backup-keeper", ROUNDS));
    let cluster = cluster.joined();
    let left = cluster.failures_left(3, "backup-keeper");
    eventually("the threads to see the new cluster", || {
        (cluster.failures_left(3, "backup-keeper") + 3 < left).then_some(())
    });
    (2..=3).for_each(|number| cluster.stop_failing(number, "backup-keeper"));
    eventually("the claimant to hold the destination", || {
        let claimant = cluster.node(cluster.claimant());
        await_shipped_by(claimant);
        let claim = std::fs::read_to_string(folder.path().join("writer.json")).unwrap();
        claim.contains(&claimant.name).then_some(())
    });
}

#[test]
fn a_destination_that_is_gone_or_not_ours_shows_in_the_status_and_stops_no_write() {
    let folder = tempfile::tempdir().unwrap();
    let (destination, away) = (folder.path().join("backups"), folder.path().join("away"));
    let at = arg(&destination);
    let flags = [&in_memory()[..], &["--backup-to", at]].concat();
    let old = Starter::new(&flags).start();
    deploy(&old, "wallet", &[]);
    retry(&old, "DEPOSIT ada 1");
    await_shipped_by(&old);
    assert_has(&old.must(&["status"]), "restorable up to");

    std::fs::rename(&destination, &away).unwrap();
    retry(&old, "DEPOSIT ada 2");
    let behind = eventually("a problem", || problem(&old, "backup_behind"));
    assert_has(&behind, "no longer mounted");
    assert!(old.metric("vnode_backup_age_seconds") >= Some(5.0) && !destination.exists());
    retry(&old, "DEPOSIT ada 4");
    std::fs::rename(&away, &destination).unwrap();
    await_shipped_by(&old);
    assert_eq!(problem(&old, "backup_behind"), None);

    // A node with the same flags is restored while the old one still runs.
    let new = Starter::new(&flags).start();
    let refused = eventually("a problem", || problem(&new, "backup_behind"));
    assert_has(&refused, "the backups of another cluster");
    new.must(&["backup", "restore", at, "--yes"]);
    assert_eq!(balance(&new, "ada"), 7);
    new.refuses(&["backup", "create", at], &["another cluster"]);

    deploy(&old, "bank", &[]);
    await_shipped_by(&old);
    assert_has(&old.must(&["backup", "list", at]), "moments from 20");
    let pruned = json(&old, &["backup", "prune", at, "--keep", "0s"]);
    assert!(pruned["backups"].as_u64() > Some(0), "{pruned}");
    assert_has(
        &old.must(&["backup", "verify", at]),
        "verified the state of",
    );
    let refused = new.cli(&["backup", "restore", at, "--yes", "--to", "1h"]);
    assert_has(&text(&refused), "the oldest backup is of");
}
