//! Authentication and authorization for every route.
//!
//! A route's declaration has the role that it needs. If a request names resources in its body or
//! query string, the handler takes an [`Identity`] and authorizes access to them itself.

mod audit;
pub(super) mod session;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::extract::{ConnectInfo, FromRequestParts, RawPathParams, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use vnode::service::Service;
use vnode_access::{Caller, Credentials, Forbidden, LoginError, Resource, Role};
use vnode_api::routes::{Needs, Route};
use vnode_runtime::client::login::log_in;

use self::audit::Entry;
use super::problem::Problem;
use crate::peer_address::PEER_HEADER;
use crate::shared::Shared;

/// The authenticated sender of a request.
#[derive(Clone)]
pub(super) struct Identity {
    node: Arc<Shared>,
    /// The authenticated user; `None` if the cluster has no users.
    caller: Option<Caller>,
}

impl Identity {
    /// The authenticated user; `None` if the cluster has no users.
    pub(super) fn caller(&self) -> Option<&Caller> {
        self.caller.as_ref()
    }

    /// Refuses an action that the user's grant does not allow.
    pub(super) fn authorize(&self, role: Role, resource: Resource<'_>) -> Result<(), Problem> {
        let access = &self.node.runtime().access;
        let check = |caller| access.authorize(caller, role, resource);
        Ok(self.caller.as_ref().map_or(Ok(()), check)?)
    }

    /// Whether the user's grant allows an action. Unlike `authorize`, this does not count a denial
    /// in the metrics.
    pub(super) fn may(&self, role: Role, resource: Resource<'_>) -> bool {
        let allows = |caller: &Caller| caller.grant().allows(role, resource).is_ok();
        self.caller.as_ref().is_none_or(allows)
    }

    /// Whether the user may see all rows of a service, and so the results of any of its commands.
    pub(super) fn may_see_rows(&self, service: &Service) -> bool {
        self.may(role_for_rows(service), Resource::Service(service.name()))
    }

    /// Refuses a login that has been revoked since the request began.
    pub(super) fn check_current(&self) -> Result<(), Problem> {
        let view = self.node.runtime().view();
        let is_current = |caller: &Caller| caller.is_current(view.map().users());
        (self.caller.as_ref().is_none_or(is_current).then_some(())).ok_or_else(not_logged_in)
    }

