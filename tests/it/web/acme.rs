//! Certificates from Let's Encrypt's test server, Pebble.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, mpsc};
use std::thread;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned,
};
use serde_json::{Value, json};
use tempfile::TempDir;
use tests::site::Site;
use tests::{Cluster, Starter, arg, eventually, finish, tool};

use super::secrets::key_file;
use super::{assert_has, host, host_with_input};
use crate::backup::continuous::await_shipped_by;
use crate::overload::problem;
use crate::strong::{SMALL, deploy, retry};

const NAME: &str = "shop.example";
/// The HMAC key of the external account `customer`.
const BINDING_KEY: &str = "YSBrZXkgZm9yIHRlc3RzIHRoYXQgaXMgbG9uZyBlbm91Z2gu";

struct Server(Child);

impl Server {
    fn start(command: &mut Command) -> Server {
        Server(
            command
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .unwrap(),
        )
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Pebble and its DNS server. Node N listens on 127.0.1.N, at the port that Pebble checks.
struct Pebble {
    folder: TempDir,
    port: u16,
    web_port: u16,
    client: Arc<ClientConfig>,
    _servers: [Server; 2],
}

impl Pebble {
    fn start(validity_seconds: u64) -> Option<Pebble> {
        Pebble::with(validity_seconds, false)
    }

    /// One that `is_strict` demands an account binding, and cannot reach the web listeners' port.
    fn with(validity_seconds: u64, is_strict: bool) -> Option<Pebble> {
        let (mut pebble, mut dns) = (tool("pebble")?, tool("pebble-challtestsrv")?);
        let (folder, port) = (tempfile::tempdir().unwrap(), Starter::reserve_ports());
        let (tls, web_port) = (folder.path().join("tls"), Starter::reserve_ports());
        let local = |offset| format!("127.0.0.1:{}", port + offset);
        assert!(tests::run(&["tls", "dev", arg(&tls)]).status.success());
        let config = json!({"pebble": {
            "listenAddress": local(0), "managementListenAddress": local(1),
            "certificate": tls.join("tls.crt"), "privateKey": tls.join("tls.key"),
            "tlsPort": web_port + if is_strict { 2 } else { 0 }, "httpPort": web_port + 1,
            "certificateValidityPeriod": validity_seconds,
            "externalAccountBindingRequired": is_strict,
            "externalAccountMACKeys": {"customer": BINDING_KEY},
        }});
        let file = folder.path().join("pebble.json");
        std::fs::write(&file, config.to_string()).unwrap();
        dns.args(["-dns01", &local(2), "-management", &local(3)]);
        dns.args(["-http01=", "-https01=", "-tlsalpn01=", "-defaultIPv6="]);
        pebble.args(["-strict", "-config", arg(&file), "-dnsserver", &local(2)]);
        pebble.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_AUTHZREUSE", "0")]);
        let _servers = [&mut dns, &mut pebble].map(Server::start);

        let mut curl = tool("curl")?;
        curl.args(["-s", "--noproxy", "*", "--cacert", arg(&tls.join("ca.pem"))]);
        curl.arg(format!("https://{}/roots/0", local(1)));
        let root = || CertificateDer::from_pem_slice(&finish(&mut curl).stdout).ok();
        let mut roots = RootCertStore::empty();
        roots.add(eventually("Pebble to start", root)).unwrap();
        let client = ClientConfig::builder_with_provider(crate::tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots);
        let client = Arc::new(client.with_no_client_auth());
        Some(Pebble {
            folder,
            port,
            web_port,
            client,
            _servers,
        })
    }

    fn web_address(&self, node: usize) -> String {
        format!("127.0.1.{node}:{}", self.web_port)
    }

    fn plain_address(&self, node: usize) -> String {
        format!("127.0.1.{node}:{}", self.web_port + 1)
    }

    /// This Pebble has no ARI. Serves its directory with that added, and advises to renew every
    /// certificate at once. Returns the port, and the identifiers that are asked about.
    fn with_renewal_info(&self) -> (u16, mpsc::Receiver<String>) {
        let (tls, mut curl) = (self.folder.path().join("tls"), tool("curl").unwrap());
        curl.args(["-s", "--noproxy", "*", "--cacert", arg(&tls.join("ca.pem"))]);
        curl.arg(format!("https://127.0.0.1:{}/dir", self.port));
        let fetch = || serde_json::from_slice::<Value>(&finish(&mut curl).stdout).ok();
        let mut directory = eventually("Pebble's directory", fetch);
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        directory["renewalInfo"] = format!("https://127.0.0.1:{port}/info").into();
        let window = json!({"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"});
        let chain = vec![CertificateDer::from_pem_file(tls.join("tls.crt")).unwrap()];
        let key = PrivateKeyDer::from_pem_file(tls.join("tls.key")).unwrap();
        let config = ServerConfig::builder_with_provider(crate::tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth();
        let config = Arc::new(config.with_single_cert(chain, key).unwrap());
        let (asked, identifiers) = mpsc::channel();
        thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let tls = ServerConnection::new(Arc::clone(&config)).unwrap();
                let mut stream = StreamOwned::new(tls, socket);
                let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
                let head = String::from_iter(lines.take_while(|line| !line.is_empty()));
                let body = match head.strip_prefix("GET /info/") {
                    Some(rest) => {
                        drop(asked.send(rest.split(' ').next().unwrap().to_owned()));
                        json!({"suggestedWindow": window}).to_string()
                    }
                    None => directory.to_string(),
                };
                let head = format!("connection: close\r\ncontent-length: {}", body.len());
                drop(write!(stream, "HTTP/1.1 200 OK\r\n{head}\r\n\r\n{body}"));
            }
        });
        (port, identifiers)
    }

