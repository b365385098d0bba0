//! Raft's transport: its three RPCs and their responses.

use super::encoding::{EncodingError, decode, encode};
use super::era::Fence;
use super::{HEARTBEAT_MS, Peer, RPC_TIMEOUT_MIN, Raft, TypeConfig};
use crate::peers::{PeerError, Peers};
use crate::rpc::{self, ControlRequest};
use openraft::error::{
    InstallSnapshotError, RPCError, RaftError, RemoteError, SnapshotMismatch, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::time::Instant;
use vnode_ring::NodeName;

/// The delay before an unreachable node is retried. It is shorter than an election timeout, so that
/// one lost connection does not start an election.
const RETRY_AFTER: Duration = Duration::from_millis(HEARTBEAT_MS);

/// A Raft request. New kinds are added at the end; a node refuses kinds that it does not know.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    AppendEntries(AppendEntriesRequest<TypeConfig>),
    Vote(VoteRequest<u64>),
    InstallSnapshot(InstallSnapshotRequest<TypeConfig>),
}

/// The error that a node returns when its log may have been restored from an older copy. Peers
/// compare this text, so it must not change.
pub(crate) const MAY_BE_RESTORED: &str = "the node's log may be an older copy";

impl Request {
    /// Checks a request against the votes and entries that this node may have lost in a restore
    /// from an older copy. Returns the request to pass to Raft, possibly modified, or the rejection
    /// to send.
    fn screen(self, fence: &Fence) -> Result<Request, Answer> {
        let memory = fence.memory.lock();
        // If this node may have cast a higher vote before it was restored, reply with that vote.
        // The leader then steps down, and the next leader has a higher term.
        match self {
            _ if memory.awaits_voters() => Err(Answer::Failed(MAY_BE_RESTORED.into())),
            Request::AppendEntries(ref request) => match memory.higher_vote(&request.vote) {
                Some(vote) => Err(Answer::AppendEntries(AppendEntriesResponse::HigherVote(
                    vote,
                ))),
                None => Ok(self),
            },
            Request::InstallSnapshot(ref request) => match memory.higher_vote(&request.vote) {
                Some(vote) => Err(Answer::InstallSnapshot(InstallSnapshotResponse { vote })),
                None => Ok(self),
            },
            Request::Vote(mut request) => {
                let is_outvoted = memory.higher_vote(&request.vote).is_some();
                request
                    .last_log_id
                    .take_if(|last| is_outvoted || !memory.is_long_enough(Some(*last)));
                Ok(Request::Vote(fence.floor.screen(request)))
            }
        }
    }
}

/// A Raft response.
#[derive(Serialize, Deserialize)]
pub(super) enum Answer {
    AppendEntries(AppendEntriesResponse<u64>),
    Vote(VoteResponse<u64>),
    InstallSnapshot(InstallSnapshotResponse<u64>),
    /// The chunk does not continue the snapshot that is being received, so the leader must send the
    /// snapshot again from the start.
    SnapshotMismatch(SnapshotMismatch),
    /// The request failed, for this reason.
    Failed(String),
}

/// Why a Raft RPC has no usable response.
#[derive(Debug, Error)]
enum CallError {
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error(transparent)]
    Encoding(#[from] EncodingError),
    #[error("{name} cannot answer: {reason}")]
    Failed { name: String, reason: String },
    #[error("unexpected Raft response type from {name}")]
    Unexpected { name: String },
}

/// Creates Raft's clients for other nodes.
#[derive(Clone)]
pub struct Network {
    peers: Arc<Peers>,
    fence: Arc<Fence>,
}

impl Network {
    /// Creates a Raft transport over the links of `peers`. It reaches only nodes in the same
    /// recovery epoch.
    #[must_use]
    pub fn new(peers: Arc<Peers>, fence: Arc<Fence>) -> Self {
        Self { peers, fence }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, id: u64, peer: &Peer) -> Link {
        Link {
            peers: Arc::clone(&self.peers),
            fence: Arc::clone(&self.fence),
            id,
            peer: peer.clone(),
        }
    }
}

/// Raft's client for one other node.
pub struct Link {
    peers: Arc<Peers>,
    fence: Arc<Fence>,
    id: u64,
    peer: Peer,
}

impl Link {
    async fn call(&self, request: Request, option: &RPCOption) -> Result<Answer, CallError> {
        let deadline = Instant::now() + option.hard_ttl().max(RPC_TIMEOUT_MIN);
        let name = &self.peer.name;
        let failed = |reason| CallError::Failed {
            name: name.clone(),
            reason,
        };
        let node = NodeName::new(name).map_err(|error| failed(error.to_string()))?;
        let request = match request {
            Request::Vote(_) if !self.fence.memory.lock().has_compared_with(&node) => None,
            Request::Vote(_) => request.screen(&self.fence).ok(),
            _ => Some(request),
        };
        let request = encode(
            "request",
            &request.ok_or_else(|| failed(MAY_BE_RESTORED.into()))?,
        )?;
        let (to, era) = (self.id, self.fence.own.clone());
        let request = ControlRequest::Raft { to, era, request }.encode();
        let answer = self.peers.call(&node, request, deadline).await?;
        let answer = match rpc::Answer::decode(&answer) {
            rpc::Answer::Raft(answer) => answer,
            rpc::Answer::OtherEra(other) => {
                self.fence.hear_of(other);
                return Err(failed("the nodes are in different recovery epochs".into()));
            }
            rpc::Answer::Failed(reason) => {
                if reason == MAY_BE_RESTORED {
                    self.fence.memory.lock().note_refusal(node);
                }
                return Err(failed(reason));
            }
            _ => return Err(self.unexpected()),
        };
        match decode("answer", &answer)? {
            Answer::Failed(reason) => Err(failed(reason)),
            answer => Ok(answer),
        }
    }

