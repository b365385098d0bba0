//! The settings of an OpenID Connect provider with which users sign in.

use serde::{Deserialize, Serialize};
use vnode_ring::map::web::{Secret, TOKEN_KEY};

use crate::check_issuer;

const NAME_BYTES_MAX: usize = 32;
const TEXT_BYTES_MAX: usize = 512;

/// The cluster map holds this as JSON.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Provider {
    /// The URL of its issuer.
    pub issuer: String,
    /// The id under which it knows the service.
    pub client_id: String,
    /// The name of the client secret, unless the service is a public client.
    pub secret: Option<String>,
    /// The scopes besides `openid`, separated by spaces.
    pub scopes: String,
    /// How long a user stays signed in.
    pub session_seconds: u32,
}

impl Provider {
    /// Reads and checks the setting of the provider with this name.
    ///
    /// # Errors
    /// Says what is invalid.
    pub fn parse(name: &str, json: &str) -> Result<Provider, String> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_plain) {
            return Err(format!(
                "a provider's name must have 1 to {NAME_BYTES_MAX} letters, digits, - or _"
            ));
        }
        let provider: Provider = serde_json::from_str(json)
            .map_err(|why| format!("the provider {name} cannot be read: {why}"))?;
        check_issuer(&provider.issuer)?;
        let is_text = |text: &str| text.len() <= TEXT_BYTES_MAX && !text.contains(char::is_control);
        let Provider {
            client_id, scopes, ..
        } = &provider;
        if client_id.is_empty() || !is_text(client_id) || !is_text(scopes) {
            return Err(format!(
                "{name} needs a client_id; it and the scopes may each have {TEXT_BYTES_MAX} bytes, \
                 without control characters"
            ));
        }
        if provider.session_seconds == 0 {
            return Err(format!("the session of {name} must last at least a second"));
        }
        match provider.secret.as_deref() {
            Some(TOKEN_KEY) => Err(format!("{TOKEN_KEY} cannot be a provider's secret")),
            Some(secret) => Secret::check_name(secret),
            None => Ok(()),
        }?;
        Ok(provider)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_fixed_and_checked() {
        let json = r#"{"issuer":"https://i","client_id":"c","secret":"S","scopes":"a b","session_seconds":9}"#;
        let provider = Provider::parse("work", json).unwrap();
        assert_eq!(serde_json::to_string(&provider).unwrap(), json);
        assert!(Provider::parse("a/b", json).is_err());
        for (right, wrong) in [
            ("https", "http"),
            (r#""c""#, r#""""#),
            (r#""c""#, r#""c\nd""#),
            ("S", TOKEN_KEY),
            ("9", "0"),
        ] {
            let json = json.replace(right, wrong);
            assert!(Provider::parse("work", &json).is_err(), "{json}");
        }
    }
}
