//! A node's certificates, and the verification of its peers' certificates.
//!
//! A directory holds three PEM files: the cluster's CAs, the node's certificate and its key. Both
//! sides of every connection present a certificate signed by one of the CAs.
//!
//! A certificate identifies nodes by node name, not by host. Each name is a `vnode:NAME` URI, or a
//! DNS name if the node name is a valid one. `vnode:*` matches every node of the cluster. Addresses
//! are never trusted, so the name in a peer's [`hello`](crate::hello) must match its certificate.
//!
//! [`ClientTls`] is the separate certificate for RESP and HTTP clients. Both can be
//! [reloaded](Reload).

mod clients;
mod expiry;
mod files;
mod reload;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, ClientConnection, Connection,
    DigitallySignedStruct, Error, RootCertStore, ServerConfig, ServerConnection, SignatureScheme,
};
use vnode_ring::NodeName;

use self::files::{CA_NEXT, CERTIFICATE_NEXT, Files};
use self::reload::Current;
use crate::net::TcpStream;
use crate::stream::{self, HandshakeError, Session};

pub use self::clients::{ClientTls, HANDSHAKE_BYTE};
pub use self::expiry::Expiry;
pub use self::reload::Reload;

/// The cryptography for TLS. rustls deprecates ring because it has no post-quantum key exchange.
#[expect(deprecated, reason = "ring needs only a C compiler; see build.md")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// The name of the file with the cluster's CA certificates. It contains both the old and the new CA
/// during a rotation.
pub const CA_FILE: &str = "ca.pem";

/// The file with the node's certificate, followed by any intermediates.
pub const CERTIFICATE_FILE: &str = "node.pem";

/// The key of the node's certificate.
pub const KEY_FILE: &str = "node-key.pem";

/// The name of the certificate file used for client connections. It is also used for peer
/// connections if the directory has no [`CERTIFICATE_FILE`].
pub const CLIENT_CERTIFICATE_FILE: &str = "tls.crt";

/// The file with the private key for [`CLIENT_CERTIFICATE_FILE`].
pub const CLIENT_KEY_FILE: &str = "tls.key";

/// The prefix of a node's name in a certificate's URI.
pub const URI_SCHEME: &str = "vnode:";

/// The wildcard that matches every node name.
pub const ANY_NODE: &str = "*";

/// Why a node cannot use its certificates.
#[derive(Debug, thiserror::Error)]
#[error("cannot use {} for TLS: {why}\n  next: {next}", file.display())]
pub struct TlsError {
    file: PathBuf,
    why: String,
    next: String,
}

impl TlsError {
    /// The file and what is wrong with it, in one line.
    pub fn summary(&self) -> String {
        format!("cannot use {}: {}", self.file.display(), self.why)
    }

    /// How to fix the problem.
    pub fn remedy(&self) -> &str {
        &self.next
    }
}

/// A node's TLS configuration for connections with peers.
pub struct Tls {
    directory: PathBuf,
    node: NodeName,
    current: Current<Loaded>,
}

struct Loaded {
    files: Files,
    expiries: Vec<Expiry>,
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls")
            .field("directory", &self.directory)
            .finish_non_exhaustive()
    }
}

impl Tls {
    /// Loads the certificates and checks that peers can trust them, so that problems surface before
    /// the first connection.
    ///
    /// # Errors
    /// Names the file, what is wrong with it and what to do.
    pub fn load(directory: &Path, node: &NodeName) -> Result<Tls, TlsError> {
        let files = Files::for_peers(directory);
        Ok(Tls {
            directory: directory.to_owned(),
            node: node.clone(),
            current: Current::load(files, |files| Loaded::read(files, node))?,
        })
    }

    /// Performs the client side of the TLS handshake.
    pub(crate) async fn connect(&self, socket: &mut TcpStream) -> Result<Session, HandshakeError> {
        // Any server name will do, because the `Trust` verifier ignores it.
        let placeholder = ServerName::try_from("node").map_err(|_| Error::UnsupportedNameType)?;
        let tls = ClientConnection::new(Arc::clone(&self.current.get().client), placeholder)?;
        stream::tls_handshake(socket, Connection::Client(tls)).await
    }

    /// Performs the server side of the TLS handshake.
    pub(crate) async fn accept(&self, socket: &mut TcpStream) -> Result<Session, HandshakeError> {
        let tls = ServerConnection::new(Arc::clone(&self.current.get().server))?;
        stream::tls_handshake(socket, Connection::Server(tls)).await
    }

    /// Explains a TLS error to operators.
    pub(crate) fn explain(&self, error: &Error) -> String {
        let files = &self.current.get().files;
        let file = |name| files.path(name).display().to_string();
        match error {
            Error::InvalidCertificate(error) if is_foreign(error) => format!(
                "the peer's certificate is not signed by any CA in {}; issue all node certificates \
                 from the same CA",
                file(files.ca)
            ),
            Error::InvalidCertificate(error) => {
                format!("the peer's certificate was rejected: {error}")
            }
            Error::NoCertificatesPresented => {
                "the peer presented no certificate; start it with --tls-dir".to_owned()
            }
            Error::AlertReceived(AlertDescription::CertificateExpired) => format!(
                "the peer reports that {} has expired; issue a new certificate",
                file(files.certificate)
            ),
            // A peer that does not trust this node's CA sends one of several alerts, depending on
            // whether its own CA has the same name.
            Error::AlertReceived(
                AlertDescription::UnknownCA
                | AlertDescription::DecryptError
                | AlertDescription::BadCertificate
                | AlertDescription::CertificateUnknown,
            ) => format!(
                "the peer does not trust {}; issue all node certificates from the same CA",
                file(files.certificate)
            ),
            other => other.to_string(),
        }
    }
}

