//! The dashboard's login: a password is exchanged for a cookie that scripts cannot read.
//!
//! Other sites cannot use the cookie, because it has the `SameSite` attribute and the `guard`
//! module checks the `Origin` header.

use axum::Json;
use axum::extract::{FromRequest, Request, State};
use axum::http::{HeaderMap, HeaderName, header};
use vnode_access::{AUDIT, Caller, Credentials, Sessions};
use vnode_api::users::{Login, Session};

use crate::http::Node;
use crate::http::body::JsonBody;
use crate::http::problem::Problem;
use crate::shared::Shared;

type SetCookie = [(HeaderName, String); 1];

pub(in crate::http) async fn show_session(State(node): Node, request: Request) -> Json<Session> {
    let (parts, _) = request.into_parts();
    let identity = super::identify(&node, &parts).await.ok();
    describe(
        &node,
        identity.as_ref().and_then(|identity| identity.caller()),
    )
}

pub(in crate::http) async fn log_in(
    State(node): Node,
    request: Request,
) -> Result<(SetCookie, Json<Session>), Problem> {
    let (parts, body) = request.into_parts();
    let (client, headers) = (super::address(&parts), parts.headers.clone());
    let JsonBody::<Login>(login) = JsonBody::from_request(Request::from_parts(parts, body), &())
        .await
        // Discard the parser's error, because it could contain the password.
        .map_err(|_| {
            Problem::invalid("the request body is not a valid login request")
                .hint(r#"send {"user": "NAME", "password": "PASSWORD"}"#)
        })?;
    let credentials = Credentials::new(Some(login.user.as_bytes()), login.password.0.as_bytes());
    let access = &node.runtime().access;
    let caller = vnode_runtime::client::login::log_in(node.runtime(), &credentials, client).await?;
    let id = access.sessions.open(caller.clone());
    let id = id.map_err(Problem::internal)?;
    tracing::info!(target: AUDIT, user = &**caller.name(), %client, "dashboard login");
    let cookie = set_cookie(&node, &headers, &id, Sessions::LIFETIME.as_secs());
    Ok((cookie, describe(&node, Some(&caller))))
}

pub(in crate::http) async fn log_out(
    State(node): Node,
    headers: HeaderMap,
) -> (SetCookie, Json<Session>) {
    if let Some(id) = id(&node, &headers) {
        node.runtime().access.sessions.close(id);
    }
    (set_cookie(&node, &headers, "", 0), describe(&node, None))
}

/// The user identified by a request's session cookie, if the login is still valid.
pub(super) fn caller(node: &Shared, headers: &HeaderMap) -> Option<Caller> {
    let access = &node.runtime().access;
    let caller = access.sessions.caller(id(node, headers)?)?;
    caller.is_current(&access.users()).then_some(caller)
}

fn describe(node: &Shared, caller: Option<&Caller>) -> Json<Session> {
    Json(Session {
        access_control: node.runtime().access.is_on(),
        user: caller.map(|caller| caller.name().to_string()),
        role: caller.map(|caller| caller.grant().role.to_string()),
    })
}

/// The name of the session cookie. It includes the port, because browsers share cookies among all
/// nodes on one host.
fn cookie_name(node: &Shared) -> String {
    format!("vnode_session_{}", node.addresses.http.port())
}

fn id<'a>(node: &Shared, headers: &'a HeaderMap) -> Option<&'a str> {
    let name = cookie_name(node);
    let lines = headers.get_all(header::COOKIE).into_iter();
    let mut cookies = lines
        .filter_map(|line| line.to_str().ok())
        .flat_map(|line| line.split(';'));
    cookies.find_map(|cookie| cookie.trim().strip_prefix(&name)?.strip_prefix('='))
}

fn set_cookie(node: &Shared, request: &HeaderMap, id: &str, seconds: u64) -> SetCookie {
    // Detect HTTPS from the `Origin` header, which shows the browser's scheme even behind a
    // TLS-terminating proxy.
    let origin = request.get(header::ORIGIN);
    let is_https = origin.is_some_and(|origin| origin.as_bytes().starts_with(b"https:"));
    let (name, secure) = (cookie_name(node), if is_https { "; Secure" } else { "" });
    let cookie =
        format!("{name}={id}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}");
    [(header::SET_COOKIE, cookie)]
}
