//! Tests of certificate directories and TLS handshakes.
#![allow(clippy::disallowed_methods, reason = "not simulated")]

use std::time::{Duration, SystemTime};

use crate::net::{TcpListener, TcpStream};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    SanType,
};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::stream::PeerStream;

fn node(name: &str) -> NodeName {
    name.parse().unwrap()
}

/// A test CA that issues node certificates.
struct Ca {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Ca {
    fn new(name: &str) -> Ca {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        let issuer = Issuer::new(params, key);
        Ca { pem, issuer }
    }

    /// Creates a directory with a certificate for `uris`. `touch` may adjust the certificate's
    /// parameters before it is signed.
    fn directory(&self, uris: &[&str], touch: impl FnOnce(&mut CertificateParams)) -> TempDir {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        let uri = |uri: &&str| SanType::URI((*uri).try_into().unwrap());
        params.subject_alt_names = uris.iter().map(uri).collect();
        touch(&mut params);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text);
        write(CA_FILE, &self.pem).unwrap();
        write(CERTIFICATE_FILE, &certificate.pem()).unwrap();
        write(KEY_FILE, &key.serialize_pem()).unwrap();
        folder
    }

    fn tls(&self, name: &str) -> Tls {
        let folder = self.directory(&[&format!("vnode:{name}")], |_| {});
        Tls::load(folder.path(), &node(name)).unwrap()
    }
}

fn refusal(folder: &TempDir, name: &str) -> String {
    Tls::load(folder.path(), &node(name))
        .unwrap_err()
        .to_string()
}

#[test]
fn certificate_is_valid_only_for_the_nodes_it_names() {
    let ca = Ca::new("ca");
    let folder = ca.directory(
        &["vnode:a", "vnode:node@127.0.0.1:7381", "http:b"],
        |params| {
            let dns = SanType::DnsName("c.example".try_into().unwrap());
            params.subject_alt_names.push(dns);
        },
    );
    for name in ["a", "node@127.0.0.1:7381", "c.example"] {
        assert!(Tls::load(folder.path(), &node(name)).is_ok(), "{name}");
    }
    for name in ["b", "A", "aa", "example", "*"] {
        let error = refusal(&folder, name);
        let expected = format!(
            "node.pem for TLS: the certificate is for a, node@127.0.0.1:7381, c.example, but this \
             node is \
             {name}\n  next: make a certificate with the URI vnode:{name}"
        );
        assert!(error.contains(&expected), "{error}");
    }
    let any = ca.directory(&["vnode:*"], |_| {});
    assert!(Tls::load(any.path(), &node("b")).is_ok());
    let unnamed = ca.directory(&[], |_| {});
    assert!(refusal(&unnamed, "a").contains("is for no node, but this node is a"));
}

#[test]
fn error_for_an_unusable_tls_directory_names_the_file_and_the_cause() {
    let ca = Ca::new("ca");
    let good = || ca.directory(&["vnode:a"], |_| {});
    type Spoil = fn(&Path);
    let write: [(Spoil, &str); 10] = [
        (
            |d| std::fs::remove_file(d.join(CA_FILE)).unwrap(),
            "ca.pem for TLS: No such file",
        ),
        (
            |d| std::fs::remove_file(d.join(CERTIFICATE_FILE)).unwrap(),
            "node.pem for TLS: No such file",
        ),
        (
            |d| std::fs::remove_file(d.join(KEY_FILE)).unwrap(),
            "node-key.pem for TLS: No such file",
        ),
        (
            |d| std::fs::write(d.join(CA_FILE), "").unwrap(),
            "ca.pem for TLS: the file contains no certificate",
        ),
        (
            |d| std::fs::write(d.join(KEY_FILE), "").unwrap(),
            "node-key.pem for TLS: the file contains no private key",
        ),
        (
            |d| std::fs::write(d.join(CERTIFICATE_FILE), "-----BEGIN CERTIFICATE-----\n?").unwrap(),
            "node.pem for TLS: the file is not valid PEM: ",
        ),
        (
            |d| {
                std::fs::write(
                    d.join(CA_FILE),
                    "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
                )
                .unwrap()
            },
            "ca.pem for TLS: the file contains an invalid CA certificate: ",
        ),
        (
            |d| {
                std::fs::write(
                    d.join(KEY_FILE),
                    KeyPair::generate().unwrap().serialize_pem(),
                )
                .unwrap()
            },
            "node-key.pem for TLS: the private key does not match the certificate node.pem",
        ),
        (
            |d| std::fs::write(d.join(CA_FILE), Ca::new("other").pem).unwrap(),
            "node.pem for TLS: the certificate is not signed by any CA in ca.pem",
        ),
        (
            |d| std::fs::write(d.join(CA_FILE), Ca::new("ca").pem).unwrap(),
            "node.pem for TLS: the certificate is not signed by any CA in ca.pem",
        ),
    ];
    for (spoil, expected) in write {
        let folder = good();
        spoil(folder.path());
        let error = refusal(&folder, "a");
        assert!(error.starts_with("cannot use "), "{error}");
        assert!(
            error.contains(expected) && error.contains("\n  next: "),
            "{expected}: {error}"
        );
    }
}

