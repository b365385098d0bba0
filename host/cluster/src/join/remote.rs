//! A short-lived control connection to a node that is known only by its address.

use std::time::Duration;

use tokio::time::Instant;
use vnode_ring::NodeName;

use super::JoinError;
use crate::hello::{self, DialError};
use crate::link::Link;
use crate::rpc::{About, Answer, ControlRequest};
use crate::tls::Tls;
use crate::wire::{Hello, PROTOCOL, Purpose};

/// Timeout for a member to describe its cluster.
pub(super) const ABOUT_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection to a member, from outside its cluster.
pub(crate) struct RemoteNode {
    address: String,
    node: NodeName,
    link: Link,
}

impl RemoteNode {
    pub(crate) async fn open(
        address: &str,
        name: &NodeName,
        tls: Option<&Tls>,
    ) -> Result<RemoteNode, DialError> {
        let hello = Hello {
            protocol: PROTOCOL,
            cluster: None,
            node: name.clone(),
            purpose: Purpose::Control,
            to: None,
        };
        let dialled = hello::dial(address, &hello, tls).await?;
        Ok(RemoteNode {
            address: address.to_owned(),
            node: dialled.node,
            link: Link::open(dialled.stream),
        })
    }

    /// Like `open`, but for an address typed by a user. On failure, it also checks whether the
    /// address is the Redis client port.
    pub(super) async fn find(
        address: &str,
        name: &NodeName,
        tls: Option<&Tls>,
    ) -> Result<RemoteNode, DialError> {
        match RemoteNode::open(address, name, tls).await {
            Err(error) => Err(hello::explain(error).await),
            found => found,
        }
    }

    /// The node that answered.
    pub(crate) fn node(&self) -> &NodeName {
        &self.node
    }

    pub(crate) async fn rpc(
        &self,
        rpc: &ControlRequest,
        within: Duration,
    ) -> Result<Answer, JoinError> {
        let deadline = Instant::now() + within;
        match self.link.call(&rpc.encode(), deadline).await {
            Ok(answer) => Ok(Answer::decode(&answer)),
            Err(_) => Err(JoinError::Silent {
                address: self.address.clone(),
            }),
        }
    }

    pub(crate) async fn about(&self) -> Result<About, JoinError> {
        match self.rpc(&ControlRequest::About, ABOUT_TIMEOUT).await? {
            Answer::About(about) => Ok(about),
            Answer::Failed(why) => Err(self.failed(why)),
            _ => Err(self.failed("the contacted node sent an unexpected response type".into())),
        }
    }

    pub(super) fn failed(&self, why: String) -> JoinError {
        JoinError::Failed {
            address: self.address.clone(),
            why,
        }
    }
}
