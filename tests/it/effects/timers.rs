//! Tests named, repeating and cancelled timers, and that timers are as durable as rows.

use tests::{Cluster, eventually};

use super::{MODES, await_dead_letters, await_note, await_total, couriers, notes, ok, pending};
use crate::strong::{SMALL, await_in_sync, deploy};

const HOUR_MS: u64 = 3_600_000;

#[test]
fn a_timer_can_be_replaced_or_cancelled_by_name_without_affecting_other_tags() {
    for mode in MODES {
        let cluster = couriers(1, &["--consistency", mode]);
        let node = cluster.node(1);
        for (key, name) in [("k", "a"), ("k", "b"), ("other", "a")] {
            ok(
                node,
                &format!("TIMER {key} {name} {HOUR_MS} 0 NOTE {key} never"),
            );
        }
        await_total(&cluster, &pending("timer"), 3.0);
        ok(node, "CANCEL {k}:any b");
        ok(node, "TIMER k a 20 0 NOTE k replaced");
        assert_eq!(await_note(node, "k", "replaced"), "replaced;");
        await_total(&cluster, &pending("timer"), 1.0);
        let vnodes = node.json("/v1/vnodes")["vnodes"]
            .as_array()
            .unwrap()
            .clone();
        let own = vnodes.iter().filter(|vnode| vnode["service"] == "courier");
        let keys: u64 = own.filter_map(|vnode| vnode["objects"].as_u64()).sum();
        assert_eq!(
            keys, 1,
            "a timer must not count as a key in a {mode} service"
        );
    }
}

#[test]
fn a_repeating_timer_fires_until_its_own_command_cancels_it() {
    for mode in MODES {
        let cluster = couriers(1, &["--consistency", mode]);
        let node = cluster.node(1);
        ok(node, "TIMER k tick 0 10 NOTE k x");
        eventually("the timer to fire three times", || {
            notes(node, "k").contains("x;x;x;").then_some(())
        });
        ok(node, "TIMER k tick 0 10 CANCEL k tick");
        await_total(&cluster, &pending("timer"), 0.0);
    }
}

#[test]
fn a_timer_that_keeps_failing_becomes_a_dead_letter_that_survives_a_restart() {
    for mode in MODES {
        let mut cluster = Cluster::of(1, &[SMALL, &["--sync", "always"]].concat());
        let settings = [
            "--consistency",
            mode,
            "--set",
            "broken=yes",
            "--delivery-attempts",
            "2",
        ];
        deploy(cluster.node(1), "courier", &settings);
        await_in_sync(&cluster);
        ok(cluster.node(1), "TIMER k t 0 0 FRAGILE k once");
        ok(
            cluster.node(1),
            &format!("TIMER k later {HOUR_MS} 0 NOTE k never"),
        );
        let dead = await_dead_letters(cluster.node(1), 1);
        assert_eq!(dead[0]["error"], "ERR it is broken");

        cluster.kill(1);
        cluster.restart(1);
        await_total(&cluster, &pending("timer"), 1.0);
        let node = cluster.node(1);
        node.must(&["service", "set", "courier", "--unset", "broken"]);
        node.must(&["service", "dead-letters", "courier", "--retry", "all"]);
        assert_eq!(await_note(node, "k", "once"), "once;");
    }
}

#[test]
fn a_node_cannot_join_if_its_strong_service_has_a_pending_timer_even_without_rows() {
    let cluster = Cluster::apart(2, SMALL);
    cluster
        .nodes()
        .for_each(|node| drop(deploy(node, "courier", &[])));
    ok(cluster.node(2), &format!("TIMER k t {HOUR_MS} 0 NOTE k x"));
    let seed = cluster.node(1).http.to_string();
    cluster
        .node(2)
        .refuses(&["cluster", "join", &seed], &["strong"]);
}

#[test]
fn timers_of_a_causal_service_fire_even_if_their_coordinating_replica_is_down() {
    let mut cluster = couriers(
        3,
        &["--consistency", "causal", "--w", "3", "--set", "broken=yes"],
    );
    let keys: Vec<_> = (0..12).map(|nth| format!("k{nth}")).collect();
    for key in &keys {
        ok(
            cluster.node(1),
            &format!("TIMER {key} t 0 0 FRAGILE {key} fired"),
        );
    }
    cluster.kill(3);
    let node = cluster.node(1);
    eventually("`service set` to succeed with a node down", || {
        let set = node.cli(&["service", "set", "courier", "--unset", "broken"]);
        set.status.success().then_some(())
    });
    for key in &keys {
        await_note(node, key, "fired");
    }
}
