//! A cluster with users admits a node only with an admin's credentials.
//!
//! Members are trusted by their names, which only TLS between nodes proves. Without it, this check
//! stops accidents and not attackers.

use std::fmt;

use serde::{Deserialize, Serialize};
use vnode_ring::{ClusterMap, MapEvent, NodeName};

use crate::ask::{Answer, Ask};
use crate::cluster::{Cluster, Vnodes};

/// A user's credentials, in a form that [`Vnodes::admit`] understands. They are never printed.
#[derive(Clone, Serialize, Deserialize)]
pub struct JoinCredentials(pub String);

impl fmt::Debug for JoinCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinCredentials(..)")
    }
}

/// Why credentials do not admit a node.
#[derive(Debug)]
pub enum NotAdmitted {
    /// They are wrong, or not an admin's.
    Denied(String),
    /// They were not checked, and may be later.
    NotYet(String),
}

/// Whether a request would give `from` a membership that it does not have yet.
fn asks_for_admission(map: &ClusterMap, from: &NodeName, ask: &Ask) -> bool {
    let number = match ask {
        Ask::Replace(replacement) => replacement.card.number,
        Ask::Propose(proposal) => match &proposal.event {
            MapEvent::JoinStaged { node, card, .. } if node == from => card.number,
            _ => return false,
        },
        _ => return false,
    };
    let member = map.members().get(from);
    member.is_none_or(|member| member.card.number != number)
}

impl Cluster {
    /// Decodes a request and checks the credentials that it needs. An error is the answer.
    pub(crate) async fn admit(
        &self,
        from: &NodeName,
        request: &[u8],
        vnodes: &impl Vnodes,
    ) -> Result<Ask, Answer> {
        let decode =
            |bytes: &[u8]| Ask::decode(bytes).map_err(|error| Answer::Failed(error.to_string()));
        let (credentials, ask) = match decode(request)? {
            Ask::WithCredentials(credentials, ask) => (Some(credentials), decode(&ask)?),
            ask => (None, ask),
        };
        let map = self.map().filter(|map| !map.users().is_empty());
        if !map.is_some_and(|map| asks_for_admission(&map, from, &ask)) {
            return Ok(ask);
        }
        let credentials = credentials.ok_or(Answer::Denied("no credentials were given".into()))?;
        match vnodes.admit(from, credentials).await {
            Ok(()) => Ok(ask),
            Err(NotAdmitted::Denied(why)) => Err(Answer::Denied(why)),
            Err(NotAdmitted::NotYet(why)) => Err(Answer::Failed(why)),
        }
    }

    /// Sets the credentials with which this node asks to join a cluster that has users.
    pub fn set_join_credentials(&self, credentials: Option<JoinCredentials>) {
        *self.join_credentials.lock() = credentials;
    }

    /// A request to join the cluster of `map`, with the credentials if that needs them.
    pub(super) fn with_credentials(&self, ask: Ask, map: &ClusterMap) -> Ask {
        match self.join_credentials.lock().clone() {
            Some(credentials) if !map.users().is_empty() => {
                Ask::WithCredentials(credentials, ask.encode())
            }
            _ => ask,
        }
    }
}