impl Reload for Tls {
    fn reload(&self, force: bool) -> Result<bool, TlsError> {
        let files = Files::for_peers(&self.directory);
        self.current
            .reload(files, force, |files| Loaded::read(files, &self.node))
    }

    fn expiries(&self) -> Vec<Expiry> {
        self.current.get().expiries.clone()
    }
}

impl Loaded {
    fn read(files: Files, node: &NodeName) -> Result<Loaded, TlsError> {
        let provider = provider();
        let algorithms = provider.signature_verification_algorithms;
        let authorities = files.authorities()?;
        let roots = Arc::new(files.roots(&authorities)?);
        let chain = files.chain()?;
        let key = files.private_key()?;
        let members =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
                .build()
                .map_err(|error| files.unusable(files.ca, error.to_string(), CA_NEXT))?;
        let trust = Trust { roots, algorithms };
        files.verify(&chain, node, &trust, &*members)?;
        let unusable = |error: Error| files.refused_key(&error);
        let expiries = expiry::of(&files, ["peer", "peer_ca"], &chain, &authorities);
        let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(unusable)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(trust))
            .with_client_auth_cert(chain.clone(), key.clone_key())
            .map_err(unusable)?;
        // Disable SNI, because there is no host name to send. Disable session resumption, so that
        // every connection presents its certificates.
        client.enable_sni = false;
        client.resumption = Resumption::disabled();
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(unusable)?
            .with_client_cert_verifier(members)
            .with_single_cert(chain, key)
            .map_err(unusable)?;
        server.send_tls13_tickets = 0;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(Loaded {
            files,
            expiries,
            client: Arc::new(client),
            server: Arc::new(server),
        })
    }
}

/// Whether the error means that an unknown CA signed the certificate. If that CA has the same name
/// as a trusted one, the error is a bad signature.
fn is_foreign(error: &CertificateError) -> bool {
    matches!(
        error,
        CertificateError::UnknownIssuer | CertificateError::BadSignature
    )
}

/// The names of the nodes that a certificate is for.
fn names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok(parsed) = webpki::EndEntityCert::try_from(certificate) else {
        return Vec::new();
    };
    let uris = parsed.valid_uri_names();
    let uris = uris.filter_map(|uri| uri.strip_prefix(URI_SCHEME));
    let names = uris.chain(parsed.valid_dns_names());
    names.map(str::to_owned).collect()
}

/// Checks that a certificate was issued for `node`.
///
/// # Errors
/// Returns the names that the certificate was issued for instead.
pub(crate) fn is_for(certificate: &CertificateDer<'_>, node: &NodeName) -> Result<(), String> {
    let names = names(certificate);
    let named = |name: &String| name == ANY_NODE || name == node.as_str();
    match names.iter().any(named) {
        true => Ok(()),
        false if names.is_empty() => Err("no node".to_owned()),
        false => Err(names.join(", ")),
    }
}

impl Files {
    /// Verifies this node's certificate as its peers will, both as a server and as a client.
    fn verify(
        &self,
        chain: &[CertificateDer<'static>],
        node: &NodeName,
        trust: &Trust,
        members: &dyn ClientCertVerifier,
    ) -> Result<(), TlsError> {
        let Some((own, intermediates)) = chain.split_first() else {
            return Ok(());
        };
        let now = UnixTime::now();
        let dialled = trust.verify(own, intermediates, now);
        let dials = || members.verify_client_cert(own, intermediates, now);
        if let Err(error) = dialled.and_then(|()| dials().map(drop)) {
            let why = match error {
                Error::InvalidCertificate(error) if is_foreign(&error) => {
                    format!("the certificate is not signed by any CA in {}", self.ca)
                }
                Error::InvalidCertificate(error) => error.to_string(),
                error => error.to_string(),
            };
            return Err(self.unusable(self.certificate, why, CERTIFICATE_NEXT));
        }
        is_for(own, node).map_err(|names| {
            let why = format!("the certificate is for {names}, but this node is {node}");
            let next = format!(
                "make a certificate with the URI {URI_SCHEME}{node} as a subject alternative name, \
                 or rename the node with --name"
            );
            self.unusable(self.certificate, why, next)
        })
    }
}

/// Accepts any certificate signed by one of the cluster's CAs. The peer's address is not checked.
#[derive(Debug)]
struct Trust {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            algorithms,
        )
    }
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(certificate, intermediates, now)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::PeerIncompatible(
            rustls::PeerIncompatible::Tls12NotOffered,
        ))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

// These tests use real sockets.
#[cfg(test)]
mod tests;
