//! The PEM files of a certificate directory.

use std::path::{Path, PathBuf};

use rustls::RootCertStore;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use xxhash_rust::xxh3::Xxh3;

use super::{
    CA_FILE, CERTIFICATE_FILE, CLIENT_CERTIFICATE_FILE, CLIENT_KEY_FILE, KEY_FILE, TlsError,
};

/// The file names of the CA, the certificate and the key.
type Names = [&'static str; 3];

const OWN_NAMES: Names = [CA_FILE, CERTIFICATE_FILE, KEY_FILE];
/// The file names in a Kubernetes TLS secret.
const SECRET_NAMES: Names = ["ca.crt", CLIENT_CERTIFICATE_FILE, CLIENT_KEY_FILE];

pub(super) const CA_NEXT: &str = "put the cluster's CA certificate in the file, in PEM format; \
                                  `host tls dev DIR` creates a test CA";
pub(super) const CERTIFICATE_NEXT: &str = "put this node's CA-signed certificate in the file, in PEM format; `host tls dev DIR` creates \
     a test certificate";

/// The names of the three PEM files in a certificate directory.
#[derive(Clone, Debug)]
pub(super) struct Files {
    directory: PathBuf,
    pub(super) ca: &'static str,
    pub(super) certificate: &'static str,
    pub(super) key: &'static str,
}

impl Files {
    /// The files to use for peer connections. Prefers `node.pem` over `tls.crt`, so that one
    /// directory can have separate certificates for peers and clients.
    pub(super) fn for_peers(directory: &Path) -> Files {
        Files::find(directory, OWN_NAMES, SECRET_NAMES)
    }

    /// The files to use for client connections. Prefers `tls.crt` over `node.pem`.
    pub(super) fn for_clients(directory: &Path) -> Files {
        Files::find(directory, SECRET_NAMES, OWN_NAMES)
    }

    fn find(directory: &Path, preferred: Names, other: Names) -> Files {
        let exists = |name: &str| directory.join(name).exists();
        let has_pair = |[_, certificate, key]: Names| exists(certificate) || exists(key);
        let ([ca, certificate, key], [other_ca, ..]) = if has_pair(preferred) || !has_pair(other) {
            (preferred, other)
        } else {
            (other, preferred)
        };
        Files {
            directory: directory.to_owned(),
            ca: if exists(ca) || !exists(other_ca) {
                ca
            } else {
                other_ca
            },
            certificate,
            key,
        }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// A hash of the files' contents, for detecting changes. Modification times would miss a
    /// swapped symlink or a restored file.
    pub(super) fn fingerprint(&self) -> u64 {
        let mut hash = Xxh3::new();
        for name in [self.ca, self.certificate, self.key] {
            hash.update(name.as_bytes());
            hash.update(&std::fs::read(self.path(name)).unwrap_or_default());
        }
        hash.digest()
    }

    pub(super) fn unusable(
        &self,
        name: &str,
        why: impl Into<String>,
        next: impl Into<String>,
    ) -> TlsError {
        TlsError {
            file: self.path(name),
            why: why.into(),
            next: next.into(),
        }
    }

    /// The certificates of the CAs, at least one.
    pub(super) fn authorities(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        self.certificates(self.ca, CA_NEXT)
    }

    pub(super) fn roots(
        &self,
        authorities: &[CertificateDer<'_>],
    ) -> Result<RootCertStore, TlsError> {
        let mut roots = RootCertStore::empty();
        for certificate in authorities {
            roots.add(certificate.clone()).map_err(|error| {
                let why = format!("the file contains an invalid CA certificate: {error}");
                self.unusable(self.ca, why, CA_NEXT)
            })?;
        }
        Ok(roots)
    }

    /// The certificate, followed by its intermediates.
    pub(super) fn chain(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        self.certificates(self.certificate, CERTIFICATE_NEXT)
    }

    fn certificates(
        &self,
        name: &str,
        next: &str,
    ) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let read = read_pem(&self.path(name))
            .and_then(|pem| CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>())
            .map_err(|error| self.unusable(name, describe(&error), next))?;
        match read.is_empty() {
            true => Err(self.unusable(name, "the file contains no certificate", next)),
            false => Ok(read),
        }
    }

    pub(super) fn private_key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        let key =
            read_pem(&self.path(self.key)).and_then(|pem| PrivateKeyDer::from_pem_slice(&pem));
        key.map_err(|error| {
            self.bad_key(match error {
                pem::Error::NoItemsFound => "the file contains no private key".to_owned(),
                pem::Error::Io(error) => error.to_string(),
                // Omit the parser's error message, because it may quote a line of the private key.
                _ => "the file is not valid PEM".to_owned(),
            })
        })
    }

    /// Explains why rustls does not accept the key.
    pub(super) fn refused_key(&self, error: &rustls::Error) -> TlsError {
        self.bad_key(match error {
            rustls::Error::InconsistentKeys(_) => {
                format!(
                    "the private key does not match the certificate {}",
                    self.certificate
                )
            }
            error => error.to_string(),
        })
    }

    fn bad_key(&self, why: String) -> TlsError {
        let certificate = self.certificate;
        let next = format!(
            "put the private key of {certificate} in that file, as unencrypted PEM (PKCS #8)"
        );
        self.unusable(self.key, why, next)
    }
}

/// Reads a PEM file and strips all byte order marks. The parser would silently skip the section
/// that follows such a mark, and a bundle of concatenated files may contain several.
fn read_pem(path: &Path) -> Result<Vec<u8>, pem::Error> {
    let bytes = std::fs::read(path).map_err(pem::Error::Io)?;
    Ok(String::from_utf8_lossy(&bytes)
        .replace('\u{feff}', "")
        .into())
}

fn describe(error: &pem::Error) -> String {
    match error {
        pem::Error::Io(error) => error.to_string(),
        error => format!("the file is not valid PEM: {error}"),
    }
}
