//! Hashes passwords with Argon2id, and generates tokens.
//!
//! A token has 256 random bits and cannot be guessed, so SHA-256 is enough to store it.

use argon2::{Argon2, PasswordHasher, PasswordVerifier};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest, Sha256};
use vnode_ring::access::SecretHash;

/// The longest password, in bytes.
pub const PASSWORD_BYTES_MAX: usize = 1024;

/// The prefix of every token, which secret scanners can search for. It is followed by the user's
/// name, `_` and the random part.
const TOKEN_PREFIX: &str = "vnode_";
const RANDOM_BYTES: usize = 32;
const SALT_BYTES: usize = 16;

/// Why a secret could not be generated or hashed.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The password is empty or too long.
    #[error("a password must have 1 to {PASSWORD_BYTES_MAX} bytes")]
    Length,
    /// The password looks like an access token.
    #[error("a password must not look like an access token (vnode_USER_SECRET)")]
    LikeToken,
    /// The system could not provide random numbers or memory.
    #[error("cannot generate a secret: {0}")]
    System(String),
}

/// Hashes a password with a new salt. It blocks for some tens of milliseconds and takes 19 MiB.
///
/// # Errors
/// See [`SecretError`].
pub fn hash_password(password: &[u8]) -> Result<SecretHash, SecretError> {
    if !(1..=PASSWORD_BYTES_MAX).contains(&password.len()) {
        return Err(SecretError::Length);
    }
    if user_of_token(password).is_some() {
        return Err(SecretError::LikeToken);
    }
    let hash = Argon2::default().hash_password_with_salt(password, &random::<SALT_BYTES>()?);
    let hash = hash.map_err(|error| SecretError::System(error.to_string()))?;
    Ok(SecretHash(hash.to_string()))
}

/// Checks a password. It costs as much as [`hash_password`].
pub(crate) fn verify_password(password: &[u8], hash: &SecretHash) -> bool {
    Argon2::default()
        .verify_password(password, hash.0.as_str())
        .is_ok()
}

/// Generates a token for a user. Returns the token and the hash to store.
///
/// # Errors
/// Fails if the operating system's random number generator fails.
pub fn new_token(user: &str) -> Result<(String, SecretHash), SecretError> {
    let token = format!("{TOKEN_PREFIX}{user}_{}", random_text()?);
    let hash = digest(&[token.as_bytes()]);
    Ok((token, hash))
}

/// The user name embedded in a token; `None` if `secret` is not a token.
pub(crate) fn user_of_token(secret: &[u8]) -> Option<&str> {
    let rest = str::from_utf8(secret).ok()?.strip_prefix(TOKEN_PREFIX)?;
    let (user, random) = rest.rsplit_once('_')?;
    (random.len() == 2 * RANDOM_BYTES).then_some(user)
}

/// The SHA-256 hash of `parts`. Comparing such hashes, unlike comparing secrets, leaks nothing
/// useful through timing.
pub(crate) fn digest(parts: &[&[u8]]) -> SecretHash {
    let hasher = parts.iter().fold(Sha256::new(), Sha256::chain_update);
    SecretHash(URL_SAFE_NO_PAD.encode(hasher.finalize()))
}

/// Generates a cryptographically random hexadecimal string.
pub(crate) fn random_text() -> Result<String, SecretError> {
    let bytes = random::<RANDOM_BYTES>()?;
    Ok(bytes.map(|byte| format!("{byte:02x}")).concat())
}

#[allow(
    clippy::disallowed_methods,
    reason = "this function never runs in the simulator, so it need not be deterministic"
)]
pub(crate) fn random<const N: usize>() -> Result<[u8; N], SecretError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| SecretError::System(error.to_string()))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_stored_as_a_salted_argon2id_hash() {
        let hash = hash_password(b"correct horse").unwrap();
        assert!(hash.0.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"));
        assert_ne!(hash, hash_password(b"correct horse").unwrap());
        assert!(verify_password(b"correct horse", &hash));
        assert!(!verify_password(b"correct horsE", &hash));
        assert!(!verify_password(b"", &SecretHash(String::new())));
    }

    #[test]
    fn empty_overlong_and_token_shaped_passwords_are_rejected() {
        let (token, _) = new_token("ada").unwrap();
        for password in [&b""[..], &[b'x'; PASSWORD_BYTES_MAX + 1], token.as_bytes()] {
            assert!(hash_password(password).is_err());
        }
    }
}
