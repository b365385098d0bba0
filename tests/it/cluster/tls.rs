//! Nodes with certificates use TLS between each other, and reject peers without a trusted
//! certificate.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;

use tests::resp::Reply;
use tests::{Cluster, Node, Starter, arg, eventually, run, text, tree};

use super::{DISK, MEMORY, get_everywhere, retry_until_ok, set_and_get_everywhere};

/// Creates certificates in `dir`: one for each of `nodes`, or a shared one if `nodes` is empty.
fn certify(dir: &Path, nodes: &[&str]) {
    let mut words = vec!["tls", "dev", arg(&dir)];
    words.extend(nodes.iter().flat_map(|node| ["--node", node]));
    let output = run(&words);
    assert!(output.status.success(), "{}", text(&output));
}

#[test]
fn a_tls_cluster_serves_through_a_node_failure_and_accepts_a_new_member() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    certify(dir, &[]);
    let flags = [DISK, &["--tls-dir", arg(&dir)]].concat();
    let mut cluster = Cluster::of(3, &flags);
    set_and_get_everywhere(&cluster, "before", 100);
    cluster.seated();
    cluster.kill(2);
    let mut client = cluster.node(1).client();
    for n in 0..100 {
        let set = format!("SET without{n} v{n}");
        assert_eq!(retry_until_ok(&mut client, &set), Reply::ok());
    }
    cluster.restart(2);
    cluster.agree();
    get_everywhere(&cluster, "without", 100);
    let fourth = cluster.add(&[]);
    cluster.join(fourth);
    cluster.commit();
    let ring = cluster.node(1).json("/v1/cluster");
    let shares = super::shares(&ring);
    assert!(shares.iter().all(|(_, owned)| *owned > 0), "{shares:?}");
    get_everywhere(&cluster, "before", 100);
    get_everywhere(&cluster, "without", 100);
}

/// Starts an in-memory node with this name and extra flags.
fn node(name: &str, more: &[&str]) -> Node {
    let args = [MEMORY, more].concat();
    Starter::three(&args).named(name).start()
}

/// Asserts that `joiner` cannot join `to`, that the CLI's error contains `reported`, and that the
/// log of `to` contains `logged`.
fn assert_join_rejected(joiner: Node, to: Node, reported: &[&str], logged: &[&str]) {
    let address = to.peer.to_string();
    joiner.refuses(
        &["cluster", "join", &address],
        &[&[&*address], reported].concat(),
    );
    joiner.terminate();
    let printed = to.terminate().printed;
    for words in logged {
        assert!(printed.contains(words), "{words:?} is not in {printed}");
    }
}

#[test]
fn nodes_with_and_without_tls_reject_each_other() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    certify(dir, &[]);
    let flags = ["--tls-dir", arg(&dir)];
    let advice = "use --tls-dir on all nodes of the cluster or on none";
    assert_join_rejected(
        node("plain@test", &[]),
        node("secure@test", &flags),
        &[
            "refused this node: secure@test accepts peer connections over TLS only",
            advice,
        ],
        &[
            "rejected a peer connection",
            "secure@test accepts peer connections over TLS only",
        ],
    );
    assert_join_rejected(
        node("secure@test", &flags),
        node("plain@test", &[]),
        &["does not speak TLS, but this node does", advice],
        &[
            "rejected a peer connection",
            "plain@test does not speak TLS, but the connecting node does",
        ],
    );
}

#[test]
fn a_node_with_a_certificate_from_another_ca_is_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let (ours, theirs) = (folder.path().join("ours"), folder.path().join("theirs"));
    certify(&ours, &[]);
    certify(&theirs, &[]);
    let ca = theirs.join("ca.pem");
    let advice = "issue all node certificates from the same CA";
    let flags = |dir| ["--tls-dir", arg(dir)];
    assert_join_rejected(
        node("stranger@test", &flags(&theirs)),
        node("secure@test", &flags(&ours)),
        &[
            &format!(
                "the peer's certificate is not signed by any CA in {}",
                ca.display()
            ),
            advice,
        ],
        &[
            "rejected a peer connection",
            "handshake failed: the peer does not trust",
        ],
    );
    // Now make the joining node trust both CAs. Its own certificate is still from the foreign CA,
    // so this time the existing member rejects the connection.
    let both = [ours.join("ca.pem"), ca.clone()].map(|path| std::fs::read_to_string(path).unwrap());
    std::fs::write(&ca, both.concat()).unwrap();
    let own = theirs.join("node.pem");
    assert_join_rejected(
        node("stranger@test", &flags(&theirs)),
        node("secure@test", &flags(&ours)),
        &[
            &format!("the peer does not trust {}", own.display()),
            advice,
        ],
        &[
            "handshake failed: the peer's certificate is not signed by any CA in",
            advice,
        ],
    );
}

