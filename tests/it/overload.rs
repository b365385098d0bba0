//! An overload slows or refuses its cause, leaves the others served, and shows in the status.

mod mix;
mod quotas;
mod sources;

use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};

use tests::resp::{Reply, line};
use tests::{Node, Starter, eventually};

use crate::effects::couriers;

/// Runs `work` while `threads` threads each repeat a step that `start` has created.
fn during<T, S: FnMut() + Send>(
    (threads, mut start): (usize, impl FnMut() -> S),
    work: impl FnOnce() -> T,
) -> T {
    /// Stops the threads also when an assertion fails.
    struct StopOnDrop<'a>(&'a AtomicBool);
    impl Drop for StopOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        for _ in 0..threads {
            let (stop, mut step) = (&stop, start());
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    step();
                }
            });
        }
        work()
    })
}

/// A step that sends a pipeline of one command, whatever the replies.
fn flood(node: &Node, command: &str, pipeline: usize) -> impl FnMut() + Send + use<> {
    let (mut client, commands) = (node.client(), vec![line(command); pipeline]);
    move || drop(client.pipeline(&commands))
}

/// The node's problem with this code, as JSON text.
pub(crate) fn problem(node: &Node, code: &str) -> Option<String> {
    let status = node.json("/v1/status");
    let mut problems = status["problems"].as_array().unwrap().iter();
    let found = problems.find(|one| one["code"] == code);
    found.map(ToString::to_string)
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

    during((4, || flood(&node, "counter.INCR hot", 500)), || {
        let mut count = 0;
        let text = eventually("the overload to be reported", || {
            for _ in 0..20 {
                count += 1;
                let reply = client.call(&["counter.INCR", &neighbour]);
                assert_eq!(reply, Reply::Int(count));
            }
            problem(&node, "overloaded")
        });
        assert!(text.contains("counter is overloaded on 1 vnode"), "{text}");
        assert!(text.contains(r#"busiest key is \"hot\""#), "{text}");
    });
    eventually("the overload to end", || {
        let gauge = node.metric(r#"vnode_overloaded{problem="overloaded"}"#);
        (problem(&node, "overloaded").is_none() && gauge == Some(0.0)).then_some(())
    });
}

#[test]
fn an_endpoint_that_hangs_is_reported_without_the_path_of_its_url() {
    let hung = TcpListener::bind("127.0.0.1:0").unwrap();
    let origin = format!("http://{}", hung.local_addr().unwrap());
    let url = format!("{origin}/secret");
    let cluster = couriers(1, &["--allow-http", &url]);
    let hooks = (0..400).map(|number| line(&format!("HOOK key{number} {url}")));
    cluster.node(1).client().pipeline(&Vec::from_iter(hooks));
    let text = eventually("the endpoint to be reported", || {
        problem(cluster.node(1), "endpoint_slow")
    });
    assert!(text.contains(&origin) && !text.contains("secret"), "{text}");
}
