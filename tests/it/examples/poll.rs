//! guests/poll.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::scope;

use serde_json::json;
use tests::eventually;
use tests::site::Site;
use tests::socket::Socket;

use super::Example;
use crate::dashboard::{scenario_at, succeeds};
use crate::strong::in_memory;
use crate::web::{cluster_of, persist};

/// Enough that some have their primary on the node that is killed, and on the one that joins.
const POLLS: usize = 12;

/// Watches all polls until each has the option `last`. Stores the votes that it has seen.
fn watch(site: &Site, seen: &[AtomicU64]) {
    let (mut socket, mut open) = (Socket::open(site), POLLS);
    for id in 0..POLLS {
        socket.send(
            &json!({"id": id, "service": "poll", "watch": "RESULTS", "args": [format!("p{id}")]}),
        );
    }
    while open > 0 {
        let message = socket.receive();
        assert!(message["end"].is_null(), "{message}");
        // An error says that the primary is away for long, and a value follows.
        if let Some(results) = message["value"].as_object() {
            let votes = results
                .get("yes")
                .map_or(0, |votes| votes.as_u64().unwrap());
            let poll = usize::try_from(message["id"].as_u64().unwrap()).unwrap();
            assert!(
                seen[poll].swap(votes, Relaxed) <= votes,
                "an older value: {message}"
            );
            open -= usize::from(results.contains_key("last"));
        }
    }
}

#[test]
fn sockets_stay_open_and_see_each_vote_in_order_through_a_kill_a_join_and_a_rollout() {
    let mut example = Example::start("poll");
    let sites = Vec::from_iter(example.cluster.nodes().map(Site::of));
    let vote = |poll: usize, option: &str, key: &str| {
        persist(
            &sites,
            key,
            "POST /_vnode/call/poll/VOTE",
            &json!({"args": [format!("p{poll}"), option]}),
        )
    };
    let [cast, first, third] = [(); 3].map(|()| [(); POLLS].map(|()| AtomicU64::new(0)));
    let is_over = AtomicBool::new(false);
    scope(|scope| {
        let threads = [
            scope.spawn(|| watch(&sites[0], &first)),
            scope.spawn(|| watch(&sites[2], &third)),
            scope.spawn(|| {
                for poll in (0..POLLS).cycle().take_while(|_| !is_over.load(Relaxed)) {
                    let votes = cast[poll].load(Relaxed) + 1;
                    assert_eq!(
                        vote(poll, "yes", &format!("{poll}-{votes}"))["value"],
                        votes
                    );
                    cast[poll].store(votes, Relaxed);
                    std::thread::sleep(crate::strong::PACE);
                }
                (0..POLLS).for_each(|poll| drop(vote(poll, "last", &format!("{poll}-last"))));
            }),
        ];
        let _stop = super::SetOnDrop(&is_over);
        let progress = || {
            for (seen, cast) in first.iter().chain(&third).zip(cast.iter().cycle()) {
                let (before, has_failed) = (cast.load(Relaxed), || {
                    threads.iter().any(|one| one.is_finished())
                });
                eventually("a new vote to be seen", || {
                    (seen.load(Relaxed) > before || has_failed()).then_some(())
                });
            }
        };
        progress();
        example.kill(progress);
        example.join();
        progress();
        example.roll_out();
        progress();
    });
    let [cast, first, third] = [cast, first, third].map(|votes| votes.map(AtomicU64::into_inner));
    assert_eq!([first, third], [cast, cast]);
}

#[test]
fn two_windows_show_each_others_votes() {
    let cluster = cluster_of(1, "poll", &in_memory());
    if let Some(mut command) = scenario_at("poll", &Site::of(cluster.node(1)).url) {
        succeeds(&mut command);
    }
}
