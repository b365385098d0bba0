//! Client credentials, as given through RESP, HTTP or environment variables.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::secret;

/// The user name assumed when a client sends `AUTH password` without one, as in Redis.
const DEFAULT_USER: &str = "default";

/// A user's name, and a password or token. The secret is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    user: String,
    secret: Vec<u8>,
}

impl Credentials {
    /// The environment variables that [`from_environment`](Self::from_environment) reads.
    pub const VARIABLES: [&str; 3] = ["VNODE_USER", "VNODE_PASSWORD", "VNODE_TOKEN"];

    /// Creates credentials from a password or a token. If `user` is `None`, the user name is taken
    /// from the token, or is `default` for a password.
    pub fn new(user: Option<&[u8]>, secret: &[u8]) -> Credentials {
        let user = user.filter(|user| !user.is_empty());
        let user = match user {
            Some(user) => String::from_utf8_lossy(user).into_owned(),
            None => secret::user_of_token(secret)
                .unwrap_or(DEFAULT_USER)
                .to_owned(),
        };
        let secret = secret.to_vec();
        Credentials { user, secret }
    }

    /// Reads `VNODE_TOKEN`, or else `VNODE_USER` and `VNODE_PASSWORD`.
    pub fn from_environment() -> Option<Credentials> {
        let [user, password, token] = Self::VARIABLES.map(|name| {
            let value = std::env::var_os(name).filter(|value| !value.is_empty());
            value.map(std::ffi::OsString::into_encoded_bytes)
        });
        match token {
            // Trim whitespace, because a token read from a file usually ends with a newline.
            Some(token) => Some(Credentials::new(None, token.trim_ascii())),
            None => Some(Credentials::new(user.as_deref(), &password?)),
        }
    }

    /// Parses the value of an `Authorization` header with the Basic or the Bearer scheme.
    pub fn from_header(value: &[u8]) -> Option<Credentials> {
        let (scheme, rest) = split_at_first(value, b' ')?;
        if scheme.eq_ignore_ascii_case(b"bearer") {
            return Some(Credentials::new(None, rest.trim_ascii()));
        }
        let pair = scheme.eq_ignore_ascii_case(b"basic").then_some(rest)?;
        let pair = STANDARD.decode(pair.trim_ascii()).ok()?;
        let (user, secret) = split_at_first(&pair, b':')?;
        Some(Credentials::new(Some(user), secret))
    }

    /// The value of an `Authorization` header.
    pub fn to_header(&self) -> String {
        let pair = [self.user.as_bytes(), b":", &self.secret].concat();
        format!("Basic {}", STANDARD.encode(pair))
    }

    /// The user name that the client supplied. It has not been verified.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// The password or token.
    pub fn secret(&self) -> &[u8] {
        &self.secret
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials(..)")
    }
}

fn split_at_first(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let mut parts = bytes.splitn(2, |byte| *byte == separator);
    parts.next().zip(parts.next())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_with_arbitrary_bytes_round_trips_through_an_authorization_header() {
        let credentials = Credentials::new(Some(b"ada"), b"a:b \xff");
        let header = credentials.to_header();
        assert_eq!(
            Credentials::from_header(header.as_bytes()),
            Some(credentials)
        );
    }

    #[test]
    fn credentials_without_a_user_name_take_the_name_from_the_token() {
        let (token, _) = secret::new_token("ada_1").unwrap();
        let header = format!("bEARER  {token}");
        let credentials = Credentials::from_header(header.as_bytes()).unwrap();
        assert_eq!(
            (credentials.user(), credentials.secret()),
            ("ada_1", token.as_bytes())
        );
        assert_eq!(Credentials::new(None, b"a password").user(), "default");
    }

    #[test]
    fn malformed_or_unsupported_authorization_headers_yield_no_credentials() {
        for header in ["", "Basic", "Basic !", "Basic YWRh", "Digest YTpi"] {
            assert_eq!(
                Credentials::from_header(header.as_bytes()),
                None,
                "{header}"
            );
        }
    }
}