    /// Completes when the login is revoked.
    pub(super) async fn revoked(self) {
        self.node
            .runtime()
            .access
            .revoked(self.caller.as_ref())
            .await;
    }
}

/// Runs `next` if the sender has the role that the route requires, and writes an audit record for
/// administrative actions.
pub(super) async fn check<F: Future<Output = Response>>(
    node: &Arc<Shared>,
    route: &Route,
    request: Request,
    next: impl FnOnce(Request) -> F,
) -> Response {
    let Some(role) = route.needs.role() else {
        return next(request).await;
    };
    let (mut parts, body) = request.into_parts();
    if is_recovery(node, route, &parts) {
        let entry = Entry::of(&parts, Some("(recovery)"));
        return entry.complete(next(Request::from_parts(parts, body)).await);
    }
    let identity = match identify(node, &parts).await {
        Ok(identity) => identity,
        Err(problem) => return challenge(node, problem),
    };
    let allowed = authorize(&identity, route.needs, &mut parts).await;
    let user = identity.caller().map(|caller| &**caller.name());
    let is_audited = role >= Role::Deploy && !parts.method.is_safe() || allowed.is_err();
    let entry = is_audited.then(|| Entry::of(&parts, user));
    parts.extensions.insert(identity.clone());
    let response = match allowed {
        Ok(()) => until_revoked(next(Request::from_parts(parts, body)).await, identity),
        Err(problem) => problem.into_response(),
    };
    match entry {
        Some(entry) => entry.complete(response),
        None => response,
    }
}

/// Whether `--recover-users` exempts this request from authentication.
fn is_recovery(node: &Shared, route: &Route, parts: &Parts) -> bool {
    node.config.recover_users
        && route.path.starts_with("/v1/users")
        && address(parts).to_canonical().is_loopback()
}

async fn identify(node: &Arc<Shared>, parts: &Parts) -> Result<Identity, Problem> {
    let access = &node.runtime().access;
    let caller = match (access.is_on(), credentials(&parts.headers)) {
        (false, _) => None,
        (true, Some(credentials)) => {
            Some(log_in(node.runtime(), &credentials, address(parts)).await?)
        }
        (true, None) => Some(session::caller(node, &parts.headers).ok_or_else(not_logged_in)?),
    };
    let node = Arc::clone(node);
    Ok(Identity { node, caller })
}

async fn authorize(identity: &Identity, needs: Needs, parts: &mut Parts) -> Result<(), Problem> {
    match needs {
        Needs::Nothing => Ok(()),
        Needs::Cluster(role) => identity.authorize(role, Resource::Cluster),
        Needs::AllServices(role) => identity.authorize(role, Resource::AllServices),
        Needs::Service(role) => {
            let params = RawPathParams::from_request_parts(parts, &()).await;
            let service = params.iter().flatten().find(|(name, _)| *name == "service");
            let service = service.map(|(_, service)| Resource::Service(service));
            identity.authorize(role, service.unwrap_or(Resource::AllServices))
        }
    }
}

/// The role that a user needs to see a service's rows.
pub(super) fn role_for_rows(service: &Service) -> Role {
    match service.hides_rows() {
        true => Role::Deploy,
        false => Role::Read,
    }
}

/// The credentials in the `Authorization` header.
pub(super) fn credentials(headers: &HeaderMap) -> Option<Credentials> {
    Credentials::from_header(headers.get(header::AUTHORIZATION)?.as_bytes())
}

fn address(parts: &Parts) -> IpAddr {
    let client = parts.extensions.get::<ConnectInfo<SocketAddr>>();
    client.map_or(Ipv4Addr::UNSPECIFIED.into(), |client| client.ip())
}

/// Aborts a streamed response when its user is revoked. The stream ends with an error so that the
/// client can see it is incomplete.
fn until_revoked(response: Response, identity: Identity) -> Response {
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    response.map(|body| {
        let state = (body.into_data_stream(), Box::pin(identity.revoked()));
        let parts = futures_util::stream::try_unfold(state, |(mut parts, mut revoked)| async {
            let part = tokio::select! {
                biased;
                () = &mut revoked => Err(axum::Error::new("the login was revoked")),
                part = parts.next() => part.transpose(),
            };
            part.map(|part| Some((part?, (parts, revoked))))
        });
        Body::from_stream(parts)
    })
}

fn not_logged_in() -> Problem {
    Problem::new(StatusCode::UNAUTHORIZED, "Authentication required.")
        .code("NOAUTH")
        .hint(
            "send an Authorization header (Basic or Bearer); the CLI reads VNODE_TOKEN, or \
             VNODE_USER and VNODE_PASSWORD",
        )
}

/// Builds the response to a failed login. It has no Basic challenge, because that would make a
/// browser open its own login dialog over the dashboard.
fn challenge(node: &Shared, problem: Problem) -> Response {
    let scheme = HeaderValue::from_static(r#"Bearer realm="vnode""#);
    // Include this node's peer address. A joining node may know only the HTTP address, and must
    // present its credentials on the peer port.
    let peer = [(PEER_HEADER, node.config.advertised(node.addresses.peer))];
    ([(header::WWW_AUTHENTICATE, scheme)], peer, problem).into_response()
}

impl From<LoginError> for Problem {
    fn from(error: LoginError) -> Problem {
        let (status, code) = match error {
            LoginError::Wrong => (StatusCode::UNAUTHORIZED, "WRONGPASS"),
            LoginError::Throttled { .. } => (StatusCode::TOO_MANY_REQUESTS, "BUSY"),
        };
        let hint = "check the user and the password, or whether the token was revoked; the CLI reads \
                    VNODE_TOKEN, or VNODE_USER and VNODE_PASSWORD";
        Problem::new(status, error.to_string())
            .code(code)
            .hint(hint)
    }
}

impl From<Forbidden> for Problem {
    fn from(forbidden: Forbidden) -> Problem {
        Problem::new(StatusCode::FORBIDDEN, forbidden.to_string())
            .code("NOPERM")
            .hint(
                "log in as a user with the required permission, or ask an admin to grant it \
                   with `host user set`",
            )
    }
}