#[test]
fn a_node_refuses_to_start_with_the_certificate_of_another_node() {
    let folder = tempfile::tempdir().unwrap();
    certify(folder.path(), &["a@test", "b@test"]);
    let own = folder.path().join("a@test");
    let good = node("a@test", &["--tls-dir", arg(&own)]);
    assert!(good.terminate().status.success());
    let said = refused(&own, "b@test");
    assert!(
        said.contains("the certificate is for a@test, but this node is b@test"),
        "{said}"
    );
}

#[test]
fn startup_fails_and_reports_the_path_if_a_tls_file_is_invalid_or_missing() {
    for (name, words) in [
        ("ca.pem", "the file contains no certificate"),
        ("node.pem", "the file contains no certificate"),
        ("node-key.pem", "the file contains no private key"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        certify(folder.path(), &[]);
        let path = folder.path().join(name);
        std::fs::write(&path, "nothing\n").unwrap();
        let expected = format!("error: cannot use {} for TLS: {words}", path.display());
        let said = refused(folder.path(), "a@test");
        assert!(said.contains(&expected), "{expected}: {said}");
        std::fs::remove_file(&path).unwrap();
        let said = refused(folder.path(), "a@test");
        let expected = format!("cannot use {} for TLS: No such file", path.display());
        assert!(said.contains(&expected), "{expected}: {said}");
    }
}

/// Asserts that a start fails with one error and creates no files. Returns the output.
fn refused(certificates: &Path, name: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let output = run(&[
        "--vnode",
        "kv",
        "--port",
        "0",
        "--name",
        name,
        "--data",
        arg(&data),
        "--tls-dir",
        arg(&certificates),
    ]);
    let said = text(&output);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("\n  next: "), "{said}");
    assert!(tree(folder.path()).is_empty(), "{said}");
    said
}

/// A TCP proxy that forwards and records all traffic.
struct Wiretap {
    address: SocketAddr,
    target: Arc<OnceLock<SocketAddr>>,
    recorded: Arc<Mutex<Vec<u8>>>,
}

impl Wiretap {
    fn new() -> Wiretap {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port is free");
        let tap = Wiretap {
            address: listener.local_addr().expect("the listener has an address"),
            target: Arc::default(),
            recorded: Arc::default(),
        };
        let (target, recorded) = (Arc::clone(&tap.target), Arc::clone(&tap.recorded));
        thread::spawn(move || {
            for stream in listener.incoming() {
                let (Ok(near), Some(target)) = (stream, target.get()) else {
                    continue;
                };
                if let Ok(far) = TcpStream::connect(target) {
                    let copy =
                        |stream: &TcpStream| stream.try_clone().expect("the handle can be cloned");
                    let (near_too, far_too) = (copy(&near), copy(&far));
                    let (recorded, recorded_too) = (Arc::clone(&recorded), Arc::clone(&recorded));
                    thread::spawn(move || forward(near, far, &recorded));
                    thread::spawn(move || forward(far_too, near_too, &recorded_too));
                }
            }
        });
        tap
    }

    fn has_recorded(&self, words: &str) -> bool {
        let recorded = self.recorded.lock().expect("the lock is not poisoned");
        recorded
            .windows(words.len())
            .any(|part| part == words.as_bytes())
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream, recorded: &Mutex<Vec<u8>>) {
    let mut chunk = [0; 4096];
    while let Ok(count @ 1..) = from.read(&mut chunk) {
        let bytes = &chunk[..count];
        recorded
            .lock()
            .expect("the lock is not poisoned")
            .extend_from_slice(bytes);
        if to.write_all(bytes).is_err() {
            break;
        }
    }
    // Ignore the error, because the peer may already have closed the connection.
    drop(to.shutdown(Shutdown::Both));
}

/// Joins two nodes, one of them behind a recording proxy, and writes a secret to both.
fn tapped(more: &[&str]) -> Wiretap {
    let tap = Wiretap::new();
    let address = tap.address.to_string();
    let near = node("near@test", more);
    let far = node("far@test", &[more, &["--advertise", &address]].concat());
    tap.target
        .set(far.peer)
        .expect("the proxy's target is set only once");
    far.must(&["cluster", "join", &near.http.to_string()]);
    near.must(&["cluster", "plan"]);
    near.must(&["cluster", "commit", "--wait", "50s"]);
    tests::agree(&[&near, &far]);
    let mut client = near.client();
    for n in 0..20 {
        let set = format!("SET key{n} the-secret-{n}");
        assert_eq!(retry_until_ok(&mut client, &set), Reply::ok());
    }
    eventually("the proxy to record traffic", || {
        (tap.recorded.lock().expect("the lock is not poisoned").len() > 1000).then_some(())
    });
    tap
}

#[test]
fn peer_traffic_is_encrypted_with_tls_and_plaintext_without_it() {
    let words = ["far@test", "the-secret-"];
    let plain = tapped(&[]);
    assert!(words.iter().all(|words| plain.has_recorded(words)));
    let folder = tempfile::tempdir().unwrap();
    certify(folder.path(), &[]);
    let sealed = tapped(&["--tls-dir", arg(&folder.path())]);
    assert!(!words.iter().any(|words| sealed.has_recorded(words)));
}
