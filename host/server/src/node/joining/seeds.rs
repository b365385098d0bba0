//! Resolves the seed addresses given with `--join`, and probes the nodes at those addresses.

use std::collections::BTreeSet;
use std::net::{SocketAddr, UdpSocket};

use tokio::net::lookup_host;
use tokio::task::JoinSet;
use vnode_cluster::hello::DialError;
use vnode_cluster::join::{JoinError, Prober, Reply, Survey};
use vnode_config::Config;

use crate::node::Addresses;
use crate::peer_address::{host_and_port, peer_address};

/// Maximum number of concurrent probes.
const PROBES_MAX: usize = 16;

/// The `--join` addresses of a node. Also holds the node's own addresses, so that the node can
/// recognize itself in the list.
pub(in crate::node) struct Seeds {
    names: Vec<String>,
    listeners: Addresses,
    advertised: String,
}

/// The names and addresses already probed in the current round.
#[derive(Default)]
struct Visited {
    names: BTreeSet<String>,
    addresses: BTreeSet<SocketAddr>,
}

impl Seeds {
    pub(in crate::node) fn new(config: &Config, listeners: Addresses) -> Seeds {
        let names = config.join.iter().flat_map(|list| list.split(','));
        Seeds {
            names: names.map(|name| host_and_port(name).to_owned()).collect(),
            listeners,
            advertised: config.advertised(listeners.peer),
        }
    }

    /// The seed addresses, each as `HOST:PORT`.
    pub(in crate::node) fn names(&self) -> &[String] {
        &self.names
    }

    /// Probes the seed addresses, the additional addresses from `prober.leads()`, and every address
    /// named in a response. Host names are resolved again on each call.
    pub(super) async fn survey(&self, prober: &Prober) -> Survey {
        let mut visited = Visited::default();
        visited.names.insert(self.advertised.clone());
        let own = self.resolve(&self.advertised).await;
        visited.addresses.extend(own.unwrap_or_default());
        let seeds = self.probe_all(prober, &self.names, &mut visited).await;
        let mut next = [prober.leads(), &referrals(&seeds)].concat();
        let mut referred = Vec::new();
        while !next.is_empty() {
            let results = self.probe_all(prober, &next, &mut visited).await;
            next = referrals(&results);
            referred.extend(results);
        }
        Survey { seeds, referred }
    }

    async fn probe_all(
        &self,
        prober: &Prober,
        names: &[String],
        visited: &mut Visited,
    ) -> Vec<Result<Reply, JoinError>> {
        let (mut results, mut addresses) = (Vec::new(), Vec::new());
        for name in names {
            if visited.names.insert(name.clone()) {
                match self.resolve(name).await {
                    Ok(resolved) => addresses.extend(resolved),
                    Err(error) => results.push(Err(error)),
                }
            }
        }
        addresses.retain(|address| visited.addresses.insert(*address) && !self.is_own(*address));
        for batch in addresses.chunks(PROBES_MAX) {
            let probes = batch.iter().map(|address| probe(prober.clone(), *address));
            results.extend(probes.collect::<JoinSet<_>>().join_all().await);
        }
        results
    }

    /// Resolves a host name to all its addresses. If the name has both IPv4 and IPv6 addresses, as
    /// `localhost` does, only those in the peer listener's address family are returned. The others
    /// would look like nodes that never respond.
    async fn resolve(&self, name: &str) -> Result<Vec<SocketAddr>, JoinError> {
        let resolved = lookup_host(name).await.map_err(|error| JoinError::Failed {
            address: name.to_owned(),
            why: format!("cannot resolve the host name ({error})"),
        })?;
        let (same, other): (Vec<_>, Vec<_>) =
            resolved.partition(|address| address.is_ipv4() == self.listeners.peer.is_ipv4());
        Ok(if same.is_empty() { other } else { same })
    }

    fn is_own(&self, address: SocketAddr) -> bool {
        // Test whether the IP address belongs to this machine by trying to bind it.
        let is_local = || UdpSocket::bind((address.ip(), 0)).is_ok();
        [self.listeners.peer, self.listeners.http]
            .iter()
            .any(|own| {
                *own == address
                    || (own.port() == address.port() && own.ip().is_unspecified() && is_local())
            })
    }
}

fn referrals(results: &[Result<Reply, JoinError>]) -> Vec<String> {
    let replies = results.iter().flatten();
    replies.flat_map(Reply::referrals).cloned().collect()
}

/// Probes a node by its peer address or its HTTP address.
async fn probe(prober: Prober, address: SocketAddr) -> Result<Reply, JoinError> {
    let address = address.to_string();
    match prober.probe(&address).await {
        Err(JoinError::Dial(DialError::Stranger { .. } | DialError::Garbled { .. })) => {
            prober.probe(&peer_address(&address).await).await
        }
        result => result,
    }
}
