//! Certificates are replaced while a node runs, and their expiry is reported.

use std::fs;
use std::time::SystemTime;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tests::resp::Reply;
use tests::{Node, Starter, arg, eventually, signal};

use super::{Certificates, KV};

const DAY: f64 = 24.0 * 60.0 * 60.0;

/// Returns the text of each problem with this `code` in the node's `/v1/status`. The request uses
/// plain HTTP, so the node must not require TLS.
fn problems(node: &Node, code: &str) -> Vec<String> {
    let status = node.json("/v1/status");
    let all = status["problems"].as_array().unwrap().iter();
    all.filter(|problem| problem["code"] == code)
        .map(|problem| problem["text"].as_str().unwrap().to_owned())
        .collect()
}

fn await_problems(node: &Node, code: &str, count: usize) -> Vec<String> {
    eventually(&format!("{count} problems with code {code}"), || {
        Some(problems(node, code)).filter(|found| found.len() == count)
    })
}

fn days_left(node: &Node, certificate: &str) -> f64 {
    let name =
        format!("vnode_tls_certificate_expiry_timestamp_seconds{{certificate=\"{certificate}\"}}");
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    ((node.metric(&name).unwrap() - now) / DAY).round()
}

#[test]
fn an_expiring_certificate_is_reported_until_it_is_replaced() {
    let certificates = Certificates::new(&["--valid-for", "5d"]);
    let flags = ["--tls-dir", certificates.dir(), "--client-tls-optional"];
    let node = certificates.starter(&flags).start();
    let mut early = certificates.connect(node.resp);
    let expiring = problems(&node, "certificate_expiring").join("\n");
    for words in [
        "the peer certificate",
        "node.pem expires at",
        "tls.crt expires at",
    ] {
        assert!(expiring.contains(words), "{expiring}");
    }
    assert_eq!(node.cli(&["status"]).status.code(), Some(3));
    let days = || ["peer", "client", "peer_ca", "client_ca"].map(|name| days_left(&node, name));
    assert_eq!(days(), [5.0, 5.0, 3650.0, 3650.0]);

    certificates.issue(&["--valid-for", "90d"]);
    await_problems(&node, "certificate_expiring", 0);
    assert_eq!(days(), [90.0, 90.0, 3650.0, 3650.0]);
    let new = CertificateDer::from_pem_file(certificates.file("tls.crt")).unwrap();
    for address in [node.resp, node.http] {
        assert_eq!(certificates.connect(address).certificate(), new);
    }
    assert_ne!(early.certificate(), new);
    assert_eq!(early.run("SET k v"), Reply::ok());
}

#[test]
fn an_invalid_tls_key_file_is_reported_and_the_old_certificate_stays_in_use() {
    let certificates = Certificates::new(&[]);
    let flags = ["--tls-dir", certificates.dir(), "--client-tls-optional"];
    let node = certificates.starter(&flags).start();
    let old = certificates.connect(node.resp).certificate();
    let keys = ["node-key.pem", "tls.key"].map(|name| certificates.file(name));
    let good = keys.each_ref().map(|key| fs::read(key).unwrap());
    for key in &keys {
        fs::write(key, "not a key").unwrap();
    }
    let failed = await_problems(&node, "certificate_reload_failed", 2).join("\n");
    assert!(
        failed.contains("tls.key: the file contains no private key"),
        "{failed}"
    );
    assert_eq!(certificates.connect(node.resp).certificate(), old);

    for (key, bytes) in keys.iter().zip(good) {
        fs::write(key, bytes).unwrap();
    }
    await_problems(&node, "certificate_reload_failed", 0);
    assert!(
        node.terminate()
            .printed
            .contains("certificate not reloaded")
    );
}

/// Starts a node that logs to a file, so that a test can wait for a line.
fn logging_to(log: &std::path::Path, starter: Starter) -> Node {
    starter
        .wrapped(&["sh", "-c", r#"exec "$@" 2>"$0""#, arg(&log)])
        .start()
}

#[test]
fn sighup_reloads_certificates_and_never_stops_a_node() {
    let certificates = Certificates::new(&[]);
    for (starter, line) in [
        (certificates.starter(&[]), "certificate reloaded"),
        (Starter::new(KV), "SIGHUP ignored"),
    ] {
        let log = certificates.file("log");
        let node = logging_to(&log, starter);
        signal("HUP", &node.pid().to_string());
        eventually(line, || {
            fs::read_to_string(&log)
                .unwrap()
                .contains(line)
                .then_some(())
        });
        assert!(node.terminate().status.success());
    }
}

#[test]
fn peer_connections_use_the_new_certificate_after_a_kubernetes_secret_is_updated() {
    let (old, new) = (
        Certificates::new(&[]),
        Certificates::new(&["--valid-for", "90d"]),
    );
    // Mount the secret as the kubelet does: each file links through `..data`, a symlink that is
    // replaced atomically.
    let mount = tempfile::tempdir().unwrap();
    let path = |name: &str| mount.path().join(name);
    let link = |target: &str, name: &str| std::os::unix::fs::symlink(target, path(name)).unwrap();
    link(old.dir(), "..data");
    link("..data/ca.pem", "ca.crt");
    link("..data/node.pem", "tls.crt");
    link("..data/node-key.pem", "tls.key");
    let start = |name, dir| {
        Starter::new(&[KV, &["--tls-dir", dir]].concat())
            .named(name)
            .start()
    };
    let first = start("a@test", mount.path().to_str().unwrap());
    let second = start("b@test", new.dir());
    let join = ["cluster", "join", &first.peer.to_string()];
    second.refuses(&join, &["not signed by any CA"]);

    link(new.dir(), "..next");
    fs::rename(path("..next"), path("..data")).unwrap();
    eventually("the node to load the new certificate", || {
        (days_left(&first, "peer") == 90.0).then_some(())
    });
    second.must(&join);
}
