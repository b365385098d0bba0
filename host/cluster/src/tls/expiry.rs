//! The expiry times of the certificates in use.

use std::path::PathBuf;

use rustls::pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;

use super::files::Files;

/// The end of one certificate's validity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// `peer`, `peer_ca`, `client` or `client_ca`.
    pub certificate: &'static str,
    /// The file that the certificate was read from.
    pub file: PathBuf,
    /// The expiry time, in seconds since 1970.
    pub not_after: i64,
}

/// Returns the earliest expiry time in a certificate chain, and the expiry time of the CA that
/// issued the chain. Other CAs in the bundle are ignored, because a retired CA may remain there.
pub(super) fn of(
    files: &Files,
    [own_label, ca_label]: [&'static str; 2],
    chain: &[CertificateDer<'_>],
    authorities: &[CertificateDer<'_>],
) -> Vec<Expiry> {
    let (chain, authorities) = (parse(chain), parse(authorities));
    let not_after = |one: &X509Certificate<'_>| one.validity().not_after.timestamp();
    let own = chain.iter().map(not_after).min();
    let issuers = authorities.iter().filter(|ca| {
        let subject = ca.subject().as_raw();
        chain.iter().any(|one| one.issuer().as_raw() == subject)
    });
    let ca = issuers.map(not_after).max();
    let all = [
        (own_label, files.certificate, own),
        (ca_label, files.ca, ca),
    ];
    all.into_iter()
        .filter_map(|(certificate, name, not_after)| {
            Some(Expiry {
                certificate,
                file: files.path(name),
                not_after: not_after?,
            })
        })
        .collect()
}

/// Checks that a certificate is valid at `now`, in seconds since 1970.
pub(super) fn check(certificate: &CertificateDer<'_>, now: i64) -> Result<(), String> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate)
        .map_err(|error| format!("the certificate is not valid X.509: {error}"))?;
    let validity = parsed.validity();
    if now > validity.not_after.timestamp() {
        return Err(format!("the certificate expired on {}", validity.not_after));
    }
    if now < validity.not_before.timestamp() {
        return Err(format!(
            "the certificate is not valid before {}",
            validity.not_before
        ));
    }
    Ok(())
}

fn parse<'a>(certificates: &'a [CertificateDer<'_>]) -> Vec<X509Certificate<'a>> {
    let parsed = certificates
        .iter()
        .filter_map(|der| x509_parser::parse_x509_certificate(der).ok());
    parsed.map(|(_, certificate)| certificate).collect()
}
