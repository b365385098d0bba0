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

/// The users of the cluster. Without any, access control is off.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Users {
    /// Ordered by name.
    pub users: Vec<User>,
}

/// One user.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct User {
    /// Case matters.
    pub name: String,
    /// `read`, `write`, `deploy` or `admin`. Each includes the ones before it.
    pub role: String,
    /// The services that it may use; all if empty.
    pub services: Vec<String>,
    /// The prefixes of the keys that it may use; all keys if empty.
    pub prefixes: Vec<String>,
    /// The prefixes of the channels that it may use; if empty, those of its keys.
    pub channels: Vec<String>,
    /// How many tokens it has.
    pub tokens: usize,
}

/// A new user, or a change to one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct UserRequest {
    /// Required for a new user, and only there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Required for a new user. In a change, it replaces the role and all three limits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The services that it may use; all if empty.
    pub services: Vec<String>,
    /// The prefixes of the keys that it may use; all keys if empty.
    pub prefixes: Vec<String>,
    /// The prefixes of the channels that it may use; if empty, those of its keys.
    pub channels: Vec<String>,
    /// Required for a new user.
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
    /// The members that have not confirmed the change, and apply it once they hear of it.
    pub unconfirmed: Vec<String>,
    /// What this node leaves open all the same.
    pub warnings: Vec<String>,
}

/// The query of a removal.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct RemoveUserQuery {
    /// Allow the last user to be removed, which turns access control off.
    pub disable_access_control: bool,
}

/// The query of a revocation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct RevokeQuery {
    /// How many of the newest tokens stay valid.
    pub keep: u8,
}

/// A login to the dashboard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Login {
    /// It may be empty with a token.
    pub user: String,
    /// The password, or a token.
    pub password: Secret,
}

/// Who a client is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Session {
    /// Whether the cluster has users.
    pub access_control: bool,
    /// Null unless the client is logged in.
    pub user: Option<String>,
    /// The user's role.
    pub role: Option<String>,
}
