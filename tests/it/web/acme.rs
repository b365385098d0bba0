//! Certificates from Let's Encrypt's test server, Pebble.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::json;
use tempfile::TempDir;
use tests::site::Site;
use tests::{Cluster, Starter, arg, eventually, finish, tool};

use super::secrets::key_file;
use super::{assert_has, host};
use crate::overload::problem;
use crate::strong::{SMALL, deploy};

const NAME: &str = "shop.example";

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
        let (mut pebble, mut dns) = (tool("pebble")?, tool("pebble-challtestsrv")?);
        let (folder, port) = (tempfile::tempdir().unwrap(), Starter::reserve_ports());
        let (tls, web_port) = (folder.path().join("tls"), Starter::reserve_ports());
        let local = |offset| format!("127.0.0.1:{}", port + offset);
        assert!(tests::run(&["tls", "dev", arg(&tls)]).status.success());
        let config = json!({"pebble": {
            "listenAddress": local(0), "managementListenAddress": local(1),
            "certificate": tls.join("tls.crt"), "privateKey": tls.join("tls.key"),
            "tlsPort": web_port, "certificateValidityPeriod": validity_seconds,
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
        let client = ClientConfig::builder().with_root_certificates(roots);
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

    /// Nodes that serve `desk` without a host name.
    fn cluster(&self, nodes: usize) -> Cluster {
        let directory = format!("--acme-directory=https://127.0.0.1:{}/dir", self.port);
        let flags = [&directory, "--acme-email=ops@shop.example"];
        let mut cluster = Cluster::apart(0, &[SMALL, &flags].concat());
        cluster.set_env("SSL_CERT_FILE", arg(&self.folder.path().join("tls/ca.pem")));
        for node in 1..=nodes {
            cluster.add(&["--web", &self.web_address(node)]);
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
