//! The role that each route needs. An unlisted route needs an admin.

use axum::http::Method;
use vnode_access::Role::{self, Admin, Deploy, Read};

use self::Needs::{AllServices, Cluster, Service};

/// The role that a route requires, and the scope that the grant must cover.
#[derive(Clone, Copy, Debug)]
pub(in crate::http) enum Needs {
    /// Requires the role, and ignores any service or key restrictions of the user. Used for routes
    /// that show no stored data, or whose handler checks those restrictions itself.
    Cluster(Role),
    /// Requires the role for all keys of the `{service}` named in the path.
    Service(Role),
    /// Requires the role for all keys of all services.
    AllServices(Role),
}

impl Needs {
    pub(in crate::http) fn role(self) -> Role {
        let (Cluster(role) | Service(role) | AllServices(role)) = self;
        role
    }
}

/// The routes that need no authentication.
const OPEN: &[&str] = &["/", "/ui/{file}", "/healthz", "/readyz", "/v1/session"];

#[rustfmt::skip]
const ROUTES: &[(&str, &str, Needs)] = &[
    ("GET", "/metrics", Cluster(Read)),
    ("GET", "/v1/openapi.json", Cluster(Read)),
    ("GET", "/v1/status", Cluster(Read)),
    ("GET", "/v1/stats", Cluster(Read)),
    ("GET", "/v1/cluster", Cluster(Read)),
    ("GET", "/v1/ring", Cluster(Read)),
    ("GET", "/v1/ring/preflist", Cluster(Read)),
    ("GET", "/v1/transfers", Cluster(Read)),
    ("GET", "/v1/vnodes", Cluster(Read)),
    ("GET", "/v1/log-level", Cluster(Read)),
    ("GET", "/v1/scrub", Cluster(Read)),
    ("GET", "/v1/services", Cluster(Read)),
    ("GET", "/v1/services/{service}", Cluster(Read)),
    ("GET", "/v1/services/{service}/openapi.json", Cluster(Read)),
    ("GET", "/v1/effects", Cluster(Read)),
    ("GET", "/v1/quotas", Cluster(Read)),
    ("GET", "/v1/web", Cluster(Read)),
    ("GET", "/v1/subscribe", Cluster(Read)),
    ("POST", "/v1/services/{service}/commands/{command}", Cluster(Read)),
    ("GET", "/v1/services/{service}/history", Cluster(Read)),
    ("GET", "/v1/services/{service}/changes", Cluster(Read)),
    ("GET", "/v1/services/{service}/entity", Cluster(Read)),
    ("GET", "/v1/services/{service}/entity/history", Cluster(Read)),
    // Reading events needs access to all services, because events can contain the trap messages of
    // any guest.
    ("GET", "/v1/events", AllServices(Read)),
    ("GET", "/v1/hot-keys", AllServices(Read)),
    ("GET", "/v1/services/{service}/logs", Service(Read)),
    // The next four routes need read access to the service, because their responses contain its
    // keys and replies.
    ("GET", "/v1/services/{service}/rollouts/current", Service(Read)),
    ("GET", "/v1/services/{service}/rollouts/current/differences", Service(Read)),
    ("GET", "/v1/services/{service}/rollouts/current/writes", Service(Read)),
    ("GET", "/v1/services/{service}/shadow", Service(Read)),
    ("GET", "/v1/services/{service}/workflows", Service(Read)),
    // These answer with the workflow's steps, which have the replies of internal commands.
    ("GET", "/v1/services/{service}/workflows/{id}", Service(Deploy)),
    ("POST", "/v1/services/{service}/workflows/{id}/signal", Service(Deploy)),
    ("POST", "/v1/services/{service}/workflows/{id}/cancel", Service(Deploy)),
    ("POST", "/v1/services/{service}/workflows/{id}/retry", Service(Deploy)),
    ("POST", "/v1/services/{service}/workflows/{id}/terminate", Service(Deploy)),
    // Dead letters need the deploy role, because a guest's failed HTTP request may contain a secret
    // from the service's configuration.
    ("GET", "/v1/services/{service}/dead-letters", Service(Deploy)),
    ("POST", "/v1/services/{service}/dead-letters/{id}/retry", Service(Deploy)),
    ("DELETE", "/v1/services/{service}/dead-letters/{id}", Service(Deploy)),
    ("POST", "/v1/services/{service}/effects/pause", Service(Deploy)),
    ("POST", "/v1/services/{service}/effects/resume", Service(Deploy)),
    ("PATCH", "/v1/services/{service}/history", Service(Deploy)),
    ("POST", "/v1/services/{service}/history/read", Service(Deploy)),
    ("POST", "/v1/services/{service}/entity/restore", Service(Deploy)),
    ("POST", "/v1/services/{service}/entity/erase", Service(Deploy)),
    ("PATCH", "/v1/services/{service}/web", Service(Deploy)),
    ("GET", "/v1/services/{service}/secrets", Service(Deploy)),
    ("PUT", "/v1/services/{service}/secrets/{name}", Service(Deploy)),
    ("DELETE", "/v1/services/{service}/secrets/{name}", Service(Deploy)),
    ("POST", "/v1/services", Cluster(Deploy)),
    ("PUT", "/v1/services/{service}", Service(Deploy)),
    ("PATCH", "/v1/services/{service}", Service(Deploy)),
    ("DELETE", "/v1/services/{service}", Service(Deploy)),
    ("POST", "/v1/services/{service}/rollouts", Service(Deploy)),
    ("POST", "/v1/services/{service}/rollouts/current/{action}", Service(Deploy)),
    ("POST", "/v1/services/{service}/shadow", Service(Deploy)),
    ("DELETE", "/v1/services/{service}/shadow", Service(Deploy)),
];

/// Returns the role that a route requires, or `None` if it needs no authentication.
pub(in crate::http) fn needs(method: &Method, route: &str) -> Option<Needs> {
    let method = match method.as_str() {
        "HEAD" => "GET",
        method => method,
    };
    let listed = ROUTES.iter().find(|one| (one.0, one.1) == (method, route));
    let needs = listed.map_or(Cluster(Admin), |(_, _, needs)| *needs);
    (!OPEN.contains(&route)).then_some(needs)
}