    fn unexpected(&self) -> CallError {
        CallError::Unexpected {
            name: self.peer.name.clone(),
        }
    }
}

type CallResult<T, E> = Result<T, RPCError<u64, Peer, E>>;

/// Converts any RPC failure to `Unreachable`, because openraft retries other errors without a
/// delay.
fn unreachable<E: std::error::Error>(error: &CallError) -> RPCError<u64, Peer, E> {
    RPCError::Unreachable(Unreachable::new(error))
}

impl RaftNetwork<TypeConfig> for Link {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> CallResult<AppendEntriesResponse<u64>, RaftError<u64>> {
        match self.call(Request::AppendEntries(request), &option).await {
            Ok(Answer::AppendEntries(answer)) => Ok(answer),
            Ok(_) => Err(unreachable(&self.unexpected())),
            Err(error) => Err(unreachable(&error)),
        }
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<TypeConfig>,
        option: RPCOption,
    ) -> CallResult<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>> {
        match self.call(Request::InstallSnapshot(request), &option).await {
            Ok(Answer::InstallSnapshot(answer)) => Ok(answer),
            Ok(Answer::SnapshotMismatch(mismatch)) => {
                let mismatch = InstallSnapshotError::SnapshotMismatch(mismatch);
                let error = RemoteError::new(self.id, RaftError::APIError(mismatch));
                Err(RPCError::RemoteError(error))
            }
            Ok(_) => Err(unreachable(&self.unexpected())),
            Err(error) => Err(unreachable(&error)),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        option: RPCOption,
    ) -> CallResult<VoteResponse<u64>, RaftError<u64>> {
        match self.call(Request::Vote(request), &option).await {
            Ok(Answer::Vote(answer)) => Ok(answer),
            Ok(_) => Err(unreachable(&self.unexpected())),
            Err(error) => Err(unreachable(&error)),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY_AFTER))
    }
}

/// Serves a Raft request from another node. Undecodable requests get a failure response.
pub async fn answer(raft: &Raft, request: &[u8]) -> Vec<u8> {
    answer_behind(raft, &Fence::default(), request).await
}

/// Like [`answer`], but first lets `fence` reject requests that are unsafe because a node's data
/// was restored from an older copy.
pub(super) async fn answer_behind(raft: &Raft, fence: &Fence, request: &[u8]) -> Vec<u8> {
    let answer = match decode::<Request>("request", request).map(|request| request.screen(fence)) {
        Ok(Ok(request)) => perform(raft, request).await,
        Ok(Err(refusal)) => refusal,
        Err(error) => Answer::Failed(reason(&error)),
    };
    // If encoding fails, send an empty response, which the caller reports as undecodable.
    encode("answer", &answer).unwrap_or_default()
}

async fn perform(raft: &Raft, request: Request) -> Answer {
    match request {
        Request::AppendEntries(request) => match raft.append_entries(request).await {
            Ok(answer) => Answer::AppendEntries(answer),
            Err(error) => Answer::Failed(error.to_string()),
        },
        Request::Vote(request) => match raft.vote(request).await {
            Ok(answer) => Answer::Vote(answer),
            Err(error) => Answer::Failed(error.to_string()),
        },
        Request::InstallSnapshot(request) => match raft.install_snapshot(request).await {
            Ok(answer) => Answer::InstallSnapshot(answer),
            Err(RaftError::APIError(InstallSnapshotError::SnapshotMismatch(mismatch))) => {
                Answer::SnapshotMismatch(mismatch)
            }
            Err(error) => Answer::Failed(error.to_string()),
        },
    }
}

/// Formats an error with its chain of causes.
fn reason(error: &dyn std::error::Error) -> String {
    match error.source() {
        Some(source) => format!("{error}: {}", reason(source)),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_raft_requests_and_trailing_bytes_are_rejected() {
        let request = Request::Vote(VoteRequest::new(openraft::Vote::new(3, 1), None));
        let bytes = encode("request", &request).unwrap();
        assert!(decode::<Request>("request", &bytes).is_ok());
        let longer = [bytes.as_slice(), &[0]].concat();
        assert!(decode::<Request>("request", &longer).is_err());
        let mut unknown = bytes.clone();
        unknown[0] = 3;
        assert!(decode::<Request>("request", &unknown).is_err());
        for len in 0..bytes.len() {
            assert!(decode::<Request>("request", &bytes[..len]).is_err());
        }
    }
}
