//! TLS for RESP and HTTP clients. `cluster::tls` covers TLS between nodes.

mod hosts;
mod reload;

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use tempfile::TempDir;
use tests::resp::{self, Reply};
use tests::{Node, PATIENCE, Starter, arg, eventually, finish, run, text, tool};

#[expect(deprecated, reason = "ring needs only a C compiler; see build.md")]
pub(crate) fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

const KV: &[&str] = &["--vnode", "kv", "--storage", "memory", "--ring-size", "8"];

/// A directory of certificates created by `host tls dev`.
struct Certificates(TempDir);

impl Certificates {
    fn new(flags: &[&str]) -> Certificates {
        let certificates = Certificates(tempfile::tempdir().unwrap());
        certificates.issue(flags);
        certificates
    }

    /// Issues new certificates from the existing CA.
    fn issue(&self, flags: &[&str]) {
        let output = run(&[&["tls", "dev", self.dir()], flags].concat());
        assert!(output.status.success(), "{}", text(&output));
    }

    fn dir(&self) -> &str {
        self.0.path().to_str().unwrap()
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Configures a node that uses these certificates for client connections.
    fn starter(&self, flags: &[&str]) -> Starter {
        Starter::new(&[KV, &["--client-tls-dir", self.dir()], flags].concat())
    }

    fn connect(&self, address: SocketAddr) -> Client {
        Client::connect(address, &self.file("ca.pem"))
    }

    /// Runs the CLI against a node over HTTPS.
    fn cli(&self, node: &Node, args: &[&str]) -> Output {
        let (endpoint, ca) = (format!("https://{}", node.http), self.file("ca.pem"));
        run(&[&["-e", &endpoint, "--ca-cert", arg(&ca)], args].concat())
    }

    fn must(&self, node: &Node, args: &[&str]) -> String {
        let output = self.cli(node, args);
        assert!(output.status.success(), "{args:?}: {}", text(&output));
        text(&output)
    }
}

/// A TLS connection whose handshake is complete.
struct Client(BufReader<StreamOwned<ClientConnection, TcpStream>>);

impl Client {
    fn connect(address: SocketAddr, ca: &Path) -> Client {
        let mut roots = RootCertStore::empty();
        roots
            .add(CertificateDer::from_pem_file(ca).unwrap())
            .unwrap();
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let mut tls = ClientConnection::new(Arc::new(config), address.ip().into()).unwrap();
        let mut socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket.set_nodelay(true).unwrap();
        tls.complete_io(&mut socket).unwrap();
        Client(BufReader::new(StreamOwned::new(tls, socket)))
    }

    fn send(&mut self, bytes: &[u8]) {
        self.0.get_mut().write_all(bytes).unwrap();
    }

    fn reply(&mut self) -> Reply {
        Reply::read(&mut self.0).unwrap()
    }

    fn run(&mut self, words: &str) -> Reply {
        self.send(&resp::line(words));
        self.reply()
    }

    /// Sends a GET request and returns the whole response.
    fn get(mut self, path: &str, headers: &str) -> String {
        self.send(format!("GET {path} HTTP/1.0\r\n{headers}\r\n").as_bytes());
        std::io::read_to_string(self.0).unwrap()
    }

    fn certificate(&self) -> CertificateDer<'static> {
        self.0.get_ref().conn.peer_certificates().unwrap()[0].clone()
    }
}