    /// Nodes that serve `desk` without a host name.
    fn cluster(&self, nodes: usize) -> Cluster {
        self.cluster_with(nodes, self.port, &[], false)
    }

    /// The same with the directory at `port`, more flags, and perhaps a plain listener.
    fn cluster_with(&self, nodes: usize, port: u16, more: &[&str], has_plain: bool) -> Cluster {
        let directory = format!("--acme-directory=https://127.0.0.1:{port}/dir");
        let flags = [&directory, "--acme-email=ops@shop.example"];
        let mut cluster = Cluster::apart(0, &[SMALL, &flags, more].concat());
        cluster.set_env("SSL_CERT_FILE", arg(&self.folder.path().join("tls/ca.pem")));
        for node in 1..=nodes {
            let (web, plain) = (self.web_address(node), self.plain_address(node));
            let flags = ["--web", &web, "--web-redirect", &plain];
            cluster.add(&flags[..if has_plain { 4 } else { 2 }]);
        }
        let cluster = cluster.joined();
        cluster.seated();
        deploy(cluster.node(1), "desk", &[]);
        cluster
    }

    /// Lets all names resolve to one node.
    fn resolve_to(&self, node: usize) {
        let dns = Site::at(&format!("http://127.0.0.1:{}", self.port + 3));
        let body = json!({"ip": format!("127.0.1.{node}")}).to_string();
        eventually("the DNS server", || {
            dns.try_send("POST /set-default-ipv4", &body)
        });
    }

    /// The verified certificate with which a node answers a request.
    fn served_by(&self, node: usize) -> Option<Vec<u8>> {
        let tls = ClientConnection::new(Arc::clone(&self.client), NAME.try_into().unwrap());
        let socket = TcpStream::connect(self.web_address(node)).ok()?;
        let (mut stream, mut status) = (StreamOwned::new(tls.unwrap(), socket), [0; 12]);
        write!(stream, "GET /counters/a HTTP/1.1\r\nhost: {NAME}\r\n\r\n").ok()?;
        stream.read_exact(&mut status).ok()?;
        (&status == b"HTTP/1.1 200").then(|| stream.conn.peer_certificates().unwrap()[0].to_vec())
    }

    /// Waits until the nodes all serve one certificate other than `old`.
    fn await_certificate(&self, nodes: &[usize], old: &[u8]) -> Vec<u8> {
        eventually("a new certificate on all nodes", || {
            let first = self.served_by(nodes[0]).filter(|one| one != old);
            first.filter(|one| {
                nodes
                    .iter()
                    .all(|node| self.served_by(*node).as_ref() == Some(one))
            })
        })
    }
}

/// Whether a file under `path` has a P-256 key in PKCS #8.
fn has_plain_key(path: PathBuf) -> bool {
    const START: &[u8] = b"\x30\x81\x87\x02\x01\x00\x30\x13\x06\x07\x2a\x86\x48\xce\x3d";
    match std::fs::read_dir(&path) {
        Ok(entries) => entries.flatten().any(|entry| has_plain_key(entry.path())),
        Err(_) => std::fs::read(path).is_ok_and(|all| all.windows(START.len()).any(|w| w == START)),
    }
}

#[test]
fn all_nodes_serve_a_certificate_and_renew_it_without_the_node_that_ordered() {
    let Some(pebble) = Pebble::start(30) else {
        return;
    };
    let mut cluster = pebble.cluster(3);
    let orderer = cluster.claimant();
    let others = Vec::from_iter((1..=3).filter(|node| *node != orderer));
    pebble.resolve_to(others[0]);
    host(cluster.node(1), "service set desk --mount shop.example");
    pebble.await_certificate(&[1, 2, 3], &[]);

    cluster.kill(orderer);
    let first = pebble.await_certificate(&others, &[]);
    pebble.await_certificate(&others, &first);
    cluster.restart_with(orderer, &["--web", &pebble.web_address(orderer)]);
    pebble.await_certificate(&[1, 2, 3], &first);
}

