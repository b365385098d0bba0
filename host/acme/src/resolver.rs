//! Turns the certificates and challenges in the cluster map into TLS configurations, and into the
//! answers to `http-01`.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, Result};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use rcgen::{CertificateParams, CustomExtension, KeyPair};
use rustls::ServerConfig;
use rustls::crypto::ring::sign;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use sha2::{Digest, Sha256};
use vnode_ring::map::acme::{Account, Certificate, Host};
use vnode_runtime::{Runtime, secrets};

/// The ALPN protocol with which an ACME server checks a challenge.
pub const CHALLENGE_PROTOCOL: &[u8] = b"acme-tls/1";

/// Finds the TLS configuration for a host name.
pub struct Resolver {
    runtime: Arc<Runtime>,
    loaded: Mutex<BTreeMap<String, Arc<Loaded>>>,
}

/// The configurations for one state of a name.
struct Loaded {
    host: Arc<Host>,
    serving: Option<Arc<ServerConfig>>,
    challenge: Option<Arc<ServerConfig>>,
    /// The thumbprint of the account's key, while the name has a challenge.
    thumbprint: Option<String>,
}

impl Resolver {
    /// A resolver that follows this node's cluster map.
    pub fn new(runtime: Arc<Runtime>) -> Resolver {
        let loaded = Mutex::default();
        Resolver { runtime, loaded }
    }

    /// The configuration for clients; `None` without a certificate whose key this node can read.
    pub fn serving(&self, name: &str) -> Option<Arc<ServerConfig>> {
        self.load(name)?.serving.clone()
    }

    /// The configuration that answers the name's challenge, while it has one.
    pub fn challenge(&self, name: &str) -> Option<Arc<ServerConfig>> {
        self.load(name)?.challenge.clone()
    }

    /// The answer to an `http-01` request, if this is the token of the name's challenge. The map has
    /// only that answer's digest, which is all that `tls-alpn-01` needs.
    pub fn key_authorization(&self, name: &str, token: &str) -> Option<String> {
        let loaded = self.load(name)?;
        let answer = format!("{token}.{}", loaded.thumbprint.as_ref()?);
        (loaded.host.challenge == Some(Sha256::digest(&answer).into())).then_some(answer)
    }

    fn load(&self, name: &str) -> Option<Arc<Loaded>> {
        let view = self.runtime.view();
        let hosts = &view.map().acme().hosts;
        let (host, mut all) = (hosts.get(name)?, self.loaded.lock());
        if all.get(name).is_none_or(|loaded| loaded.host != *host) {
            let certificate = host.certificate.as_ref();
            let loaded = Loaded {
                host: Arc::clone(host),
                serving: certificate.and_then(|one| config_of(&self.runtime, one).ok()),
                challenge: host.challenge.and_then(|digest| answer(name, &digest).ok()),
                thumbprint: (host.challenge.and(view.map().acme().account.as_ref()))
                    .and_then(|account| thumbprint(&self.runtime, account)),
            };
            all.retain(|name, _| hosts.contains_key(name));
            all.insert(name.to_owned(), Arc::new(loaded));
        }
        all.get(name).cloned()
    }
}

pub(crate) fn config_of(runtime: &Runtime, certificate: &Certificate) -> Result<Arc<ServerConfig>> {
    let key = secrets::open_key(runtime, &certificate.key).context("its key")?;
    let certified = certify(certificate.chain.clone(), key.0)?;
    certified.keys_match()?;
    configure(certified)
}

/// The thumbprint (RFC 7638) of an account's key, which is always on the curve P-256.
fn thumbprint(runtime: &Runtime, account: &Account) -> Option<String> {
    let pair = KeyPair::try_from(secrets::open_key(runtime, &account.key).ok()?.0).ok()?;
    // The first byte says that both coordinates follow.
    let (x, y) = pair.public_key_raw().get(1..)?.split_at_checked(32)?;
    let [x, y] = [x, y].map(|coordinate| BASE64_URL_SAFE_NO_PAD.encode(coordinate));
    let key = format!(r#"{{"crv":"P-256","kty":"EC","x":"{x}","y":"{y}"}}"#);
    Some(BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(key)))
}

/// A self-signed certificate that carries the digest.
fn answer(name: &str, digest: &[u8; 32]) -> Result<Arc<ServerConfig>> {
    let (mut params, pair) = (
        CertificateParams::new([name.to_owned()])?,
        KeyPair::generate()?,
    );
    params.custom_extensions = vec![CustomExtension::new_acme_identifier(digest)];
    let chain = vec![params.self_signed(&pair)?.der().to_vec()];
    configure(certify(chain, pair.serialize_der())?)
}

fn certify(chain: Vec<Vec<u8>>, key: Vec<u8>) -> Result<CertifiedKey> {
    let key = sign::any_supported_type(&PrivateKeyDer::Pkcs8(key.into()))?;
    Ok(CertifiedKey::new(
        chain.into_iter().map(Into::into).collect(),
        key,
    ))
}

/// `with_single_cert` would parse the certificate, and refuse a challenge's critical extension.
fn configure(certified: CertifiedKey) -> Result<Arc<ServerConfig>> {
    let config = ServerConfig::builder_with_provider(vnode_cluster::tls::provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    Ok(Arc::new(config))
}
