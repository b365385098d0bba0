//! Fetches and caches the public keys of OpenID Connect issuers.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{StatusCode, Uri};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;
use ureq::Agent;
use ureq::tls::TlsConfig;
use vnode_access::app::tokens::{Expected, KeySet, TokenError, Verified};

use crate::Web;
use crate::refusal::Refusal;

/// Older keys are fetched again in the background, so that a withdrawn key stops working.
const FRESH_FOR: Duration = Duration::from_secs(60);
/// How long keys are used while their issuer cannot be reached.
const USABLE_FOR: Duration = Duration::from_secs(3600);
/// The least time between two fetches, however many tokens name an unknown key.
const FETCH_EVERY: Duration = Duration::from_secs(1);
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const DOCUMENT_BYTES_MAX: u64 = 256 << 10;

/// Checks that keys may be fetched from a URL: it must use HTTPS, unless it is on loopback.
///
/// # Errors
/// Says what a valid URL looks like.
pub fn check_issuer(url: &str) -> Result<(), String> {
    let uri = url
        .parse::<Uri>()
        .ok()
        .filter(|_| url.len() <= 512 && !url.contains(['@', '#', '|']));
    let is_loopback = |host: &str| {
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
        host == "localhost" || address.is_ok_and(|address| address.is_loopback())
    };
    match uri
        .as_ref()
        .and_then(|uri| uri.scheme_str().zip(uri.host()))
    {
        Some(("https", _)) => Ok(()),
        Some(("http", host)) if is_loopback(host) => Ok(()),
        _ => Err(format!(
            "{url:.80?} is not a valid issuer URL; it must start with https://, or with http:// \
             for a loopback address"
        )),
    }
}

/// The issuers that tokens have named, by URL. Only trusted ones get here.
#[derive(Default)]
pub(crate) struct Issuers(Mutex<BTreeMap<String, Arc<Issuer>>>);

#[derive(Default)]
struct Issuer {
    state: Mutex<State>,
    /// Held during a fetch, and while that waits for its turn.
    fetching: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct State {
    /// The keys, and when they were fetched.
    keys: Option<(Arc<KeySet>, Instant)>,
    /// When the last fetch began.
    attempted: Option<Instant>,
    failure: Option<String>,
}

impl Issuers {
    pub(crate) fn failures(&self) -> Vec<(String, String)> {
        let failure = |(url, issuer): (&String, &Arc<Issuer>)| {
            Some((url.clone(), issuer.state.lock().failure.clone()?))
        };
        self.0.lock().iter().filter_map(failure).collect()
    }

    /// Verifies a token of `expected.issuer`. An unknown key makes it fetch the keys again.
    pub(crate) async fn verify(
        &self,
        web: &Web,
        token: &str,
        expected: Expected<'_>,
    ) -> Result<Verified, Refusal> {
        let (url, arrived) = (expected.issuer, Instant::now());
        let issuer = Arc::clone(self.0.lock().entry(url.to_owned()).or_default());
        let refresh = |turn| {
            web.control
                .spawn(Arc::clone(&issuer).refresh(url.to_owned(), arrived, turn))
        };
        if let Some((keys, fetched)) = issuer.usable_keys() {
            if fetched.elapsed() > FRESH_FOR
                && let Ok(turn) = Arc::clone(&issuer.fetching).try_lock_owned()
            {
                refresh(turn);
            }
            match keys.verify(token, expected) {
                Err(TokenError::UnknownKey) => {}
                verified => return Ok(verified?),
            }
        }
        drop(refresh(Arc::clone(&issuer.fetching).lock_owned().await).await);
        match issuer.usable_keys() {
            Some((keys, _)) => Ok(keys.verify(token, expected)?),
            None => {
                let message = "the keys of the token's issuer cannot be fetched";
                Err(Refusal::new(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "TRYAGAIN",
                    message,
                ))
            }
        }
    }
}

impl Issuer {
    fn usable_keys(&self) -> Option<(Arc<KeySet>, Instant)> {
        let keys = self.state.lock().keys.clone();
        keys.filter(|(_, fetched)| fetched.elapsed() < USABLE_FOR)
    }

    /// Fetches the keys, unless a fetch has begun since `wanted`.
    async fn refresh(
        self: Arc<Self>,
        url: String,
        wanted: Instant,
        _turn: tokio::sync::OwnedMutexGuard<()>,
    ) {
        let attempted = self.state.lock().attempted;
        match attempted {
            Some(attempted) if attempted >= wanted => return,
            Some(attempted) => tokio::time::sleep_until(attempted + FETCH_EVERY).await,
            None => {}
        }
        self.state.lock().attempted = Some(Instant::now());
        let fetched = vnode_runtime::blocking::run_blocking(move || fetch_keys(&url)).await;
        let mut state = self.state.lock();
        match fetched.unwrap_or_else(|error| Err(error.to_string())) {
            Ok(keys) => {
                (state.keys, state.failure) = (Some((Arc::new(keys), Instant::now())), None)
            }
            Err(why) => state.failure = Some(why),
        }
    }
}

/// Follows OpenID Connect Discovery to the issuer's keys. Blocks the thread.
fn fetch_keys(issuer: &str) -> Result<KeySet, String> {
    let ring = rustls::crypto::ring::default_provider().into();
    let tls = TlsConfig::builder().unversioned_rustls_crypto_provider(ring);
    let config = Agent::config_builder()
        .tls_config(tls.build())
        .max_redirects(0)
        .proxy(None)
        .timeout_global(Some(FETCH_TIMEOUT));
    let agent = Agent::new_with_config(config.build());
    let get = |url: &str| -> Result<Value, String> {
        let body = agent.get(url).call().and_then(|mut response| {
            response
                .body_mut()
                .with_config()
                .limit(DOCUMENT_BYTES_MAX)
                .read_to_vec()
        });
        let body = body.map_err(|error| format!("{url}: {error}"))?;
        serde_json::from_slice(&body).map_err(|_| format!("{url} does not answer with JSON"))
    };
    let base = issuer.trim_end_matches('/');
    let discovery = get(&format!("{base}/.well-known/openid-configuration"))?;
    let text = |name| discovery.get(name).and_then(Value::as_str);
    if text("issuer") != Some(issuer) {
        return Err("its discovery document names another issuer; the URLs must be equal".into());
    }
    let keys_url = text("jwks_uri").ok_or("its discovery document has no jwks_uri")?;
    check_issuer(keys_url)?;
    if issuer.starts_with("https:") && !keys_url.starts_with("https:") {
        return Err("its jwks_uri does not use HTTPS".into());
    }
    KeySet::parse(&get(keys_url)?).ok_or_else(|| format!("{keys_url} is not a key set"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_allowed_only_on_loopback() {
        for url in [
            "https://id.example/realm",
            "http://127.0.0.1:9",
            "http://[::1]:9",
        ] {
            assert_eq!(check_issuer(url), Ok(()));
        }
        for url in [
            "http://id.example",
            "http://localhost@id.example",
            "vnode:shop",
            "id.example",
        ] {
            assert!(check_issuer(url).is_err(), "{url}");
        }
    }
}
