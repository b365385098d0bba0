//! The routes for users, tokens and logins.

use crate::users::{Login, RemoveUserQuery, RevokeQuery, Session, UserChanged, UserRequest, Users};

routes! {

tag "users";
{user} as String: "The name of the user";

/// List users
GET "/v1/users" needs Cluster(Admin);
fn list_users() -> Users {
    200: "The users, without their secrets",
}

/// Add a user
///
/// The first user must be an admin. Adding the first user turns access control on.
POST "/v1/users" needs Cluster(Admin);
fn add_user() body(UserRequest) -> UserChanged {
    200: "The user exists",
    409: "The user name is already in use, or not all members have been upgraded",
    422: "A field is missing or invalid",
}

/// Remove a user
///
/// The user's connections are closed. The workflows that it has started continue.
DELETE "/v1/users/{user}" needs Cluster(Admin);
fn remove_user(user) query(RemoveUserQuery) -> UserChanged {
    200: "The user is removed",
    404: "The user does not exist",
    409: "The change would leave the cluster without an admin",
}

/// Change the role, the limits or the password of a user
///
/// The connections that the change affects are closed.
PATCH "/v1/users/{user}" needs Cluster(Admin);
fn change_user(user) body(UserRequest) -> UserChanged {
    200: "The user is changed",
    404: "The user does not exist",
    409: "The change would leave the cluster without an admin",
    422: "A field is invalid",
}

/// Issue a token
///
/// The token has the rights of its user until it is revoked.
POST "/v1/users/{user}/tokens" needs Cluster(Admin);
fn issue_token(user) -> UserChanged {
    200: "The token",
    404: "The user does not exist",
    409: "The user has too many tokens",
}

/// Revoke the tokens of a user
///
/// The connections that use them are closed.
DELETE "/v1/users/{user}/tokens" needs Cluster(Admin);
fn revoke_tokens(user) query(RevokeQuery) -> UserChanged {
    200: "The tokens are revoked",
    404: "The user does not exist",
}

/// Get the current login
GET "/v1/session" needs Nothing;
fn show_session() -> Session {
    200: "The logged-in user, if any",
}

/// Log in
///
/// The response sets a cookie that this node accepts for 12 hours, or until it restarts.
POST "/v1/session" needs Nothing;
fn log_in() body(Login) -> Session {
    200: "The client is logged in",
    401: "The user or the password is wrong",
    429: "Too many logins from this address have failed",
}

/// Log out
DELETE "/v1/session" needs Nothing;
fn log_out() -> Session {
    200: "The session cookie has been invalidated",
}

}
