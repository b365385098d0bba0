//! Verifies the token of a request.

use std::sync::Arc;

use http::header::{AUTHORIZATION, HeaderMap};
use vnode_access::app::tokens::{self, Expected, TokenError};
use vnode_protocol::app::end_user::{EndUser, own_issuer};

use crate::refusal::Refusal;
use crate::{Site, Web};

impl From<TokenError> for Refusal {
    fn from(error: TokenError) -> Refusal {
        Refusal::unauthorized(error.to_string())
    }
}

/// The JSON Web Token in the `Authorization` header. Other credentials, such as the key of a
/// webhook, are left to the guest.
pub(crate) fn token_of(headers: &HeaderMap) -> Result<Option<&str>, Refusal> {
    let mut values = headers.get_all(AUTHORIZATION).into_iter();
    let (first, None) = (values.next(), values.next()) else {
        return Err(Refusal::invalid(
            "the request has several Authorization headers",
        ));
    };
    let parts = first.and_then(|value| value.to_str().ok()?.split_once(' '));
    let is_bearer = |scheme: &str| {
        ["bearer", "token"]
            .iter()
            .any(|one| one.eq_ignore_ascii_case(scheme))
    };
    let token = parts
        .filter(|(scheme, _)| is_bearer(scheme))
        .map(|(_, token)| token.trim());
    Ok(token.filter(|token| token.split('.').count() == 3))
}

/// The request's end user, encoded as a caller; `None` if the request has no token.
pub(crate) async fn verify(
    web: &Web,
    site: &Site,
    headers: &HeaderMap,
) -> Result<Option<Arc<str>>, Refusal> {
    let Some(token) = token_of(headers)? else {
        return Ok(None);
    };
    let (issuer, service) = (tokens::claimed_issuer(token)?, site.service.name());
    let expect = |audience| Expected {
        issuer: &issuer,
        audience,
        now_ms: web.runtime.clock.now_ms(),
    };
    let verified = if issuer == own_issuer(service) {
        let key = own_key(web, service).await.ok_or(TokenError::UnknownKey)?;
        tokens::verify_own(&key, token, expect(&issuer))?
    } else {
        let audience = site
            .settings
            .issuers
            .get(&issuer)
            .ok_or(TokenError::Issuer)?;
        web.issuers.verify(web, token, expect(audience)).await?
    };
    let user = EndUser {
        issuer: &issuer,
        subject: &verified.subject,
        claims: &verified.claims,
    };
    Ok(Some(user.encode().into()))
}

/// The service's key. Another node may have just created it, so a missing key is awaited briefly.
async fn own_key(web: &Web, service: &str) -> Option<Vec<u8>> {
    const ARRIVES_WITHIN: std::time::Duration = std::time::Duration::from_secs(1);
    let key = || Some(web.runtime.view().map().token_key(service)?.0.clone());
    if let Some(key) = key() {
        return Some(key);
    }
    let mut views = web.runtime.router.views();
    let arrives = views.wait_for(|view| view.map().token_key(service).is_some());
    drop(tokio::time::timeout(ARRIVES_WITHIN, arrives).await);
    key()
}
