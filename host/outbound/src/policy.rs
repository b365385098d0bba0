//! Decides whether a request may be sent, and fills in its secrets.

use vnode_protocol::app::request_options::SECRET_HEADER;

use crate::Headers;

/// Followed by a secret's name, the configuration key that lists the URL prefixes which may get it.
pub const SECRET_URLS: &str = "vnode:secret-urls:";

/// What a sender may reach. The answers may change at any time.
pub trait Policy: Sync {
    /// Whether a URL may be requested.
    fn allows(&self, url: &str) -> bool;

    /// Whether the secret of this name may be sent to an allowed URL.
    fn allows_secret(&self, name: &str, url: &str) -> bool;

    /// The value of a secret, or why it cannot be used.
    fn secret(&self, name: &str) -> Result<String, String>;
}

/// The policy for the host's own requests. It allows the URLs that pass a check, and has no
/// secrets.
pub struct WithoutSecrets(pub fn(&str) -> bool);

impl Policy for WithoutSecrets {
    fn allows(&self, url: &str) -> bool {
        self.0(url)
    }

    fn allows_secret(&self, _: &str, _: &str) -> bool {
        false
    }

    fn secret(&self, _: &str) -> Result<String, String> {
        Err("the host's own requests have no secrets".into())
    }
}

/// Why a policy refuses a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// The URL is not allowed. Its query is left out, because that may hold a credential.
    #[error("{0:.200} is not on the service's HTTP allowlist; see `host service set --allow-http`")]
    Url(String),
    /// A secret is restricted to other URLs.
    #[error("the secret {name} may not be sent to this URL; see the setting {SECRET_URLS}{name}")]
    Restricted {
        /// The secret's name.
        name: String,
    },
    /// The secret of this name cannot be used, for this reason.
    #[error("{1}")]
    Secret(String, String),
}

/// Checks one hop of a request, and returns the headers to send.
pub fn authorize(
    policy: &dyn Policy,
    url: &str,
    headers: &[(String, String)],
) -> Result<Headers, Denial> {
    if !policy.allows(url) {
        return Err(Denial::Url(url.split('?').next().unwrap_or(url).into()));
    }
    let fill = |(name, value): &(String, String)| {
        let Some(name) = name.strip_prefix(SECRET_HEADER) else {
            return Ok((name.clone(), value.clone()));
        };
        let (key, lead) = value.split_once(' ').unwrap_or((value, ""));
        if !policy.allows_secret(key, url) {
            return Err(Denial::Restricted { name: key.into() });
        }
        match policy.secret(key) {
            Ok(secret) => Ok((name.to_owned(), format!("{lead}{secret}"))),
            Err(why) => Err(Denial::Secret(format!("{key:.64}"), why)),
        }
    };
    headers.iter().map(fill).collect()
}
