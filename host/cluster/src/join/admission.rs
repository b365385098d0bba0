//! Authenticates joining nodes. A cluster that has users admits a node only with admin credentials.
//!
//! Members are identified by name, and only TLS between nodes authenticates a name. Without TLS,
//! this check prevents mistakes but does not stop attackers.

use std::fmt;

use serde::{Deserialize, Serialize};
use vnode_ring::{ClusterMap, MapEvent, NodeName};

use crate::cluster::Vnodes;
use crate::rpc::{Answer, ControlRequest};

/// A user's credentials, in a form that [`Vnodes::admit`] understands. They are never printed.
#[derive(Clone, Serialize, Deserialize)]
pub struct JoinCredentials(pub String);

impl fmt::Debug for JoinCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinCredentials(..)")
    }
}

/// Why the credentials of a joining node were not accepted.
#[derive(Debug)]
pub enum NotAdmitted {
    /// The credentials are wrong, or do not belong to an admin.
    Denied(String),
    /// The credentials could not be checked now; a retry may succeed.
    NotYet(String),
}

/// Whether the request asks to admit `from` as a new member, or to let it replace an existing one.
fn asks_for_admission(map: &ClusterMap, from: &NodeName, rpc: &ControlRequest) -> bool {
    let number = match rpc {
        ControlRequest::Replace(replacement) => replacement.card.number,
        ControlRequest::Propose(proposal) => match &proposal.event {
            MapEvent::JoinStaged { node, card, .. } if node == from => card.number,
            _ => return false,
        },
        _ => return false,
    };
    let member = map.members().get(from);
    member.is_none_or(|member| member.card.number != number)
}

/// Decodes a request and checks the credentials that it needs. The error is the response to
/// send.
pub(crate) async fn admit(
    map: Option<&ClusterMap>,
    from: &NodeName,
    request: &[u8],
    vnodes: &impl Vnodes,
) -> Result<ControlRequest, Answer> {
    let decode = |bytes: &[u8]| {
        ControlRequest::decode(bytes).map_err(|error| Answer::Failed(error.to_string()))
    };
    let (credentials, rpc) = match decode(request)? {
        ControlRequest::WithCredentials(credentials, rpc) => (Some(credentials), decode(&rpc)?),
        rpc => (None, rpc),
    };
    let map = map.filter(|map| !map.users().is_empty());
    if !map.is_some_and(|map| asks_for_admission(map, from, &rpc)) {
        return Ok(rpc);
    }
    let credentials = credentials.ok_or(Answer::Denied("no credentials were given".into()))?;
    match vnodes.admit(from, credentials).await {
        Ok(()) => Ok(rpc),
        Err(NotAdmitted::Denied(why)) => Err(Answer::Denied(why)),
        Err(NotAdmitted::NotYet(why)) => Err(Answer::Failed(why)),
    }
}
