//! The cluster's ACME account, and the certificates of its host names.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::ClusterMap;
use super::apps::Ciphertext;
use super::web::Secret;

/// A private key in PKCS #8.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PrivateKey {
    /// In a cluster that does not encrypt its secrets.
    Plain(Secret),
    /// Encrypted like a secret.
    Encrypted(Ciphertext),
}

impl PrivateKey {
    pub(super) fn is_plain(&self) -> bool {
        matches!(self, PrivateKey::Plain(_))
    }
}

/// An account with an ACME server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The URL of the server's directory.
    pub directory: String,
    /// The URL that identifies the account.
    pub url: String,
    /// The key that signs its requests.
    pub key: PrivateKey,
}

/// A certificate for one host name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// The directory of the server that issued it.
    pub directory: String,
    /// The certificate and then its issuers, in DER.
    pub chain: Vec<Vec<u8>>,
    /// Its key.
    pub key: PrivateKey,
    /// The start of its validity.
    pub from_ms: u64,
    /// The end of its validity.
    pub until_ms: u64,
}

/// The orders that have failed since a name last got a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failures {
    /// Their number.
    pub count: u32,
    /// When the last one failed.
    pub at_ms: u64,
    /// Its error.
    pub why: String,
}

/// The state of one host name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    /// Its latest certificate.
    pub certificate: Option<Certificate>,
    /// The digest that answers the challenge of an order under way (RFC 8737).
    pub challenge: Option<[u8; 32]>,
    /// Why it has no newer certificate.
    pub failures: Option<Failures>,
}

/// All that the nodes share about ACME.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acme {
    /// The account that orders the certificates.
    pub account: Option<Account>,
    /// The host names, in lower case.
    pub hosts: BTreeMap<String, Arc<Host>>,
}

/// A change of [`Acme`]. New variants go at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AcmeEvent {
    /// Replaces the account.
    Registered(Account),
    /// The server is about to check that the cluster serves this name.
    Challenged(String, [u8; 32]),
    /// An order for this name has succeeded.
    Issued(String, Certificate),
    /// An order for this name has failed with this error, at this time.
    Failed(String, String, u64),
    /// Forgets a name.
    Dropped(String),
    /// Encrypts the key at this position in [`Acme::keys`]. Ignored at any other epoch than this.
    KeyEncrypted(usize, Ciphertext, u64),
}

impl Acme {
    /// All private keys.
    pub fn keys(&self) -> impl Iterator<Item = &PrivateKey> {
        let certificates = self.hosts.values().flat_map(|host| &host.certificate);
        (self.account.iter().map(|one| &one.key)).chain(certificates.map(|one| &one.key))
    }

    fn keys_mut(&mut self) -> impl Iterator<Item = &mut PrivateKey> {
        let certificates = self
            .hosts
            .values_mut()
            .flat_map(|one| &mut Arc::make_mut(one).certificate);
        (self.account.iter_mut().map(|one| &mut one.key))
            .chain(certificates.map(|one| &mut one.key))
    }

    fn host_mut(&mut self, name: String) -> &mut Host {
        Arc::make_mut(self.hosts.entry(name).or_default())
    }

    pub(super) fn apply(&mut self, event: AcmeEvent, epoch: u64) {
        match event {
            AcmeEvent::Registered(account) => self.account = Some(account),
            AcmeEvent::Challenged(name, digest) => self.host_mut(name).challenge = Some(digest),
            AcmeEvent::Issued(name, certificate) => {
                *self.host_mut(name) = Host {
                    certificate: Some(certificate),
                    ..Host::default()
                };
            }
            AcmeEvent::Failed(name, why, at_ms) => {
                let host = self.host_mut(name);
                let count = host
                    .failures
                    .as_ref()
                    .map_or(1, |all| all.count.saturating_add(1));
                (host.challenge, host.failures) = (None, Some(Failures { count, at_ms, why }));
            }
            AcmeEvent::Dropped(name) => drop(self.hosts.remove(&name)),
            AcmeEvent::KeyEncrypted(position, encrypted, read_at) => {
                if let Some(key) = self.keys_mut().nth(position).filter(|_| read_at == epoch) {
                    *key = PrivateKey::Encrypted(encrypted);
                }
            }
        }
    }
}

impl ClusterMap {
    /// The account and the certificates from ACME.
    #[doc(hidden)]
    #[must_use]
    pub fn acme(&self) -> &Acme {
        &self.level4.acme
    }
}
