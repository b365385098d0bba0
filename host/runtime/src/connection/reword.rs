//! Adapts error replies to Redis Cluster clients.

use vnode_protocol::resp::session::Session;
use vnode_ring::HashId;

use crate::Runtime;

/// The client libraries that resend a whole pipeline to all nodes after one `CLUSTERDOWN` error.
/// They must be recognised by library name, because they fetch the slot map on a separate
/// connection.
const RESEND_PIPELINES: [&str; 2] = ["redis-py", "valkey-py"];

fn has_slots(runtime: &Runtime) -> bool {
    runtime.view().ring().hash() == HashId::Slots
}

/// Rewrites `CLUSTERDOWN` as `TRYAGAIN` for a cluster client. Such a client takes `CLUSTERDOWN` to
/// mean that no node has run anything, whereas here only one range is unavailable.
#[inline]
pub(crate) fn reword(runtime: &Runtime, session: &Session, reply: &[u8]) -> Option<Vec<u8>> {
    let reason = reply.strip_prefix(b"-CLUSTERDOWN ")?;
    let is_used = |library: &&str| session.client.lib_name.starts_with(library);
    let is_cluster_client = session.is_slot_aware || RESEND_PIPELINES.iter().any(is_used);
    (is_cluster_client && has_slots(runtime)).then(|| [b"-TRYAGAIN ", reason].concat())
}
