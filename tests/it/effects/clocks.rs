//! A wrong system clock must not expire keys, fire timers early or stop timers from firing.
#![cfg(target_os = "linux")]

use std::time::UNIX_EPOCH;

use tests::resp::Reply;
use tests::{Cluster, Node, eventually};

use super::{notes, ok};
use crate::strong::{SMALL, await_in_sync, deploy, retry};

const YEAR: i64 = 365 * 86_400;
const KEYS: usize = 8;

fn has_right_time(node: &Node) -> bool {
    let seconds: u64 = node.client().run("TIME").items()[0].text().parse().unwrap();
    seconds.abs_diff(UNIX_EPOCH.elapsed().unwrap().as_secs()) < 600
}

/// Gives each key a one-hour TTL, a timer due in an hour, and a repeating timer.
fn prepare(node: &Node) {
    node.must(&[
        "service",
        "deploy",
        "kv",
        "--as",
        "kept",
        "--consistency",
        "strong",
    ]);
    for key in 0..KEYS {
        assert_eq!(
            retry(node, &format!("KEPT.SETEX k{key} 3600 v")),
            Reply::ok()
        );
        ok(
            node,
            &format!("TIMER k{key} hour 3600000 0 NOTE k{key} early"),
        );
        ok(node, &format!("TIMER k{key} tick 0 200 NOTE k{key} tick"));
    }
}

fn assert_unharmed(node: &Node) {
    let all = || Vec::from_iter((0..KEYS).map(|key| notes(node, &format!("k{key}"))));
    let before = all();
    let after = eventually("two more runs of each timer", || {
        let has_run = |(now, was): (&String, &String)| now.len() >= was.len() + "tick;tick;".len();
        Some(all()).filter(|now| now.iter().zip(&before).all(has_run))
    });
    assert!(!after.concat().contains("early"), "{after:?}");
    for key in 0..KEYS {
        assert_eq!(retry(node, &format!("KEPT.GET k{key}")).text(), "v");
    }
}

fn await_report(node: &Node, is_reported: bool) {
    eventually("the clock problem to appear in or leave the status", || {
        let problems = node.json("/v1/status")["problems"].to_string();
        (problems.contains("the system clock is") == is_reported).then_some(())
    });
}

#[test]
fn a_member_uses_the_time_of_its_peers_if_its_clock_jumps_or_is_wrong_at_startup() {
    let mut cluster = Cluster::of(3, SMALL);
    let distortion = cluster.distort();
    deploy(cluster.node(1), "courier", &[]);
    await_in_sync(&cluster);
    prepare(cluster.node(1));
    let wrong = cluster.claimant();
    for (shift, restarts) in [(-YEAR, false), (YEAR, false), (YEAR, true)] {
        distortion.shift_clock(wrong, shift);
        if restarts {
            cluster.stop(wrong);
            cluster.restart(wrong);
        }
        let node = cluster.node(wrong);
        assert!(has_right_time(node));
        assert_unharmed(node);
        let error = node.metric("vnode_clock_error_seconds").unwrap();
        assert!((error - shift as f64).abs() < 600.0, "{error}");
    }
    await_report(cluster.node(wrong % 3 + 1), true);
    distortion.shift_clock(wrong, 0);
    await_report(cluster.node(wrong), false);
}

#[test]
fn timers_on_a_single_node_work_after_it_restarts_with_a_corrected_clock() {
    let mut cluster = Cluster::of(1, SMALL);
    let distortion = cluster.distort();
    cluster.stop(1);
    distortion.shift_clock(1, YEAR);
    cluster.restart(1);
    deploy(cluster.node(1), "courier", &[]);
    prepare(cluster.node(1));
    assert!(!has_right_time(cluster.node(1)));

    cluster.stop(1);
    distortion.shift_clock(1, 0);
    cluster.restart(1);
    assert_unharmed(cluster.node(1));
}

#[test]
fn status_reports_an_unverified_clock_until_a_majority_of_clocks_agree() {
    let mut cluster = Cluster::of(2, SMALL);
    let distortion = cluster.distort();
    cluster.stop(1);
    cluster.stop(2);
    distortion.shift_clock(2, YEAR);
    cluster.restart(1);
    cluster.restart(2);
    let await_unverified = |is_reported: bool| {
        eventually("clock_unverified to appear in or leave the status", || {
            let problems = cluster.node(1).json("/v1/status")["problems"].to_string();
            (problems.contains("clock_unverified") == is_reported).then_some(())
        });
    };
    await_unverified(true);
    distortion.shift_clock(2, 0);
    await_unverified(false);
}
