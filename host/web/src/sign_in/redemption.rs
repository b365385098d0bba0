//! Exchanges a provider's code for the identity of its user.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::StatusCode;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value};
use vnode::service::Service;
use vnode_access::app::code_flow::Attempt;
use vnode_access::app::tokens::{self, Expected};
use vnode_outbound::{Payload, Request};
use vnode_runtime::router::sessions::client_secret;

use crate::Web;
use crate::issuers::{self, Endpoints};
use crate::provider::Provider;
use crate::refusal::Refusal;

/// The claims that a session takes over. Others, such as `role`, may mean more to the guest.
const CLAIMS: [&str; 5] = [
    "email",
    "email_verified",
    "name",
    "picture",
    "preferred_username",
];
/// A longer claim is left out, so that the token fits into a cookie.
const CLAIM_BYTES_MAX: usize = 512;

/// The guest's log gets the cause.
pub(super) fn failed(cause: String) -> Refusal {
    let message = "signing in with this provider has failed";
    Refusal::new(StatusCode::BAD_GATEWAY, "FETCHFAILED", message).because(cause)
}

fn escaped(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Encodes a query or a form.
pub(super) fn form(pairs: &[(&str, &str)]) -> String {
    let pair = |(name, value): &(&str, &str)| format!("{name}={}", escaped(value));
    Vec::from_iter(pairs.iter().map(pair)).join("&")
}

fn text<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    object.get(name)?.as_str()
}

pub(super) struct Redemption<'a> {
    pub(super) web: &'a Web,
    pub(super) service: &'a Service,
    pub(super) provider: &'a Provider,
    pub(super) attempt: &'a Attempt<'a>,
}

impl Redemption<'_> {
    /// The user's id, and their claims as a JSON object.
    pub(super) async fn identify(
        &self,
        code: &str,
        callback_url: &str,
    ) -> Result<(String, String), Refusal> {
        let (web, provider) = (self.web, self.provider);
        let endpoints = web.issuers.endpoints(web, &provider.issuer).await;
        let endpoints = endpoints.map_err(failed)?;
        let request = self.token_request(&endpoints, code, callback_url);
        let answer = self.send(request.map_err(failed)?).await?;
        let id_token = text(&answer, "id_token");
        let id_token = id_token.ok_or_else(|| failed("the provider sent no ID token".into()))?;
        let expected = Expected {
            issuer: &provider.issuer,
            audience: &provider.client_id,
            now_ms: web.runtime.clock.now_ms(),
        };
        let verifying = web
            .issuers
            .verify(web, &provider.issuer, id_token, expected);
        let (verified, _) = verifying.await?;
        let mut claims: Value = serde_json::from_str(&verified.claims).unwrap_or_default();
        if text(&claims, "nonce") != Some(self.attempt.nonce().as_str())
            || text(&claims, "azp").is_some_and(|party| party != provider.client_id)
        {
            return Err(failed("the ID token belongs to another sign-in".into()));
        }
        // The standard lets a provider keep the claims of scopes out of its ID tokens.
        if claims.get("email").is_none()
            && !provider.scopes.is_empty()
            && let Some((url, access)) = endpoints.user_info.zip(text(&answer, "access_token"))
        {
            let mut request = Request::get(&url);
            request.set_default("authorization", format!("Bearer {access}"));
            claims = self.send(request).await?;
            if text(&claims, "sub") != Some(verified.subject.as_str()) {
                return Err(failed(format!("{url} describes another user")));
            }
        }
        let kept = CLAIMS.into_iter().filter_map(|name| {
            let value = claims.get(name)?;
            (value.to_string().len() <= CLAIM_BYTES_MAX).then(|| (name.to_owned(), value.clone()))
        });
        let id = format!("{}|{}", tokens::claimed_issuer(id_token)?, verified.subject);
        Ok((id, Value::Object(Map::from_iter(kept)).to_string()))
    }

    fn token_request(
        &self,
        endpoints: &Endpoints,
        code: &str,
        callback_url: &str,
    ) -> Result<Request, String> {
        let (url, client_id) = (&endpoints.token, self.provider.client_id.as_str());
        let read = |name: &str| client_secret(&self.web.runtime, self.service, name, url);
        let secret = self.provider.secret.as_deref().map(read).transpose()?;
        let (mut request, verifier) = (Request::get(url), self.attempt.verifier());
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", callback_url),
            ("code_verifier", verifier.as_str()),
        ];
        match secret.as_deref() {
            Some(secret) if endpoints.takes_basic => {
                let pair = format!("{}:{}", escaped(client_id), escaped(secret));
                let credentials = BASE64_STANDARD.encode(pair);
                request.set_default("authorization", format!("Basic {credentials}"));
            }
            Some(secret) => fields.extend([("client_id", client_id), ("client_secret", secret)]),
            None => fields.push(("client_id", client_id)),
        }
        request.set_default("content-type", "application/x-www-form-urlencoded".into());
        request.method = "POST".into();
        request.payload = Payload::Whole(form(&fields).into());
        Ok(request)
    }

    async fn send(&self, request: Request) -> Result<Value, Refusal> {
        let client = self.web.runtime.registry.outbound();
        issuers::send(client, request).await.map_err(failed)
    }
}
