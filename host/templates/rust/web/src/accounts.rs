//! Signing up, in and out, and resetting a password. A user's id is their email address.

use std::time::Duration;

use guest_sdk::app::prelude::*;
use guest_sdk::store::Lifetime;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::mail::Mailer;

const SESSION_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3600);
const RESET_MINUTES: u64 = 15;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Session {
    pub email: String,
    pub token: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Login {
    /// `None` while the account is locked.
    hash: Option<String>,
}

record!(Login in "login", (), |_login| ());

entity! {
    /// One user's login. During a reset, the entity's own key holds the digest of the code.
    #[key = "account:"]
    pub struct Account(String);

    impl Account {
        /// Create the account
        #[write(internal, sensitive)]
        fn register(&self, hash: String) -> Result<()> {
            if self.login()?.is_some() {
                return Err(Error::conflict("this address already has an account"));
            }
            self.set_password(hash)
        }

        /// The hash of the password, if there is one
        #[read(internal)]
        fn password_hash(&self) -> Result<Option<String>> {
            Ok(self.login()?.and_then(|login| login.hash))
        }

        /// Mail a reset link, unless the last one is still valid
        #[write(internal)]
        fn start_reset(&self) -> Result<()> {
            let mailer = Mailer::from_config()?;
            if store::get(self.key())?.is_some() {
                return Ok(());
            }
            // An unknown address gets this write too, so that its answer is no quicker.
            let code = format!("{:016x}{:016x}", context::random(), context::random());
            let lifetime = Lifetime::Until(context::now_ms() + RESET_MINUTES * 60_000);
            store::put_for(self.key(), digest(&code), lifetime)?;
            if self.login()?.is_none() {
                return Ok(());
            }
            let link = format!("{}/#reset/{}/{code}", mailer.app_url, self.0);
            let text = format!("Choose a new password within {RESET_MINUTES} minutes: {link}");
            mailer.send(&self.0, "Reset your password", &text)
        }

        /// Stop accepting the old password
        #[write(internal, sensitive)]
        fn lock(&self, code: String) -> Result<()> {
            self.check_code(&code)?;
            self.table()?.put(&Login { hash: None })?;
            Ok(())
        }

        /// Set the new password, which uses up the code
        #[write(internal, sensitive)]
        fn finish_reset(&self, code: String, hash: String) -> Result<()> {
            self.check_code(&code)?;
            self.set_password(hash)
        }
    }
}

impl Account {
    /// The address becomes part of keys and links, so it must not contain `{`, `|` or `/`.
    fn of(email: &str) -> Result<Account> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.+'-".contains(c);
        let is_part = |part: &str| (1..=100).contains(&part.len()) && part.chars().all(is_allowed);
        if !email.split_once('@').is_some_and(|(name, host)| is_part(name) && is_part(host)) {
            return Err(Error::invalid("enter a valid email address"));
        }
        Ok(Account(email.to_lowercase()))
    }

    fn login(&self) -> Result<Option<Login>> {
        self.table::<Login>()?.get(&())
    }

    fn set_password(&self, hash: String) -> Result<()> {
        self.table()?.put(&Login { hash: Some(hash) })?;
        store::delete(self.key())?;
        Ok(())
    }

    fn check_code(&self, code: &str) -> Result<()> {
        if store::get(self.key())?.as_deref() != Some(digest(code).as_bytes()) {
            return Err(Error::forbidden("this link has expired or was already used"));
        }
        Ok(())
    }
}

procedures! {
    pub const PROCEDURES;

    /// Create an account, and sign in
    #[procedure(anonymous, sensitive)]
    pub async fn sign_up(email: String, password: String) -> Result<Session> {
        let account = Account::of(&email)?;
        account.register(hash_new_password(password).await?).await?;
        start_session(account.0).await
    }

    /// Sign in with a password
    #[procedure(anonymous, sensitive)]
    pub async fn sign_in(email: String, password: String) -> Result<Session> {
        let account = Account::of(&email)?;
        let hash = account.password_hash().await?;
        if !identity::verify_password(password, hash.as_deref()).await? {
            return Err(Error::unauthorized("the address or the password is wrong"));
        }
        start_session(account.0).await
    }

    /// Sign out on all devices
    #[procedure(public)]
    pub async fn sign_out() -> Result<()> {
        identity::revoke_tokens(identity::user()?.id()).await
    }

    /// Mail a reset link, without telling whether the account exists
    #[procedure(anonymous)]
    pub async fn request_reset(email: String) -> Result<()> {
        Account::of(&email)?.start_reset().await
    }

    /// Set a password with the code of a reset link, and end all other sessions
    #[procedure(anonymous, sensitive)]
    pub async fn reset_password(email: String, code: String, password: String) -> Result<Session> {
        let account = Account::of(&email)?;
        let hash = hash_new_password(password).await?;
        // In this order, no old session outlives the change. If a step fails, the link still works.
        account.lock(&code).await?;
        identity::revoke_tokens(&account.0).await?;
        account.finish_reset(code, hash).await?;
        start_session(account.0).await
    }
}

async fn start_session(email: String) -> Result<Session> {
    let token = identity::sign_token(&email, SESSION_LIFETIME).await?;
    Ok(Session { email, token })
}

async fn hash_new_password(password: String) -> Result<String> {
    if !(8..=256).contains(&password.chars().count()) {
        return Err(Error::invalid("a password has 8 to 256 characters"));
    }
    identity::hash_password(password).await
}

fn digest(code: &str) -> String {
    Sha256::digest(code).iter().map(|byte| format!("{byte:02x}")).collect()
}