#[test]
fn certificate_that_peers_would_reject_fails_to_load() {
    let ca = Ca::new("ca");
    let past = SystemTime::now() - Duration::from_secs(60);
    let expired = ca.directory(&["vnode:a"], |params| params.not_after = past.into());
    assert!(refusal(&expired, "a").contains("certificate expired"));
    let early = ca.directory(&["vnode:a"], |params| {
        params.not_before = (SystemTime::now() + Duration::from_secs(3600)).into();
    });
    assert!(refusal(&early, "a").contains("certificate not valid yet"));
    let one_way = ca.directory(&["vnode:a"], |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    });
    let error = refusal(&one_way, "a");
    assert!(
        error.contains("does not allow extended key usage for client"),
        "{error}"
    );
}

#[test]
fn ca_file_with_both_the_old_and_the_new_ca_loads() {
    let (old, new) = (Ca::new("ca"), Ca::new("ca"));
    let folder = new.directory(&["vnode:a"], |_| {});
    let both = format!("{}{}", old.pem, new.pem);
    std::fs::write(folder.path().join(CA_FILE), both).unwrap();
    assert!(Tls::load(folder.path(), &node("a")).is_ok());
}

/// Returns both ends of a new TCP connection.
async fn sockets() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let dialled = TcpStream::connect(listener.local_addr().unwrap());
    let (dialled, accepted) = tokio::join!(dialled, listener.accept());
    (dialled.unwrap(), accepted.unwrap().0)
}

/// Two ends of a TLS connection.
async fn secured() -> (PeerStream, PeerStream) {
    let ca = Ca::new("ca");
    let (a, b) = (ca.tls("a"), ca.tls("b"));
    let (mut dialled, mut accepted) = sockets().await;
    let (here, there) = tokio::join!(a.connect(&mut dialled), b.accept(&mut accepted));
    (
        PeerStream::new(dialled, Some(here.unwrap())),
        PeerStream::new(accepted, Some(there.unwrap())),
    )
}

#[tokio::test]
async fn each_side_of_a_tls_connection_sees_the_node_name_in_the_peer_certificate() {
    let (dialled, accepted) = secured().await;
    let name = |stream: &PeerStream| names(&stream.certificate().unwrap());
    assert_eq!(
        (name(&dialled), name(&accepted)),
        (vec!["b".to_owned()], vec!["a".to_owned()])
    );
}

#[tokio::test]
async fn tls_stream_delivers_data_intact_to_a_slow_reader() {
    let (dialled, accepted) = secured().await;
    let (from, to) = dialled.split(TcpStream::into_split);
    let (mut back, mut forth) = accepted.split(TcpStream::into_split);
    let bytes: Vec<u8> = (0..3_000_000_u32)
        .map(|at| u8::try_from(at % 251).unwrap())
        .collect();
    let sent = bytes.clone();
    // Write as executors do: retry the same bytes after `WouldBlock`.
    let writing = tokio::spawn(async move {
        let mut rest = &*sent;
        while !rest.is_empty() {
            match to.try_write(rest, |half, sealed| half.try_write(sealed)) {
                Ok(count) => rest = &rest[count..],
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                    to.socket().writable().await.unwrap();
                }
                Err(error) => panic!("{error}"),
            }
        }
    });
    let (mut received, mut chunk) = (Vec::new(), [0; 1000]);
    let mut size = 1;
    while received.len() < bytes.len() {
        let count = back.read(&mut chunk[..size]).await.unwrap();
        assert!(count > 0);
        received.extend_from_slice(&chunk[..count]);
        size = size % chunk.len() + 1;
    }
    assert!(received == bytes);
    writing.await.unwrap();
    // Send data in the other direction with async writes, as the control plane does. Closing
    // without `close_notify` must look like a normal end of stream to the reader.
    let mut from = from;
    let reading = tokio::spawn(async move {
        let mut received = Vec::new();
        from.read_to_end(&mut received).await.unwrap();
        received
    });
    forth.write_all(&bytes).await.unwrap();
    drop((forth, back));
    assert!(reading.await.unwrap() == bytes);
}

#[tokio::test]
async fn certificate_from_another_ca_gives_a_clear_error_on_both_sides() {
    for name in ["ca", "other"] {
        let (a, b) = (Ca::new("ca").tls("a"), Ca::new(name).tls("b"));
        let (mut dialled, mut accepted) = sockets().await;
        let (here, there) = tokio::join!(a.connect(&mut dialled), b.accept(&mut accepted));
        let (Err(HandshakeError::Tls(here)), Err(HandshakeError::Tls(there))) = (here, there)
        else {
            panic!("the handshake should fail on both sides");
        };
        let (here, there) = (a.explain(&here), b.explain(&there));
        assert!(
            here.starts_with("the peer's certificate is not signed by any CA in "),
            "{here}"
        );
        assert!(there.starts_with("the peer does not trust "), "{there}");
    }
}

