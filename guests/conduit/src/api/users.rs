//! Signing up, signing in, and the user's own account.

use std::time::Duration;

use guest_sdk::app::prelude::*;
use serde::Deserialize;
use serde_json::json;

use super::{unwrap, wrap};
use crate::entities::Accounts;
use crate::entities::accounts::{Account, Change};

const SIGNED_IN_FOR: Duration = Duration::from_secs(7 * 24 * 3600);

#[derive(Deserialize)]
struct Credentials {
    #[serde(default)]
    username: String,
    email: String,
    password: String,
}

pub(crate) async fn register(request: Request) -> Result<Response> {
    let Credentials { username, email, password } = unwrap(&request, "user")?;
    let hash = identity::hash_password(password).await?;
    let account = Account::open(username, email, hash).await?;
    let token = identity::sign_token(account.id, SIGNED_IN_FOR).await?;
    Ok(respond(account, &token)?.with_status(201))
}

pub(crate) async fn login(request: Request) -> Result<Response> {
    let Credentials { email, password, .. } = unwrap(&request, "user")?;
    if password.is_empty() {
        return Err(Error::invalid("password can't be blank"));
    }
    let account = Accounts.account_by_email(email).await?;
    let hash = account.as_ref().map(|account| account.password_hash.as_str());
    let is_right = identity::verify_password(password, hash).await?;
    let account = account.filter(|_| is_right);
    let account = account.ok_or_else(|| Error::unauthorized("email or password is invalid"))?;
    let token = identity::sign_token(account.id, SIGNED_IN_FOR).await?;
    respond(account, &token)
}

pub(crate) async fn current(request: Request) -> Result<Response> {
    respond(Accounts.own_account().await?, token_of(&request))
}

pub(crate) async fn update(request: Request) -> Result<Response> {
    #[derive(Deserialize)]
    struct Update {
        password: Option<String>,
        #[serde(flatten)]
        change: Change,
    }
    let Update { password, change } = unwrap(&request, "user")?;
    // A settings form sends a blank password to keep the old one.
    let password = password.filter(|password| !password.is_empty());
    let hash = join_all(password.map(identity::hash_password)).await?.pop();
    let has_new_password = hash.is_some();
    let account = Accounts.own_account().await?.change(change, hash).await?;
    if !has_new_password {
        return respond(account, token_of(&request));
    }
    identity::revoke_tokens(account.id).await?;
    let token = identity::sign_token(account.id, SIGNED_IN_FOR).await?;
    respond(account, &token)
}

/// The request's own token. Answering with a new one would let a stolen token live forever.
fn token_of(request: &Request) -> &str {
    request.header("authorization").and_then(|value| value.rsplit(' ').next()).unwrap_or_default()
}

fn respond(Account { email, profile, .. }: Account, token: &str) -> Result<Response> {
    let user = json!({
        "email": email,
        "token": token,
        "username": profile.username,
        "bio": profile.bio,
        "image": profile.image,
    });
    wrap("user", user)
}
