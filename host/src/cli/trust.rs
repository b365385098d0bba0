//! `--ca-cert`: selects the CAs that the CLI uses to verify a node's TLS certificate.

use std::path::{Path, PathBuf};

use ureq::tls::{Certificate, PemItem, RootCerts, TlsConfig};

/// The file given with `--ca-cert` cannot be used.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot use {} as a CA: {why}\n  next: give --ca-cert or VNODE_CA_CERT the CA's certificate as \
     a PEM file",
    file.display()
)]
pub(super) struct CaFileError {
    file: PathBuf,
    why: String,
}

/// Returns a TLS configuration that trusts only the CAs in `file`, or the public CAs if `file` is
/// `None`.
pub(super) fn tls_config(file: Option<&Path>) -> Result<TlsConfig, CaFileError> {
    let roots = match file {
        None => RootCerts::WebPki,
        Some(file) => read_ca(file)?.into(),
    };
    let ring = vnode_cluster::tls::provider();
    let config = TlsConfig::builder().unversioned_rustls_crypto_provider(ring);
    Ok(config.root_certs(roots).build())
}

pub(super) fn read_ca(file: &Path) -> Result<Vec<Certificate<'static>>, CaFileError> {
    read_pem(file).map_err(|why| CaFileError {
        file: file.to_owned(),
        why,
    })
}

fn read_pem(file: &Path) -> Result<Vec<Certificate<'static>>, String> {
    let text = vnode_config::text_file::read(file).map_err(|error| error.to_string())?;
    // Remove byte order marks everywhere, because a CA bundle made by concatenating files may have
    // them in the middle.
    let text = text.replace('\u{feff}', "");
    let mut certificates = Vec::new();
    for item in ureq::tls::parse_pem(text.as_bytes()) {
        if let PemItem::Certificate(certificate) =
            item.map_err(|_| "the file is not PEM".to_owned())?
        {
            certificates.push(certificate);
        }
    }
    if certificates.is_empty() {
        return Err("the file contains no certificate".into());
    }
    Ok(certificates)
}

/// Returns the TLS error that caused a request to fail, if any.
pub(super) fn handshake_error(error: &ureq::Error) -> Option<&rustls::Error> {
    match error {
        ureq::Error::Rustls(error) => Some(error),
        ureq::Error::Io(error) => error.get_ref()?.downcast_ref(),
        _ => None,
    }
}

/// Returns the `next:` hint for a failed handshake.
pub(super) fn advice(error: &rustls::Error) -> &'static str {
    use rustls::CertificateError::{
        BadSignature, NotValidForName, NotValidForNameContext, UnknownIssuer,
    };
    match error {
        rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature) => {
            "specify the CA that issued the node's certificate with --ca-cert FILE or \
             VNODE_CA_CERT"
        }
        rustls::Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }) => {
            "connect with a host name that the node's certificate lists, or reissue the \
             certificate for this host name"
        }
        rustls::Error::InvalidCertificate(_) => {
            "replace the certificate in the node's --client-tls-dir"
        }
        _ => "use http:// unless the node was started with --client-tls-dir",
    }
}
