//! A flood of commands for one key is slowed or refused, and the other keys are served.

use std::sync::atomic::{AtomicBool, Ordering};

use tests::resp::{Reply, line};
use tests::{Starter, eventually};

/// Sets a flag when it is dropped, so that a failed assertion also stops the flood.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn a_flood_for_one_key_is_refused_and_reported_while_its_partition_serves_other_keys() {
    let flags = "--storage memory --ring-size 8 --n 1 --mailbox-commands-max 64 \
        --request-timeout 60s";
    let node = Starter::three(&Vec::from_iter(flags.split_whitespace())).start();
    let mut client = node.client();
    let mut place = |key: &str| client.call(&["VNODE.PREFLIST", key, "SERVICE", "counter"]);
    let hot = place("hot");
    let mut keys = (0..).map(|number| format!("key{number}"));
    let neighbour = keys.find(|key| place(key) == hot).unwrap();
    let overload = || {
        let status = node.json("/v1/status");
        let mut problems = status["problems"].as_array().unwrap().iter();
        problems.find(|one| one["code"] == "overloaded").cloned()
    };

    let (stop, flood) = (AtomicBool::new(false), vec![line("counter.INCR hot"); 500]);
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        for mut client in [(); 4].map(|()| node.client()) {
            let (stop, flood) = (&stop, &flood);
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    client.pipeline(flood);
                }
            });
        }
        let mut count = 0;
        let problem = eventually("the overload to be reported", || {
            for _ in 0..20 {
                count += 1;
                assert_eq!(
                    client.call(&["counter.INCR", &neighbour]),
                    Reply::Int(count)
                );
            }
            overload()
        });
        let text = problem.to_string();
        assert!(text.contains("counter is overloaded on 1 vnode"), "{text}");
    });
    eventually("the overload to end", || overload().is_none().then_some(()));
}
