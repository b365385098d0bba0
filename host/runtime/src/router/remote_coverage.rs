//! Fetches pages of coverage results from vnodes on other nodes.
//!
//! The RPCs use the control links, since they are few and long-running. This module defines their
//! payloads.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use vnode::failure::Failure;
use vnode::request::Consistency;
use vnode_cluster::peers::PeerError;
use vnode_cluster::wire::BODY_BYTES_MAX;
use vnode_ring::{NodeName, PartitionId};
use vnode_wasm::{CoveragePage, Scope, TypedCommand};

use crate::Runtime;
pub use crate::peer::rpc::payloads::PageRpc;
use crate::peer::rpc::{self, CallError};

crate::rpc! {
    /// Requests one page of a coverage command's results.
    pub GetPage { page: PageRpc } -> Answer, tag [0], within rpc::PATIENT
}

crate::rpc! {
    /// Like [`GetPage`], for a write whose request has its own quorums.
    pub WritePage { page: PageRpc, quorums: Consistency } -> Answer,
    tag [250, 6], within rpc::PATIENT
}

/// Reads one page from a vnode of `node`.
pub(crate) async fn page(
    runtime: &Runtime,
    node: &NodeName,
    (service, partition): (usize, PartitionId),
    (command, quorums): (TypedCommand, Option<Consistency>),
    cursor: Option<Vec<u8>>,
    within: Duration,
) -> Result<CoveragePage, Failure> {
    let service = runtime.service_at(service).map(|one| one.storage_name());
    let page = PageRpc {
        service: service.unwrap_or_default().to_owned(),
        partition,
        cursor,
        name: command.name,
        args: command.args,
        request_id: command.request_id,
        range: command.scope.range,
        writes: command.scope.writes,
        now_ms: command.scope.now_ms,
        seed: command.scope.seed,
        within_ms: u64::try_from(within.as_millis()).unwrap_or(u64::MAX),
    };
    let deadline = Instant::now() + within;
    match call(runtime, node, page, quorums, deadline).await {
        Ok(answer) => page_of(answer),
        Err(CallError::Undecodable(failure)) => Err(failure),
        Err(CallError::Peer(PeerError::Timeout { node } | PeerError::Lost { node, .. })) => {
            let node = node.to_string();
            Err(Failure::PeerGone { node })
        }
        Err(error) => Err(Failure::Incomplete(error.to_string())),
    }
}

/// A node of an older release runs the page with the command's own quorums. Stricter ones are then
/// met after the range's last page.
async fn call(
    runtime: &Runtime,
    node: &NodeName,
    mut page: PageRpc,
    quorums: Option<Consistency>,
    deadline: Instant,
) -> Result<Answer, CallError> {
    if let Some(quorums) = quorums {
        let request = WritePage { page, quorums };
        match rpc::call_until(runtime, node, &request, deadline).await {
            Err(CallError::Unsupported) => page = request.page,
            answer => return answer,
        }
    }
    rpc::call_until(runtime, node, &GetPage { page }, deadline).await
}

impl PageRpc {
    /// The timeout for the page.
    pub(crate) fn within(&self) -> Duration {
        Duration::from_millis(self.within_ms)
    }

    /// Converts the request into the command that the vnode runs.
    pub(crate) fn command(&self) -> TypedCommand {
        TypedCommand {
            name: self.name.clone(),
            args: self.args.clone(),
            request_id: self.request_id,
            // Coverage commands run only on the partition's owner.
            fallback: false,
            scope: Scope {
                range: self.range,
                writes: self.writes,
                now_ms: self.now_ms,
                seed: self.seed,
            },
        }
    }
}

/// An upper bound on a page's size apart from its items: the cursor key and the version.
const PAGE_HEAD_BYTES: usize = 128 << 10;

/// The response to a [`PageRpc`]: a page, or an error.
#[derive(Serialize, Deserialize)]
pub enum Answer {
    /// One page.
    Page {
        /// RESP3 values, back to back.
        items: Vec<u8>,
        /// The number of items.
        count: usize,
        /// Where the next page begins, if there is one.
        next: Option<Vec<u8>>,
        /// The version of the guest.
        version: String,
    },
    /// Reading the page failed with this error.
    Failed {
        /// The error code.
        code: String,
        /// The error message.
        message: String,
    },
}

pub(crate) fn answer_of(page: Result<CoveragePage, Failure>) -> Answer {
    let page = page.and_then(|page| match page.items.len() + PAGE_HEAD_BYTES {
        bytes if bytes > BODY_BYTES_MAX => Err(Failure::TooBig(format!(
            "a page of {bytes} bytes exceeds the limit for messages between nodes \
             ({BODY_BYTES_MAX}); read its keys one by one"
        ))),
        _ => Ok(page),
    });
    match page {
        Ok(page) => Answer::Page {
            items: page.items,
            count: page.count,
            next: page.next,
            version: page.version,
        },
        Err(failure) => Answer::Failed {
            code: failure.code().to_owned(),
            message: failure.fault().text().into(),
        },
    }
}

fn page_of(answer: Answer) -> Result<CoveragePage, Failure> {
    match answer {
        Answer::Page {
            items,
            count,
            next,
            version,
        } => Ok(CoveragePage {
            items,
            count,
            next,
            version,
        }),
        Answer::Failed { code, message } => Err(Failure::Elsewhere { code, message }),
    }
}
