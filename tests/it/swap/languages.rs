//! Upgrades one service through versions in three languages: Rust, Python, JavaScript and Rust
//! again.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use tests::resp::{Client, Reply};
use tests::{Cluster, Node, eventually};

use super::{NO_LATENCY_GATES, await_service_version, guest};

/// The number of counter keys, and of binary keys, per writer.
const KEYS: usize = 10;

/// The pause between a writer's commands, which leaves CPU time for the nodes.
const PAUSE: Duration = Duration::from_millis(5);

/// The expected value of each key.
type Expected = BTreeMap<String, Vec<u8>>;

/// A background client that writes counters and binary values to its own keys, and verifies every
/// reply.
struct Writer {
    stop: Arc<AtomicBool>,
    done: Arc<AtomicU64>,
    thread: JoinHandle<Expected>,
}

impl Writer {
    fn at(address: SocketAddr, name: String) -> Writer {
        let stop = Arc::new(AtomicBool::new(false));
        let done = Arc::new(AtomicU64::new(0));
        let (stopped, counted) = (Arc::clone(&stop), Arc::clone(&done));
        let thread = std::thread::spawn(move || {
            let stream =
                std::net::TcpStream::connect(address).expect("the node accepts connections");
            let mut client = Client::new(stream);
            let mut expected = Expected::new();
            for round in 1_i64.. {
                for n in 0..KEYS {
                    increment(
                        &mut client,
                        &format!("{name}-number-{n}"),
                        round,
                        &mut expected,
                    );
                    overwrite(
                        &mut client,
                        &format!("{name}-text-{n}"),
                        round,
                        &mut expected,
                    );
                    std::thread::sleep(PAUSE);
                }
                counted.fetch_add(1, Ordering::Relaxed);
                if stopped.load(Ordering::Relaxed) {
                    break;
                }
            }
            expected
        });
        Writer { stop, done, thread }
    }

    /// Waits until the writer has completed `more` further rounds over its keys.
    fn await_progress(&self, more: u64) {
        let wanted = self.done.load(Ordering::Relaxed) + more;
        eventually("a writer to complete more rounds", || {
            assert!(!self.thread.is_finished(), "a writer got a wrong reply");
            (self.done.load(Ordering::Relaxed) >= wanted).then_some(())
        });
    }

    fn finish(self) -> Expected {
        self.stop.store(true, Ordering::Relaxed);
        self.thread
            .join()
            .expect("the writer got only correct replies")
    }
}

fn increment(client: &mut Client, key: &str, round: i64, expected: &mut Expected) {
    assert_eq!(
        client.run(&format!("POLYGLOT.INCR {key}")),
        Reply::Int(round),
        "{key}"
    );
    expected.insert(key.to_owned(), round.to_string().into_bytes());
}

/// Verifies a key's previous value and writes a new, non-UTF-8 one. Every third round deletes the
/// key instead.
fn overwrite(client: &mut Client, key: &str, round: i64, expected: &mut Expected) {
    let before = expected.remove(key);
    let value = client.run(&format!("POLYGLOT.GET {key}"));
    assert_eq!(
        value,
        before.clone().map_or(Reply::Nil, Reply::Bulk),
        "{key}"
    );
    if round % 3 == 0 {
        let deleted = client.run(&format!("POLYGLOT.DEL {key}"));
        assert_eq!(deleted, Reply::Int(before.is_some().into()), "{key}");
        return;
    }
    let value = [&b"\0\xff\r\n"[..], round.to_string().as_bytes()].concat();
    let reply = client.call(&[b"POLYGLOT.SET", key.as_bytes(), &value]);
    assert_eq!(reply, Reply::ok(), "{key}");
    expected.insert(key.to_owned(), value);
}

/// Runs a command, and asserts its reply and that every replica reports guest version `version`.
fn assert_answered_by(client: &mut Client, version: &str, words: &str, reply: &Reply) {
    let mut traced = client.run(&format!("VNODE.TRACE {words}")).items();
    let steps = traced
        .pop()
        .expect("a traced reply has a result and steps")
        .items();
    assert_eq!(traced.first(), Some(reply), "{words}");
    assert!(!steps.is_empty(), "{words}");
    for step in steps {
        let step = step.items();
        assert_eq!(step.last(), Some(&version.into()), "{words}: {step:?}");
    }
}

