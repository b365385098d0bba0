//! Probes: two nodes exchange their names, addresses and roles.
//!
//! Starting nodes probe to find a cluster; members probe to find members that have moved.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use vnode_ring::{ClusterId, ClusterMap, NodeName};

use super::JoinError;
use super::remote::{ABOUT_TIMEOUT, RemoteNode};
use crate::hello::Me;
use crate::rpc::{Answer, ControlRequest};

/// A node's description of itself, sent in a probe and in the reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Introduction {
    /// The node's advertised peer address.
    pub(super) address: String,
    /// Addresses of other nodes to probe.
    pub(super) referrals: Vec<String>,
    pub(super) role: Role,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Role {
    /// The node has not yet decided whether to join a cluster or create one.
    Starting {
        /// Whether the node's ring size is already fixed, by its data directory or its settings.
        has_ring: bool,
    },
    Member {
        cluster: ClusterId,
        number: u64,
        /// The members to which the node has no open link.
        missing: BTreeSet<NodeName>,
    },
}

/// The reply to a probe.
#[derive(Debug)]
pub struct Reply {
    pub(super) node: NodeName,
    /// The peer address that was dialled.
    pub(super) address: String,
    /// The node's description of itself; `None` if its release does not support probes.
    pub(super) introduction: Option<Introduction>,
    /// The node's cluster map, if the node is a member. Fetched only when the prober is a starting
    /// node.
    pub(super) map: Option<Arc<ClusterMap>>,
}

impl Reply {
    /// Additional addresses that the replying node suggests probing.
    pub fn referrals(&self) -> &[String] {
        self.introduction
            .as_ref()
            .map_or(&[], |introduction| &introduction.referrals)
    }
}

/// The results of one round of probes. The prober's own addresses are left out.
#[derive(Debug, Default)]
pub struct Survey {
    /// The probe results for the seeds, which are the `--join` addresses.
    pub seeds: Vec<Result<Reply, JoinError>>,
    /// The probe results for the addresses that other nodes suggested.
    pub referred: Vec<Result<Reply, JoinError>>,
}

impl Survey {
    pub(super) fn replies(&self) -> impl Iterator<Item = &Reply> {
        self.seeds.iter().chain(&self.referred).flatten()
    }
}

/// Sends one round of the probes by which a node looks for its cluster.
#[derive(Clone)]
pub struct Prober {
    pub(super) me: Arc<Me>,
    pub(super) introduction: Introduction,
    pub(super) leads: Vec<String>,
}

impl Prober {
    /// The addresses to probe besides the seeds.
    pub fn leads(&self) -> &[String] {
        &self.leads
    }

    /// Probes a peer address.
    ///
    /// # Errors
    /// When no node answers there, or the node is in the middle of joining or founding a cluster.
    pub async fn probe(&self, address: &str) -> Result<Reply, JoinError> {
        let is_starting = |node: &Introduction| matches!(node.role, Role::Starting { .. });
        let (name, tls) = (self.me.name(), self.me.tls());
        // Only a starting node uses `find`, which spends extra time on diagnosing a failed
        // connection. Members do not report such failures.
        let remote = match is_starting(&self.introduction) {
            true => RemoteNode::find(address, name, tls).await?,
            false => RemoteNode::open(address, name, tls).await?,
        };
        let request = ControlRequest::Introduce(self.introduction.clone());
        let introduction = match remote.rpc(&request, ABOUT_TIMEOUT).await? {
            Answer::Introduced(introduction) => Some(introduction),
            _ => None,
        };
        let needs_map =
            is_starting(&self.introduction) && !introduction.as_ref().is_some_and(is_starting);
        let map = match needs_map {
            true => Some(remote.about().await?.map),
            false => None,
        };
        Ok(Reply {
            node: remote.node().clone(),
            address: address.to_owned(),
            introduction,
            map,
        })
    }
}
