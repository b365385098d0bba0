//! Tests the random values that the host gives to guests.

use std::collections::BTreeSet;

use tests::resp::{Reply, line};
use tests::{Cluster, arg, eventually};

use crate::guests::{TempGuest, beside_kv, rust};

fn numbers<const N: usize>(reply: &Reply) -> [u64; N] {
    let text = reply.text();
    let numbers: Vec<u64> = text
        .split(' ')
        .map(|word| word.parse().expect(&text))
        .collect();
    numbers.try_into().unwrap()
}

/// The seed that host 0.1.0 derived from a request id.
fn unkeyed_seed(id: u64) -> u64 {
    let z = (id ^ (id >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    let z = (z ^ (z >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    z ^ (z >> 33)
}

#[test]
fn random_values_do_not_repeat_across_commands_instances_or_processes() {
    let mut seen = BTreeSet::new();
    for _process in 0..2 {
        let node = beside_kv(&rust("dice"), &[]);
        let mut client = node.client();
        let draws: Vec<_> = (0..200).map(|n| line(&format!("DRAW k{n}"))).collect();
        let mut replies = client.pipeline(&draws);
        // Also test the typed interface, which the host uses for traced commands.
        replies.push(client.run("VNODE.TRACE DRAW k").items().remove(0));
        for [id, seed, first, second] in replies.iter().map(numbers) {
            assert_ne!(seed, unkeyed_seed(id));
            assert!(
                [seed, first, second]
                    .into_iter()
                    .all(|value| seen.insert(value))
            );
        }
        for _instance in 0..2 {
            let [drawn] = numbers(&client.run("INIT k"));
            assert!(seen.insert(drawn), "init got a repeated random value");
            assert!(client.run("TRAP k").is_error("GUESTTRAP"));
        }
    }
}

#[test]
fn all_replicas_that_run_the_same_command_get_the_same_random_seed() {
    let dice = rust("dice");
    let flags = [
        "--vnode",
        arg(&dice),
        "--storage",
        "memory",
        "--ring-size",
        "8",
    ];
    let cluster = Cluster::of(2, &flags);
    let mut client = cluster.node(1).client();
    let [id, seed] = numbers(&client.run("VNODE.WITH W 3 -- KEEP k"));
    for replica in client.run("VNODE.REPLICAS k SERVICE dice").items() {
        let values = replica.items().remove(3).items();
        let values: BTreeSet<_> = values.iter().map(numbers).collect();
        assert_eq!(values, [[seed]].into());
    }
    // The seed that all replicas share is derived from the request id. Request ids must therefore
    // be unpredictable, so they cannot come from a counter.
    let [next_id, _] = numbers(&client.run("KEEP k"));
    assert!(next_id.abs_diff(id) > 1 << 20);
}

#[test]
fn a_guest_version_in_a_trial_run_gets_the_same_random_values_as_the_serving_version() {
    let dice = rust("dice");
    let node = beside_kv(&dice, &[]);
    // Append an empty custom section, so that the component gets a different digest.
    let other = TempGuest::new(&[std::fs::read(dice).unwrap(), b"\0\x02\x01x".into()].concat());
    let total = std::thread::scope(|scope| {
        scope.spawn(|| {
            node.cli(&[
                "guest",
                "shadow",
                other.arg(),
                "--share",
                "100%",
                "--for",
                "3m",
            ])
        });
        let mut client = node.client();
        let total = eventually("draws to be compared", || {
            client.pipeline(&["DRAW k", "DRAW k", "VNODE.TRACE DRAW k"].map(line));
            let (_, report) = node.get("/v1/services/dice/shadow");
            let total = serde_json::from_str::<serde_json::Value>(&report).ok()?["total"].take();
            (total["compared"].as_u64()? >= 30).then_some(total)
        });
        node.cli(&["guest", "shadow", "--stop", "--service", "dice"]);
        total
    });
    assert_eq!(total["differ"], 0, "{total}");
}
