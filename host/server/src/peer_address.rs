//! Finds a member's peer address, given either its HTTP address or its peer address.
#![allow(clippy::disallowed_methods, reason = "not simulated")]

use std::time::Duration;

use vnode_api::cluster::Cluster;

/// Timeout of the HTTP request that looks up a peer address. If the address is a peer or RESP port
/// instead, the request fails immediately.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The response header in which a node gives its current peer address. Release 0.1.0 lacks it.
pub(crate) const PEER_HEADER: &str = "vnode-peer-address";

/// Extracts `HOST:PORT` from an address, which may be written as a URL or as `NAME@HOST:PORT`.
pub(crate) fn host_and_port(address: &str) -> &str {
    let given = address
        .trim()
        .trim_start_matches("http://")
        .trim_start_matches("https://")
        .trim_end_matches('/');
    given.rsplit('@').next().unwrap_or(given)
}

/// Returns the peer address of a node, given either its HTTP address or its peer address.
pub async fn peer_address(address: &str) -> String {
    let given = host_and_port(address).to_owned();
    let url = format!("http://{given}/v1/cluster");
    let found = tokio::task::spawn_blocking(move || look_up(&url)).await;
    // Treat an address that does not speak HTTP as a peer address; connecting to it will verify
    // that.
    found.ok().flatten().unwrap_or(given)
}

fn look_up(url: &str) -> Option<String> {
    let agent: ureq::Agent = ureq::Agent::config_builder()
        .proxy(None)
        .http_status_as_error(false)
        .timeout_global(Some(LOOKUP_TIMEOUT))
        .build()
        .into();
    let mut response = agent.get(url).call().ok()?;
    if let Some(peer) = response.headers().get(PEER_HEADER) {
        return peer.to_str().ok().map(str::to_owned);
    }
    let cluster: Cluster = response.body_mut().read_json().ok()?;
    let name = cluster.as_seen_by?;
    let own = cluster
        .members
        .into_iter()
        .find(|member| member.name == name)?;
    Some(own.addresses.peer)
}
