//! No message between strong services is lost or duplicated across kills, a join, a rollout and a
//! resize.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use tests::dice::Dice;
use tests::resp::Reply;
use tests::workload::couriers;
use tests::{Cluster, eventually};

use crate::strong::{PACE, SMALL, await_in_sync, connect, deploy, retry};

const WALLETS: [&str; 4] = ["ann", "bob", "cy", "di"];
const INITIAL_BALANCE: i64 = 1_000;

/// Counts of the client's acknowledged commands.
#[derive(Default)]
struct Progress {
    commands: AtomicI64,
    transfers: AtomicI64,
    is_over: AtomicBool,
}

fn work(address: SocketAddr, progress: &Progress) {
    let (mut dice, mut client) = (Dice::new(1), connect(&address).unwrap());
    while !progress.is_over.load(Ordering::Relaxed) {
        let [from, to] = [(); 2].map(|()| WALLETS[dice.index(WALLETS.len())]);
        let reply = client.run(&format!("TRANSFER {from} {} {to}", 1 + dice.index(50)));
        let transferred = i64::from(matches!(reply, Reply::Int(_)));
        progress.transfers.fetch_add(transferred, Ordering::Relaxed);
        let sent = i64::from(client.call(&couriers::command(&mut dice)) == Reply::ok());
        progress.commands.fetch_add(sent, Ordering::Relaxed);
        std::thread::sleep(PACE * 5);
    }
}

fn await_transfers(progress: &Progress) {
    let wanted = progress.transfers.load(Ordering::Relaxed) + 20;
    eventually("20 more wallet transfers to be acknowledged", || {
        (progress.transfers.load(Ordering::Relaxed) >= wanted).then_some(())
    });
}

#[test]
fn the_total_wallet_balance_is_preserved_across_crashes_a_join_a_rollout_and_a_resize() {
    let mut cluster = Cluster::of(3, SMALL);
    cluster.seated();
    for guest in ["wallet", "courier"] {
        deploy(cluster.node(1), guest, &[]);
    }
    await_in_sync(&cluster);
    for wallet in WALLETS {
        retry(
            cluster.node(1),
            &format!("VNODE.WITH ID {wallet} -- DEPOSIT {wallet} {INITIAL_BALANCE}"),
        );
    }
    let (progress, address) = (Arc::<Progress>::default(), cluster.node(1).resp);
    let shared = Arc::clone(&progress);
    let client = std::thread::spawn(move || work(address, &shared));

    for victim in [2, 3] {
        await_transfers(&progress);
        cluster.kill(victim);
        await_transfers(&progress);
        cluster.restart(victim);
        await_in_sync(&cluster);
    }
    let fourth = cluster.add(&[]);
    cluster.join(fourth);
    cluster.commit();
    await_in_sync(&cluster);
    cluster.node(1).must(&["cluster", "resize", "32"]);
    cluster.commit();
    await_transfers(&progress);

    // Appending a custom section gives the same code a new digest, and so a new version.
    let (wallet, next) = (tests::guest("wallet"), cluster.folder().join("next.wasm"));
    std::fs::write(
        &next,
        [&std::fs::read(wallet).unwrap(), &b"\0\x02\x01v"[..]].concat(),
    )
    .unwrap();
    let upgrade = [
        "guest",
        "upgrade",
        tests::arg(&next),
        "--all-at-once",
        "--soak",
        "1s",
        "--wait",
    ];
    cluster.node(1).must(&upgrade);
    await_transfers(&progress);
    progress.is_over.store(true, Ordering::Relaxed);
    client.join().unwrap();

    let node = cluster.node(fourth);
    eventually("every timer and message to be delivered", || {
        let states = couriers::KEYS.map(|key| retry(node, &format!("STATE {key}")));
        couriers::has_settled(states.into(), progress.commands.load(Ordering::Relaxed))
            .then_some(())
    });
    super::await_total(
        &cluster,
        r#"vnode_tasks_pending{service="wallet",kind="message"}"#,
        0.0,
    );
    let balance = |wallet| retry(node, &format!("BALANCE {wallet}")).items()[0].int();
    eventually("the wallets to sum to their initial total", || {
        (WALLETS.map(balance).iter().sum::<i64>() == 4 * INITIAL_BALANCE).then_some(())
    });
}
