//! Typed RPCs: the type of a request fixes its wire tag, its reply and its timeout.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use vnode::failure::Failure;
use vnode_cluster::peers::PeerError;
use vnode_ring::NodeName;

use super::encoding::{from_bytes, to_bytes};
use crate::peer::peers_up;
use crate::{Runtime, join_all};

/// The timeout of an RPC that is answered from memory.
pub const QUICK: Duration = Duration::from_secs(1);
/// The timeout of an RPC that may wait for a disk.
pub const PATIENT: Duration = Duration::from_secs(3);

/// A node answers an unknown RPC with `Err`. From this tag on, not every release knows the RPC, so
/// its reply is wrapped in `Ok`.
const FIRST_WRAPPED: &[u8] = &[11];

/// The request of an RPC. Declare one with [`rpc!`](crate::rpc).
pub trait Call: Serialize + DeserializeOwned {
    /// What the handler returns.
    type Reply: Serialize + DeserializeOwned;
    /// The first bytes of the request. No tag is a prefix of another.
    const TAG: &'static [u8];
    /// The timeout of [`call`].
    const WITHIN: Duration;

    /// Encodes the request.
    fn encode(&self) -> Vec<u8> {
        [Self::TAG, &to_bytes(self)].concat()
    }

    /// Decodes a request, if it is of this type.
    fn decode(request: &[u8]) -> Option<Self> {
        from_bytes(request.strip_prefix(Self::TAG)?).ok()
    }

    /// Encodes a reply.
    fn encode_reply(reply: &Self::Reply) -> Vec<u8> {
        match Self::TAG < FIRST_WRAPPED {
            true => to_bytes(reply),
            false => to_bytes(&Ok::<_, String>(reply)),
        }
    }

    /// Decodes a reply.
    fn decode_reply(reply: &[u8]) -> Result<Self::Reply, CallError> {
        let decoded: Result<Result<_, String>, _> = match Self::TAG < FIRST_WRAPPED {
            true => from_bytes(reply).map(Ok),
            false => from_bytes(reply),
        };
        let known = decoded.map_err(CallError::Undecodable)?;
        known.map_err(|_| CallError::Unsupported)
    }
}

/// Declares an RPC: its request's name and fields, its reply, its wire tag and its timeout. The
/// order of the fields is part of the wire format.
#[doc(hidden)]
#[macro_export]
macro_rules! rpc {
    ($(#[$doc:meta])* $vis:vis $name:ident $({ $($field:ident: $type:ty),+ })? -> $reply:ty,
     tag $tag:expr, within $within:expr) => {
        $(#[$doc])*
        #[doc(hidden)]
        #[derive(serde::Serialize, serde::Deserialize)]
        $vis struct $name { $($($vis $field: $type),+)? }

        impl $crate::peer::rpc::Call for $name {
            type Reply = $reply;
            const TAG: &'static [u8] = &$tag;
            const WITHIN: std::time::Duration = $within;
        }
    };
}

/// Why an RPC has no reply.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The peer does not know the RPC.
    #[error("the node runs a release that does not support this request; upgrade it")]
    Unsupported,
    /// The peer cannot be reached, or has not answered in time.
    #[error(transparent)]
    Peer(#[from] PeerError),
    /// The reply is not of the declared type.
    #[error(transparent)]
    Undecodable(Failure),
}

impl From<CallError> for String {
    fn from(error: CallError) -> String {
        error.to_string()
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Failure {
        Failure::Unanswered(error.to_string())
    }
}

/// Sends a request to `node`, and waits for its reply.
pub async fn call<C: Call>(
    runtime: &Runtime,
    node: &NodeName,
    request: &C,
) -> Result<C::Reply, CallError> {
    call_until(runtime, node, request, Instant::now() + C::WITHIN).await
}

/// Like [`call`], for a caller that has a deadline of its own.
pub async fn call_until<C: Call>(
    runtime: &Runtime,
    node: &NodeName,
    request: &C,
    deadline: Instant,
) -> Result<C::Reply, CallError> {
    let reply = runtime.cluster.ask_vnodes(node, request.encode(), deadline);
    C::decode_reply(&reply.await?)
}

/// Sends a request to all other members that are up, and returns the replies that arrive.
pub(crate) async fn call_all<C: Call>(runtime: &Runtime, request: &C) -> Vec<C::Reply> {
    let view = runtime.view();
    let calls = peers_up(&view).map(|node| call(runtime, node, request));
    let replies = join_all(calls.collect()).await;
    replies.into_iter().flatten().collect()
}

/// Turns [`CallError::Unsupported`] into `None`, for a caller that can do without older releases.
pub fn if_supported<T>(reply: Result<T, CallError>) -> Result<Option<T>, CallError> {
    match reply {
        Err(CallError::Unsupported) => Ok(None),
        reply => reply.map(Some),
    }
}
