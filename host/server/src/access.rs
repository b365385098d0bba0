//! Authenticates joining nodes, and warns about ports that can be used without credentials.

use std::net::Ipv4Addr;
use std::sync::Arc;

use vnode_access::{AUDIT, AccessControl, Credentials, LoginError, Resource, Role};
use vnode_cluster::join::{JoinCredentials, NotAdmitted};
use vnode_cluster::worker::{self, Next};
use vnode_ring::NodeName;

use crate::shared::Shared;

/// The credentials with which this node joins a cluster: from its environment, or else from the
/// HTTP request that triggered the join.
pub(crate) fn join_credentials(requested_with: Option<Credentials>) -> Option<JoinCredentials> {
    let credentials = Credentials::from_environment().or(requested_with)?;
    Some(JoinCredentials(credentials.to_header()))
}

/// Checks the credentials of a node that asks to join.
pub(crate) async fn admit(
    access: &AccessControl,
    node: &NodeName,
    credentials: &JoinCredentials,
) -> Result<(), NotAdmitted> {
    let credentials = Credentials::from_header(credentials.0.as_bytes());
    let credentials = credentials.ok_or(NotAdmitted::Denied("malformed credentials".into()))?;
    // An RPC carries no client address, so all joining nodes share one rate limit for failed
    // logins.
    let caller = access
        .log_in(&credentials, Ipv4Addr::UNSPECIFIED.into())
        .await;
    let caller = caller.map_err(|error| match error {
        LoginError::Wrong => {
            NotAdmitted::Denied("the user name, password or token is wrong".into())
        }
        LoginError::Throttled { .. } => NotAdmitted::NotYet(error.to_string()),
    })?;
    let allowed = access.authorize(&caller, Role::Admin, Resource::Cluster);
    let user = &**caller.name();
    tracing::info!(target: AUDIT, user, joiner = %node, allowed = allowed.is_ok(), "join");
    allowed.map_err(|why| NotAdmitted::Denied(why.to_string()))
}

/// Logs a warning for each endpoint that is reachable without credentials, at startup and whenever
/// access control is turned on or off.
pub(crate) async fn warn_of_exposure(node: Arc<Shared>) {
    let (users, mut was_on) = (node.runtime().access.watch(), None);
    worker::run(users.clone(), async move || {
        let is_on = !users.borrow().is_empty();
        if was_on.replace(is_on) != Some(is_on) {
            for warning in warnings(&node, is_on) {
                tracing::warn!("{warning}");
            }
        }
        Ok(Next::OnChange)
    })
    .await;
}

/// Returns a warning for each way in which this node can be accessed without credentials.
pub(crate) fn warnings(node: &Shared, has_users: bool) -> Vec<String> {
    let (addresses, config) = (node.addresses, &node.config);
    let mut warnings = Vec::new();
    for address in [addresses.resp, addresses.http] {
        if !has_users && !address.ip().is_loopback() {
            warnings.push(format!(
                "the cluster has no users, so any client of {address} has full access; add one \
                 with `host user add NAME --role admin --password-stdin`"
            ));
        }
    }
    if has_users && config.tls_dir.is_none() && !addresses.peer.ip().is_loopback() {
        warnings.push(format!(
            "any host that reaches the peer port {} can bypass access control; start the nodes \
             with --tls-dir, or firewall the port",
            addresses.peer
        ));
    }
    if has_users && config.recover_users {
        warnings.push(
            "--recover-users lets any local process manage users; restart the node without \
             --recover-users"
                .into(),
        );
    }
    warnings
}
