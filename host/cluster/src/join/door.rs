//! Asking whoever answers at an address, over a connection that lasts no longer than the questions.

use std::time::Duration;

use tokio::time::Instant;
use vnode_ring::NodeName;

use super::JoinError;
use crate::ask::{About, Answer, Ask};
use crate::hello::{self, DialError};
use crate::link::Link;
use crate::tls::Tls;
use crate::wire::{Hello, PROTOCOL, Purpose};

/// Time for a member to say what its cluster is.
pub(super) const ABOUT_WITHIN: Duration = Duration::from_secs(2);

/// A connection to a member, from outside its cluster.
pub(super) struct Door {
    address: String,
    node: NodeName,
    link: Link,
}

impl Door {
    pub(super) async fn open(
        address: &str,
        name: &NodeName,
        tls: Option<&Tls>,
    ) -> Result<Door, DialError> {
        let hello = Hello {
            protocol: PROTOCOL,
            cluster: None,
            node: name.clone(),
            purpose: Purpose::Control,
            to: None,
        };
        let dialled = hello::dial(address, &hello, tls).await?;
        Ok(Door {
            address: address.to_owned(),
            node: dialled.node,
            link: Link::open(dialled.stream),
        })
    }

    /// The same at an address that somebody typed.
    pub(super) async fn find(
        address: &str,
        name: &NodeName,
        tls: Option<&Tls>,
    ) -> Result<Door, DialError> {
        match Door::open(address, name, tls).await {
            Err(error) => Err(hello::explain(error).await),
            found => found,
        }
    }

    /// The node that answered.
    pub(super) fn node(&self) -> &NodeName {
        &self.node
    }

    pub(super) async fn ask(&self, ask: &Ask, within: Duration) -> Result<Answer, JoinError> {
        let deadline = Instant::now() + within;
        match self.link.call(&ask.encode(), deadline).await {
            Ok(answer) => Ok(Answer::decode(&answer)),
            Err(_) => Err(JoinError::Silent {
                address: self.address.clone(),
            }),
        }
    }

    pub(super) async fn about(&self) -> Result<About, JoinError> {
        match self.ask(&Ask::About, ABOUT_WITHIN).await? {
            Answer::About(about) => Ok(about),
            Answer::Failed(why) => Err(self.failed(why)),
            _ => Err(self.failed("it answers another question".into())),
        }
    }

    pub(super) fn failed(&self, why: String) -> JoinError {
        JoinError::Failed {
            address: self.address.clone(),
            why,
        }
    }
}