#[test]
fn the_status_explains_a_missing_certificate_and_a_secrets_key_encrypts_an_issued_one() {
    let Some(pebble) = Pebble::start(86_400) else {
        return;
    };
    let mut cluster = pebble.cluster(1);
    let node = cluster.node(1);
    let await_problem = |code| eventually(code, || problem(node, code));
    assert_has(
        &await_problem("certificate_missing"),
        "no service has a host name",
    );
    // The name still resolves to an address without a listener.
    host(node, "service set desk --mount shop.example");
    assert_has(&await_problem("certificate_order_failed"), NAME);
    pebble.resolve_to(1);
    let issued = pebble.await_certificate(&[1], &[]);
    eventually("the problem to clear", || {
        problem(node, "certificate_order_failed")
            .is_none()
            .then_some(())
    });
    assert_has(&node.get("/metrics").1, r#"{certificate="acme"}"#);

    let (raft, key) = (node.data.join("cluster"), key_file(cluster.folder(), "a"));
    assert!(has_plain_key(raft.clone()));
    cluster.stop(1);
    cluster.restart_with(
        1,
        &["--web", &pebble.web_address(1), "--secrets-key-file", &key],
    );
    eventually("the keys to be encrypted", || {
        (!has_plain_key(raft.clone())).then_some(())
    });
    assert_eq!(pebble.await_certificate(&[1], &[]), issued);
}

#[test]
fn a_continuous_backup_brings_the_certificate_to_a_new_machine() {
    let Some(pebble) = Pebble::start(86_400) else {
        return;
    };
    let (at, key) = (
        pebble.folder.path().join("backups"),
        key_file(pebble.folder.path(), "a"),
    );
    let flags = ["--secrets-key-file", &key, "--backup-to", arg(&at)];
    let old = pebble.cluster_with(1, pebble.port, &flags, false);
    pebble.resolve_to(1);
    host(old.node(1), "service set desk --mount shop.example");
    retry(old.node(1), "SET some row");
    let issued = pebble.await_certificate(&[1], &[]);
    await_shipped_by(old.node(1));
    drop(old);

    // The name resolves to no listener, so no order could succeed.
    pebble.resolve_to(2);
    let new = pebble.cluster_with(1, pebble.port, &flags[..2], false);
    new.node(1).must(&["backup", "restore", arg(&at), "--yes"]);
    assert_eq!(pebble.await_certificate(&[1], &[]), issued);
}

#[test]
fn any_plain_listener_proves_a_name_and_the_server_or_an_operator_can_ask_for_a_renewal() {
    let Some(pebble) = Pebble::with(86_400, true) else {
        return;
    };
    let (port, identifiers) = pebble.with_renewal_info();
    let key = pebble.folder.path().join("binding.key");
    std::fs::write(&key, format!("{BINDING_KEY}\n")).unwrap();
    let flags = [
        "--acme-eab-key-id=customer",
        "--acme-eab-key-file",
        arg(&key),
    ];
    let cluster = pebble.cluster_with(2, port, &flags, true);
    let other = 3 - cluster.claimant();
    let node = cluster.node(other);
    pebble.resolve_to(other);
    host(node, "service set desk --mount shop.example");

    // The server is asked about the first certificate, which is then replaced.
    let identifier = eventually("a question", || identifiers.try_recv().ok());
    let (_, serial) = identifier.split_once('.').unwrap();
    let serial = BASE64_URL_SAFE_NO_PAD.decode(serial).unwrap();
    let is_first = |one: &Vec<u8>| one.windows(serial.len()).any(|part| part == serial);
    let second = eventually("a renewal", || {
        pebble.served_by(other).filter(|one| !is_first(one))
    });
    assert_eq!(pebble.await_certificate(&[1, 2], &[]), second);
    host(node, "tls renew SHOP.example");
    pebble.await_certificate(&[1, 2], &second);
    assert!(
        !host_with_input(node, "tls renew other.example", "")
            .status
            .success()
    );

    let plain = Site::at(&format!("http://{}", pebble.plain_address(other))).with("host", NAME);
    for (method, target) in [
        ("GET", "/counters/a?b=c"),
        ("POST", "/_vnode/session/desk"),
        ("GET", "/.well-known/acme-challenge/guessed"),
    ] {
        let response = plain.send(&format!("{method} {target}"), "");
        assert_eq!(response.status, 308, "{target}");
        assert_eq!(
            response.header("location"),
            format!("https://{NAME}{target}")
        );
    }
}