/// Upgrades the guest to `variant`. The writers must keep making progress during the upgrade, even
/// though an interpreted guest can be slow to instantiate.
fn upgrade(node: &Node, variant: &str, writers: &[Writer]) {
    let endpoint = format!("http://{}", node.http);
    let words = [
        "guest",
        "upgrade",
        &guest(variant),
        "--soak",
        "0s",
        "--wait",
    ];
    let mut command = tests::command();
    let mut upgrading = command
        .args(["-e", &endpoint])
        .args(words)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program starts");
    while upgrading
        .try_wait()
        .expect("the process status is readable")
        .is_none()
    {
        writers.iter().for_each(|writer| writer.await_progress(1));
    }
    let output = upgrading
        .wait_with_output()
        .expect("the process output is readable");
    let shown = tests::text(&output);
    assert!(output.status.success(), "{variant}: {shown}");
    assert!(
        shown.contains("done   8/8 partitions"),
        "{variant}: {shown}"
    );
}

/// Asserts that the node serves exactly the expected keys and values.
fn assert_contents(node: &Node, expected: &Expected) {
    let mut client = node.client();
    for (key, value) in expected {
        let reply = client.run(&format!("POLYGLOT.GET {key}"));
        assert_eq!(reply, Reply::Bulk(value.clone()), "{key} at {}", node.name);
    }
    let count = i64::try_from(expected.len()).expect("the count fits in i64");
    assert_eq!(
        client.run("POLYGLOT.DBSIZE"),
        Reply::Int(count),
        "at {}",
        node.name
    );
    let mut keys: Vec<String> = client
        .run("POLYGLOT.KEYS")
        .items()
        .iter()
        .map(Reply::text)
        .collect();
    keys.sort();
    assert_eq!(keys, expected.keys().cloned().collect::<Vec<_>>());
}

#[test]
fn rust_python_and_javascript_guests_can_be_rolled_out_in_turn_on_one_node_under_load() {
    replace_each_other(1);
}

/// This test runs only in the soak suite, because it can fail on a busy machine. Three nodes that
/// load an interpreter at once can stall past the failure detector's timeout, and commands sent to
/// a node that is seen as down fail.
#[test]
#[ignore = "soak"]
fn rust_python_and_javascript_guests_can_be_rolled_out_one_after_another_on_three_nodes() {
    replace_each_other(3);
}

fn replace_each_other(nodes: usize) {
    let versions = [
        ("polyglot-rust", "1.0.0"),
        ("polyglot-python", "1.1.0"),
        ("polyglot-js", "1.2.0"),
        ("polyglot-rust", "1.0.0"),
    ];
    let folder = tests::root().join("target/guests");
    let is_there = |variant: &str| folder.join(variant).with_extension("wasm").exists();
    let missing = versions.iter().find(|(variant, _)| !is_there(variant));
    if let Some((variant, _)) = missing {
        return tests::skip(&format!("{variant} could not be built"));
    }
    let first = guest("polyglot-rust");
    // Use a small ring, because each interpreter instance takes several megabytes.
    let flags = ["--vnode", &first, "--ring-size", "8", "--storage", "memory"];
    let cluster = Cluster::of(nodes, &[&flags, NO_LATENCY_GATES].concat());
    cluster.seated();
    let writers = cluster
        .nodes()
        .flat_map(|node| (0..2).map(move |n| Writer::at(node.resp, format!("{}-{n}", node.name))));
    let writers: Vec<Writer> = writers.collect();
    let mut client = cluster.node(nodes).client();
    let mut expected = Expected::new();
    for (nth, (variant, version)) in (1..).zip(versions) {
        if nth > 1 {
            upgrade(cluster.node(1), variant, &writers);
        }
        await_service_version(cluster.nodes(), "polyglot", version);
        writers.iter().for_each(|writer| writer.await_progress(3));
        // The new version must read and update the data that earlier versions wrote.
        for (key, value) in &expected {
            let value = Reply::Bulk(value.clone());
            assert_answered_by(&mut client, version, &format!("POLYGLOT.GET {key}"), &value);
        }
        let counted = Reply::Int(nth);
        assert_answered_by(&mut client, version, "POLYGLOT.INCR all", &counted);
        expected.insert("all".into(), nth.to_string().into_bytes());
        let key = format!("of-{variant}-{nth}");
        assert_eq!(
            client.run(&format!("POLYGLOT.SET {key} {version}")),
            Reply::ok()
        );
        expected.insert(key, version.into());
    }
    for writer in writers {
        expected.extend(writer.finish());
    }
    cluster
        .nodes()
        .for_each(|node| assert_contents(node, &expected));
}
