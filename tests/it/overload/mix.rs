//! Several overloads at once, beside clients whose results are checked.

use std::io::Read;
use std::net::TcpListener;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use tests::dice::Dice;
use tests::resp::{Reply, line};
use tests::workload::couriers;
use tests::{Cluster, Node, eventually};

use super::{during, flood, problem};
use crate::strong::{PACE, SMALL, await_in_sync, deploy, load_vaults, retry};

type Step<'a> = Box<dyn FnMut() + Send + 'a>;

/// A step that sends a command for a new key each time.
fn with_new_keys(node: &Node, command: impl Fn(u64) -> String + Send + 'static) -> Step<'static> {
    let (mut client, mut numbers) = (node.client(), 0..);
    Box::new(move || {
        let commands = numbers.by_ref().take(10).map(|one| line(&command(one)));
        client.pipeline(&Vec::from_iter(commands));
        std::thread::sleep(PACE * 25);
    })
}

fn slow_subscriber(node: &Node) -> Step<'static> {
    let mut client = node.client();
    client.run("SUBSCRIBE flood");
    let mut buffer = vec![0; 256 * 1024];
    Box::new(move || {
        client.stream().set_read_timeout(Some(PACE * 50)).unwrap();
        drop(client.stream().read(&mut buffer));
        std::thread::sleep(PACE * 5);
    })
}

#[test]
#[ignore = "soak"]
fn checked_clients_stay_correct_under_a_mix_of_overloads() {
    let seconds = std::env::var("NEMESIS_SECONDS").map_or(60, |text| text.parse().unwrap());
    let hung = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", hung.local_addr().unwrap());
    // The short grace period makes the nodes remove receipts while messages flow.
    let cluster = Cluster::of(3, &[SMALL, &["--tombstone-grace", "5s"]].concat());
    cluster.seated();
    let [one, two, three] = [1, 2, 3].map(|number| cluster.node(number));
    deploy(one, "courier", &[]);
    deploy(one, "courier", &["--as", "noisy", "--allow-http", &url]);
    deploy(one, "hostile", &[]);
    one.must(&["quota", "set", "hostile", "--cpu", "5"]);
    let check_vaults = load_vaults(&cluster);
    await_in_sync(&cluster);

    let (folder, sent) = (tempfile::tempdir().unwrap(), AtomicI64::new(0));
    let (mut dice, mut client) = (Dice::new(1), three.client());
    let publish = format!("noisy.SAY speaker flood {} 16", "x".repeat(60_000));
    let mut steps: Vec<Step<'_>> = vec![
        Box::new(flood(one, "counter.INCR hot", 1000)),
        Box::new(flood(two, "hostile.WORK busy 1000000", 100)),
        Box::new(flood(one, &publish, 4)),
        slow_subscriber(two),
        with_new_keys(two, move |key| {
            format!("noisy.HOOK hook{} {url}", key % 100)
        }),
        with_new_keys(three, |key| format!("noisy.SEND sender{key} sink")),
        Box::new(|| drop(one.must(&["backup", "create", tests::arg(&folder.path())]))),
        Box::new(|| {
            let is_sent = client.call(&couriers::command(&mut dice)) == Reply::ok();
            sent.fetch_add(is_sent.into(), Ordering::Relaxed);
            std::thread::sleep(PACE * 5);
        }),
    ];
    during((steps.len(), || steps.remove(0)), || {
        let end = Instant::now() + Duration::from_secs(seconds);
        while Instant::now() < end {
            retry(three, "courier.NOTE calm .");
            retry(three, "courier.TAKE calm 1");
            std::thread::sleep(PACE * 50);
        }
    });

    check_vaults();
    eventually("every timer and message to be delivered", || {
        let states = couriers::KEYS.map(|key| retry(one, &format!("courier.STATE {key}")));
        couriers::has_settled(states.into(), sent.load(Ordering::Relaxed)).then_some(())
    });
    let disordered = retry(one, "noisy.STATE sink").items()[4].int();
    assert_eq!(disordered, 0, "a message was applied twice");
    eventually("the overloads to end", || {
        let codes = ["overloaded", "quota_reached", "subscribers_slow"];
        let has_none = |node| codes.iter().all(|code| problem(node, code).is_none());
        cluster.nodes().all(has_none).then_some(())
    });
    one.must(&["backup", "verify", tests::arg(&folder.path())]);
}