#[test]
fn resp_and_http_clients_connect_over_tls() {
    let (Some(mut redis_cli), Some(mut curl)) = (tool("redis-cli"), tool("curl")) else {
        return;
    };
    let certificates = Certificates::new(&[]);
    let node = certificates.starter(&[]).start();
    let (ca, port) = (certificates.file("ca.pem"), node.resp.port().to_string());
    let flags = ["--tls", "--cacert", arg(&ca), "-p", &port];
    assert!(node.banner.contains(&flags.join(" ")), "{}", node.banner);
    assert_eq!(
        text(&finish(redis_cli.args(flags).args(["set", "k", "v"]))),
        "OK\n"
    );
    assert!(
        certificates
            .must(&node, &["call", "get", "k"])
            .contains('v')
    );

    let url = format!("https://localhost:{}/v1/status", node.http.port());
    curl.args([
        "-sS4",
        "--noproxy",
        "*",
        "--tls-max",
        "1.2",
        "--cacert",
        arg(&ca),
        &url,
    ]);
    let status = text(&finish(&mut curl));
    assert!(status.contains(r#""as_seen_by":"a@test""#), "{status}");
}

#[test]
fn host_bench_and_host_import_work_with_an_https_endpoint() {
    let Some(source) = tests::RedisServer::start(&[]) else {
        return;
    };
    let certificates = Certificates::new(&[]);
    let node = certificates.starter(&["--vnode", "redis"]).start();
    assert_eq!(source.client().run("SET imported v"), Reply::ok());
    certificates.must(&node, &["import", &source.url()]);
    assert_eq!(
        certificates
            .connect(node.resp)
            .run("REDIS.GET imported")
            .text(),
        "v"
    );

    let out = certificates.file("report");
    let load = "bench run --workload mixed --keys 50 --value 40KiB --workers 2 --pipeline 8 --duration 500ms --timeout 1m";
    let words: Vec<_> = load.split(' ').chain(["--out", arg(&out)]).collect();
    certificates.must(&node, &words);
    let report = std::fs::read(out.join("report.json")).unwrap();
    let report: serde_json::Value = serde_json::from_slice(&report).unwrap();
    assert_eq!(report["failed"], 0, "{}", report["failures"]);
}

#[test]
fn large_replies_reach_a_tls_client_and_the_connection_closes_cleanly() {
    let certificates = Certificates::new(&[]);
    let node = certificates.starter(&[]).start();
    let mut client = certificates.connect(node.resp);
    let value: String = (0..100_000).map(|n| format!("{n},")).collect();
    client.send(&resp::encode(&["SET", "k", &value]));
    assert_eq!(client.reply(), Reply::ok());
    // Request more reply data than the socket buffers hold.
    client.send(&resp::line("GET k").repeat(40));
    for _ in 0..40 {
        assert!(client.reply().text() == value);
    }
    assert_eq!(client.run("QUIT"), Reply::ok());
    // This read would fail if the node had not sent a TLS close_notify.
    assert!(client.0.fill_buf().unwrap().is_empty());
}

#[test]
fn plaintext_clients_get_a_tls_required_error_except_for_health_probes() {
    let certificates = Certificates::new(&[]);
    let node = certificates.starter(&[]).start();
    let refusal = node.client().run("SET k v").text();
    assert!(refusal.contains("this port requires TLS"), "{refusal}");
    node.refuses(&["status"], &["this port requires TLS", "use https://"]);
    assert_eq!(node.get("/metrics").0, 400);
    assert_eq!(node.get("/healthz").0, 200);
    eventually("the node to be ready", || {
        (node.get("/readyz").0 == 200).then_some(())
    });
}

#[test]
fn optional_tls_serves_both_tls_and_plaintext_clients() {
    let certificates = Certificates::new(&[]);
    let node = certificates.starter(&["--client-tls-optional"]).start();
    assert_eq!(node.client().run("SET k v"), Reply::ok());
    assert_eq!(certificates.connect(node.resp).run("GET k").text(), "v");
    assert_eq!(
        node.must(&["call", "get", "k"]),
        certificates.must(&node, &["call", "get", "k"])
    );
}

#[test]
fn the_cli_explains_a_failed_tls_handshake() {
    let (certificates, other) = (Certificates::new(&[]), Certificates::new(&[]));
    let node = certificates.starter(&[]).start();
    let endpoint = format!("https://{}", node.http);
    for output in [
        other.cli(&node, &["status"]),
        run(&["-e", &endpoint, "status"]),
    ] {
        assert_eq!(output.status.code(), Some(1));
        assert!(
            text(&output).contains("with --ca-cert FILE"),
            "{}",
            text(&output)
        );
    }
    let mut status = tests::command();
    status
        .args(["status", "-e", &endpoint])
        .env("VNODE_CA_CERT", certificates.file("tls.key"));
    let said = text(&finish(&mut status));
    assert!(
        said.contains("tls.key as a CA: the file contains no certificate"),
        "{said}"
    );

    // With `--tls-dir` alone, only peers use TLS and clients stay in plain text.
    let plain = Starter::new(&[KV, &["--tls-dir", certificates.dir()]].concat()).start();
    assert_eq!(plain.client().run("SET k v"), Reply::ok());
    let said = text(&certificates.cli(&plain, &["status"]));
    assert!(said.contains("use http:// unless"), "{said}");
}

#[test]
fn a_node_drops_bad_tls_handshakes_and_reports_its_connection_limit_over_tls() {
    let certificates = Certificates::new(&[]);
    let node = certificates
        .starter(&["--request-read-timeout", "200ms"])
        .start();
    for start in [&b""[..], b"\x16\x03\x01\x02", b"\x16garbage"] {
        assert!(node.talk(start, |_| false).is_empty());
    }
    let node = certificates.starter(&["--connections-max", "2"]).start();
    let mut clients = [(); 2].map(|()| certificates.connect(node.resp));
    for client in &mut clients {
        assert_eq!(client.run("PING").text(), "PONG");
    }
    let refusal = certificates.connect(node.resp).reply().text();
    assert!(refusal.contains("max number of clients"), "{refusal}");
}

#[test]
fn a_tls_connection_opened_while_the_node_is_joining_works_after_the_join() {
    let certificates = Certificates::new(&[]);
    let port = Starter::reserve_ports();
    // The seed is an HTTPS address.
    let seed = format!("https://127.0.0.1:{}", port + 1);
    let both = ["--tls-dir", certificates.dir()];
    let joining = certificates.starter(&[&both[..], &["--join", &seed, "--auto-commit"]].concat());
    let mut joining = joining.named("b@test").spawn();
    let mut client = certificates.connect(joining.resp);
    assert!(client.run("SET k v").is_error("LOADING"));
    tests::signal("HUP", &joining.pid().to_string());

    let first = certificates.starter(&[&both[..], &["--port", &port.to_string()]].concat());
    let first = first.own_ports().start();
    joining.await_ready();
    certificates.must(&first, &["cluster", "wait", "--timeout", "3m"]);
    eventually("a write to succeed on the early connection", || {
        (client.run("SET k v") == Reply::ok()).then_some(())
    });
    assert_eq!(certificates.connect(first.resp).run("GET k").text(), "v");
}

#[test]
fn an_outside_request_trusts_the_cas_of_the_system_and_no_other() {
    let [known, unknown] = [(); 2].map(|()| Certificates::new(&[]));
    let (guest, ca) = (tests::guest("relay"), known.file("ca.pem"));
    let caller = Starter::new(&[KV, &["--vnode", arg(&guest)]].concat());
    let caller = caller.env("SSL_CERT_FILE", arg(&ca)).start();
    for (certificates, is_trusted) in [(known, true), (unknown, false)] {
        let endpoint = certificates.starter(&[]).start();
        let url = format!("https://{}/none", endpoint.http);
        caller.must(&["service", "set", "relay", "--allow-http", &url]);
        match caller.client().run(&format!("LOAD {url}")) {
            Reply::Error(why) => assert!(!is_trusted && why.contains("certificate"), "{why}"),
            _ => assert!(is_trusted),
        }
    }
}
