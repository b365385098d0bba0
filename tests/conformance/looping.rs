//! A guest that is stuck in an infinite loop must not block other work, even if it loops on every
//! executor at once.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use crate::guests::hostile;
use tests::resp::{Reply, line};
use tests::{eventually, signal};

/// The number of connections. It exceeds the numbers of partitions, blocking-pool threads and
/// executors.
const CONNECTIONS: usize = 24;
const ROUNDS: usize = 20;

#[test]
fn looping_guest_does_not_block_health_metrics_or_other_services() {
    let node = hostile(&["--executors", "2", "--n", "1"]);
    let (stop, looped) = (AtomicBool::new(false), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        for connection in 0..CONNECTIONS {
            let (node, stop, looped) = (&node, &stop, &looped);
            scope.spawn(move || {
                let mut client = node.client();
                while !stop.load(Ordering::Relaxed) {
                    let reply = client.run(&format!("HOSTILE.LOOP key{connection}"));
                    assert!(
                        reply.is_error("TIMEOUT") || reply.is_error("BUSY"),
                        "{reply:?}"
                    );
                    looped.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        eventually("the first loops to time out", || {
            (looped.load(Ordering::Relaxed) >= 4).then_some(())
        });
        let mut client = node.client();
        for round in 0..ROUNDS {
            assert_eq!(node.get("/healthz").0, 200);
            assert_eq!(node.get("/metrics").0, 200);
            assert_eq!(client.run("PING"), Reply::Simple("PONG".into()));
            // A command may time out on a busy machine, but must succeed eventually.
            let set = format!("KV.SET key{round} {round}");
            eventually("a write to the kv service", || {
                (client.run(&set) == Reply::ok()).then_some(())
            });
            let get = format!("KV.GET key{round}");
            let wanted = Reply::from(round.to_string().as_str());
            eventually("a read from the kv service", || {
                (client.run(&get) == wanted).then_some(())
            });
        }
        let while_looping = looped.load(Ordering::Relaxed);
        eventually("more loops to time out", || {
            (looped.load(Ordering::Relaxed) > while_looping).then_some(())
        });
        stop.store(true, Ordering::Relaxed);
    });
    // Once the looping commands stop, the guest that ran them must serve commands again.
    let mut client = node.client();
    for connection in 0..CONNECTIONS {
        assert_eq!(
            client.run(&format!("HOSTILE.GET key{connection}")),
            Reply::Nil
        );
        assert_eq!(
            client.run(&format!("HOSTILE.SET key{connection} v")),
            Reply::ok()
        );
    }
}

/// The node has one executor thread and a one-hour command budget. A looping `merge` must move off
/// that thread, or it would block all other commands.
#[test]
fn infinite_loop_in_a_guests_merge_function_does_not_block_the_executor_thread() {
    let flags = ["--executors", "1", "--command-budget", "1h"];
    let node = hostile(&flags);
    let mut client = node.client();
    for value in ["one", "two"] {
        let fork = format!("HOSTILE.FORK loop {value}");
        assert_eq!(client.run(&fork), Reply::ok());
    }
    let mut reader = node.client();
    reader.send(&line("HOSTILE.GET loop"));
    eventually("the merge to move to the blocking pool", || {
        assert_eq!(client.run("PING"), Reply::Simple("PONG".into()));
        assert_eq!(client.run("KV.SET k v"), Reply::ok());
        let vnodes = node.json("/v1/vnodes");
        let mut vnodes = vnodes["vnodes"].as_array()?.iter();
        vnodes.find(|vnode| vnode["state"] == "working").map(drop)
    });
}

/// A restarted instance must run its `init` on the blocking pool, so that a loop in `init` does not
/// block the executor thread.
#[test]
fn infinite_loop_in_a_guests_init_function_does_not_block_the_executor_thread() {
    let flags = ["--executors", "1", "--command-budget", "1h"];
    let node = hostile(&flags);
    let mut client = node.client();
    assert_eq!(client.run("HOSTILE.SET slow-init v"), Reply::ok());
    // Make the guest panic, so that the host starts a new instance. That instance's `init` loops
    // for the whole one-hour budget.
    let mut panics = node.client();
    panics.send(&line("HOSTILE.PANIC {slow-init}").repeat(2));
    eventually("init to run on the blocking pool", || {
        assert_eq!(client.run("PING"), Reply::Simple("PONG".into()));
        assert_eq!(client.run("KV.SET k v"), Reply::ok());
        let vnodes = node.json("/v1/vnodes");
        let mut vnodes = vnodes["vnodes"].as_array()?.iter();
        vnodes.find(|vnode| vnode["state"] == "working").map(drop)
    });
    assert_eq!(client.run("KV.GET k"), "v".into());
}

/// The node stops reading from a connection while eight of its commands are in flight. The read
/// timeout for a partly received request must start only when the node resumes reading.
#[test]
fn slow_guest_does_not_trigger_the_request_read_timeout() {
    // From the next timeout on, the breaker would refuse some of them.
    const LOOPS: usize = 16;
    let flags = [
        "--command-budget",
        "100ms",
        "--request-read-timeout",
        "1s",
        "--pipeline-commands-max",
        "8",
        "--request-timeout",
        "1m",
    ];
    let node = hostile(&flags);
    let mut client = node.client();
    client.send(&line("HOSTILE.LOOP key").repeat(LOOPS));
    client.send(b"KV.GE");
    for turn in 0..LOOPS {
        assert!(client.reply().is_error("TIMEOUT"), "{turn}");
    }
    client.send(b"T k\r\n");
    assert_eq!(client.reply(), Reply::Nil);
}

#[test]
fn draining_node_answers_a_running_coverage_command() {
    let flags = ["--command-budget", "500ms", "--drain-timeout", "1m"];
    let node = hostile(&flags);
    let mut client = node.client();
    client.send(&line("HOSTILE.LOOPALL"));
    eventually("the command to be under way", || {
        let vnodes = node.json("/v1/vnodes");
        let mut vnodes = vnodes["vnodes"].as_array()?.iter();
        vnodes.find(|vnode| vnode["state"] == "working").map(drop)
    });
    node.ask_to_end();
    assert!(client.reply().is_error("TIMEOUT"));
    assert_eq!(node.terminate().status.code(), Some(0));
}

#[test]
fn time_while_the_process_is_suspended_does_not_count_against_the_command_time_limit() {
    const BUDGET: Duration = Duration::from_secs(1);
    let node = hostile(&["--command-budget", "1s", "--n", "1"]);
    let pid = node.pid().to_string();
    let cpu_time = || {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
        let user_and_system = stat.rsplit(')').next().unwrap().split(' ').skip(12).take(2);
        let ticks = user_and_system.map(|ticks| ticks.parse::<u64>().unwrap());
        Duration::from_millis(10 * ticks.sum::<u64>())
    };
    let (mut client, before) = (node.client(), cpu_time());
    client.send(&line("HOSTILE.LOOP k"));
    eventually("the command to be under way", || {
        (cpu_time() > before + BUDGET / 10).then_some(())
    });
    signal("STOP", &pid);
    std::thread::sleep(BUDGET);
    signal("CONT", &pid);
    assert!(client.reply().is_error("TIMEOUT"));
    assert!(cpu_time() > before + BUDGET * 9 / 10);
}
