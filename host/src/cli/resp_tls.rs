//! TLS settings for CLI commands, such as `host import`, that open RESP connections to cluster
//! members.

use std::path::Path;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::client::Client;
use super::trust::read_ca;

/// Returns the TLS configuration for RESP connections, or `None` if the HTTP endpoint does not use
/// TLS.
pub(super) fn config(client: &Client) -> anyhow::Result<Option<Arc<ClientConfig>>> {
    if !client.uses_tls() {
        return Ok(None);
    }
    let uri: ureq::http::Uri = client.endpoint().parse()?;
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let provider = vnode_cluster::tls::provider();
    let roots = Arc::new(roots(client.ca_file())?);
    let verifier = MemberVerifier {
        standard: WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(&provider))
            .build()?,
        endpoint: ServerName::try_from(host.to_owned())?,
    };
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    Ok(Some(Arc::new(config)))
}

fn roots(ca_file: Option<&Path>) -> anyhow::Result<RootCertStore> {
    let Some(file) = ca_file else {
        return Ok(webpki_roots::TLS_SERVER_ROOTS.iter().cloned().collect());
    };
    let mut roots = RootCertStore::empty();
    let certificates = read_ca(file)?;
    roots.add_parsable_certificates(
        certificates
            .iter()
            .map(|one| CertificateDer::from(one.der())),
    );
    Ok(roots)
}

/// Accepts a certificate that is valid for either the member's IP address or the host name of
/// `--endpoint`. The CLI connects to members by IP address, but their certificates often list only
/// a shared DNS name.
#[derive(Debug)]
struct MemberVerifier {
    standard: Arc<WebPkiServerVerifier>,
    endpoint: ServerName<'static>,
}

impl ServerCertVerifier for MemberVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        address: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verify = |name: &ServerName<'_>| {
            self.standard
                .verify_server_cert(certificate, intermediates, name, ocsp, now)
        };
        verify(&self.endpoint).or_else(|_| verify(address))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}
