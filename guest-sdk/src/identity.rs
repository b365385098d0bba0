//! End users, their passwords and tokens, and the service's secrets. Needs the feature `app`.
//!
//! The host verifies the token of each web request. The guest decides what its user may do.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::app::values::decode_reply;
use crate::app_bindings::exports::vnode::host::app::{Call, Token};
use crate::bindings::vnode::host::request;
use crate::context::source;
use crate::procedure::Pending;
use crate::store::defer_if_batched;
use crate::{Error, Result, json, resp};

/// The user whose token came with the request.
#[derive(Clone, Debug)]
pub struct User(request::User);

/// The signed-in user, or else an `UNAUTHORIZED` error. The commands that a procedure calls see its
/// user. Timers, messages and clients of the RESP and admin ports have none.
pub fn user() -> Result<User> {
    optional_user()?.ok_or_else(|| Error::unauthorized("sign in first"))
}

/// The signed-in user, if there is one.
pub fn optional_user() -> Result<Option<User>> {
    defer_if_batched()?;
    Ok(source::signed_in_user().map(User))
}

impl User {
    /// Identifies the user among those of all issuers. It is the subject of a token that this
    /// service has signed, and `issuer|subject` for any other.
    pub fn id(&self) -> String {
        match self.0.is_own {
            true => self.0.subject.clone(),
            false => format!("{}|{}", self.0.issuer, self.0.subject),
        }
    }

    /// The token's `sub` claim. Another issuer may use the same for another user, so store
    /// [`id`](Self::id) instead.
    pub fn subject(&self) -> &str {
        &self.0.subject
    }

    /// The token's `iss` claim.
    pub fn issuer(&self) -> &str {
        &self.0.issuer
    }

    /// The token's claims, decoded as a `T`.
    pub fn claims<T: DeserializeOwned>(&self) -> Result<T> {
        json::decode(self.0.claims.as_bytes())
    }
}

/// Hashes a password of 1 to 1024 bytes with Argon2id and a new salt.
pub fn hash_password(password: impl Into<String>) -> Pending<String> {
    Pending::new(Ok(Call::HashPassword(password.into())), decode_reply)
}

/// Whether a password has this hash. Pass `None` for an unknown account: the answer is then false,
/// but takes as long, so that the time does not reveal which accounts exist.
pub fn verify_password(password: impl Into<String>, hash: Option<&str>) -> Pending<bool> {
    let call = Call::VerifyPassword((password.into(), hash.map(str::to_owned)));
    Pending::new(Ok(call), decode_reply)
}

/// Signs a token with which a client is signed in as `subject`, which must not contain `|`.
pub fn sign_token(subject: impl ToString, lifetime: Duration) -> Pending<String> {
    sign_token_with(subject, lifetime, &serde_json::Map::new())
}

/// Like [`sign_token`], with further claims. The client can read them.
pub fn sign_token_with(
    subject: impl ToString,
    lifetime: Duration,
    claims: &impl Serialize,
) -> Pending<String> {
    let token = |claims: Vec<u8>| Token {
        subject: subject.to_string(),
        claims: String::from_utf8_lossy(&claims).into_owned(),
        lifetime_seconds: u32::try_from(lifetime.as_secs()).unwrap_or(u32::MAX),
    };
    Pending::new(
        json::encode(claims).map(token).map(Call::SignToken),
        decode_reply,
    )
}

/// Signs the user with this [id](User::id) out everywhere, by revoking the tokens that they have
/// now. A token that is signed after this call has returned is valid.
pub fn revoke_tokens(id: impl ToString) -> Pending<()> {
    let call = crate::effects::Call::new("SESSION.REVOKE").arg(id.to_string());
    Pending::json(Ok(call))
}

/// The HMAC-SHA256 of a message, with the secret that `host secret set` has stored under this name.
pub fn hmac(secret: &str, message: impl AsRef<[u8]>) -> Pending<Vec<u8>> {
    let decode = |result: &[u8]| Ok(resp::read(result)?.as_bytes().unwrap_or_default().to_vec());
    Pending::new(
        Ok(Call::Hmac((secret.into(), message.as_ref().into()))),
        decode,
    )
}

/// Whether `mac` is the [`hmac()`] of a message. The comparison takes constant time.
pub fn verify_hmac(
    secret: &str,
    message: impl AsRef<[u8]>,
    mac: impl AsRef<[u8]>,
) -> Pending<bool> {
    let call = Call::VerifyHmac((secret.into(), message.as_ref().into(), mac.as_ref().into()));
    Pending::new(Ok(call), decode_reply)
}

/// Like [`verify_hmac`], for a signature in hexadecimal digits, as most webhooks send it.
pub fn verify_hmac_hex(secret: &str, message: impl AsRef<[u8]>, hex: &str) -> Pending<bool> {
    verify_hmac(secret, message, crate::hex::decode(hex).unwrap_or_default())
}
