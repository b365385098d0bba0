//! Users, tokens and logins.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// A password or a token.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// The users of the cluster. Access control is off if there are no users.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Users {
    /// The users, ordered by name.
    pub users: Vec<User>,
}

/// One user.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct User {
    /// The user's name, which is case-sensitive.
    pub name: String,
    /// The user's role: `read`, `write`, `deploy` or `admin`. Each role includes the rights of the
    /// roles listed before it.
    pub role: String,
    /// The services that the user may use; all if empty.
    pub services: Vec<String>,
    /// The key prefixes that the user may use; all keys if empty.
    pub prefixes: Vec<String>,
    /// The channel prefixes that the user may use; if empty, the key prefixes apply.
    pub channels: Vec<String>,
    /// The number of tokens that the user has.
    pub tokens: usize,
}

/// A new user, or a change to one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct UserRequest {
    /// The user's name. Required for a new user, and not allowed in a change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The user's role. Required for a new user. If it is given for an existing user, `services`,
    /// `prefixes` and `channels` are replaced as well.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The services that the user may use; all if empty.
    pub services: Vec<String>,
    /// The key prefixes that the user may use; all keys if empty.
    pub prefixes: Vec<String>,
    /// The channel prefixes that the user may use; if empty, the key prefixes apply.
    pub channels: Vec<String>,
    /// The user's password. Required for a new user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
}

/// The outcome of a change to a user.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct UserChanged {
    /// The user's name.
    pub name: String,
    /// The new token, which is shown only this once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<Secret>,
    /// Whether the cluster has users now.
    pub access_control: bool,
    /// The members that have not confirmed the change. They apply it when they receive it.
    pub unconfirmed: Vec<String>,
    /// One warning for each way in which this node can be accessed without credentials.
    pub warnings: Vec<String>,
}

/// The query of a request that removes a user.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct RemoveUserQuery {
    /// Allow the last user to be removed, which turns access control off.
    pub disable_access_control: bool,
}

/// The query of a request that revokes tokens.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct RevokeQuery {
    /// The number of the user's newest tokens to keep. Older tokens are revoked.
    pub keep: u8,
}

/// A login to the dashboard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Login {
    /// The user's name; may be empty when logging in with a token.
    pub user: String,
    /// The password, or a token.
    pub password: Secret,
}

/// The login state of a client.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Session {
    /// Whether the cluster has users.
    pub access_control: bool,
    /// The name of the logged-in user; null if the client is not logged in.
    pub user: Option<String>,
    /// The user's role.
    pub role: Option<String>,
}