#[tokio::test]
async fn peer_without_a_certificate_is_rejected() {
    let ca = Ca::new("ca");
    let b = ca.tls("b");
    let mut stranger = (*ca.tls("a").current.get().client).clone();
    stranger.client_auth_cert_resolver = Arc::new(NoClientCertificate);
    let tls = ClientConnection::new(Arc::new(stranger), "node".try_into().unwrap()).unwrap();
    let (mut dialled, mut accepted) = sockets().await;
    let handshake = stream::tls_handshake(&mut dialled, Connection::Client(tls));
    let (_, there) = tokio::join!(handshake, b.accept(&mut accepted));
    let Err(HandshakeError::Tls(there)) = there else {
        panic!("a client without a certificate was accepted");
    };
    assert_eq!(
        b.explain(&there),
        "the peer presented no certificate; start it with --tls-dir"
    );
}

#[derive(Debug)]
struct NoClientCertificate;

impl rustls::client::ResolvesClientCert for NoClientCertificate {
    fn resolve(
        &self,
        _: &[&[u8]],
        _: &[SignatureScheme],
    ) -> Option<Arc<rustls::sign::CertifiedKey>> {
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}

#[test]
fn pem_files_saved_on_windows_load() {
    let folder = Ca::new("ca").directory(&["vnode:a"], |_| {});
    for name in [CA_FILE, CERTIFICATE_FILE, KEY_FILE] {
        let path = folder.path().join(name);
        let pem = std::fs::read_to_string(&path)
            .unwrap()
            .replace('\n', "\r\n");
        std::fs::write(path, format!("\u{feff}{pem}")).unwrap();
    }
    assert!(Tls::load(folder.path(), &node("a")).is_ok());
}

fn copy_files(from: &TempDir, to: &TempDir) {
    for name in [CA_FILE, CERTIFICATE_FILE, KEY_FILE] {
        std::fs::copy(from.path().join(name), to.path().join(name)).unwrap();
    }
}

fn until(year: i32) -> impl FnOnce(&mut CertificateParams) {
    move |params| params.not_after = rcgen::date_time_ymd(year, 1, 1)
}

/// 2100-01-01, in seconds since 1970.
const YEAR_2100: i64 = 4_102_444_800;

#[test]
fn tls_directory_with_the_file_names_of_a_kubernetes_secret_loads() {
    let folder = Ca::new("ca").directory(&["vnode:a"], |_| {});
    let path = |name| folder.path().join(name);
    for (old, new) in [
        (CA_FILE, "ca.crt"),
        (CERTIFICATE_FILE, "tls.crt"),
        (KEY_FILE, "tls.key"),
    ] {
        std::fs::rename(path(old), path(new)).unwrap();
    }
    assert!(Tls::load(folder.path(), &node("a")).is_ok());
    assert!(ClientTls::load(folder.path()).is_ok());
    std::fs::remove_file(path("ca.crt")).unwrap();
    assert!(refusal(&folder, "a").contains("ca.crt for TLS: No such file"));
    assert!(ClientTls::load(folder.path()).is_ok());
}

#[test]
fn reload_keeps_the_old_certificate_if_the_new_one_is_unusable() {
    let ca = Ca::new("ca");
    let folder = ca.directory(&["vnode:a"], until(2099));
    let peers = Tls::load(folder.path(), &node("a")).unwrap();
    let clients = ClientTls::load(folder.path()).unwrap();
    let both: [&dyn Reload; 2] = [&peers, &clients];
    for tls in both {
        assert!(!tls.reload(false).unwrap());
        assert!(tls.reload(true).unwrap());
    }
    copy_files(&ca.directory(&["vnode:a"], until(2100)), &folder);
    for tls in both {
        assert!(tls.reload(false).unwrap());
        assert_eq!(tls.expiries()[0].not_after, YEAR_2100);
    }
    copy_files(&ca.directory(&["vnode:a"], until(2001)), &folder);
    for tls in both {
        let error = tls.reload(false).unwrap_err().summary();
        assert!(error.contains("expired"), "{error}");
        assert_eq!(tls.expiries()[0].not_after, YEAR_2100);
    }
}

#[test]
fn reported_ca_expiry_ignores_cas_that_did_not_issue_the_certificate() {
    let ca = Ca::new("ca");
    let mut retired = CertificateParams::new(Vec::new()).unwrap();
    retired.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let retired = retired.self_signed(&KeyPair::generate().unwrap()).unwrap();
    let folder = ca.directory(&["vnode:a"], |_| {});
    std::fs::write(folder.path().join(CA_FILE), retired.pem() + &ca.pem).unwrap();
    let expiries = Tls::load(folder.path(), &node("a")).unwrap().expiries();
    assert_eq!(expiries[1].certificate, "peer_ca");
    assert!(expiries[1].not_after > YEAR_2100);
}
