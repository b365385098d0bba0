//! Combines the responses to a merge request whose rows were split among several vnodes after a
//! resize.

use tokio::time::Instant;
use vnode::replica::is_done;
use vnode::request::ReplyTo;

use super::in_flight::RequestId;
use super::request::Purpose;
use super::{Port, in_flight, start_uncounted};

/// Registers a request that waits for `parts` responses and sends their combined result to `to`.
/// Returns one reply address for each part.
pub(crate) fn wait_for_parts(
    port: &mut impl Port,
    to: ReplyTo,
    parts: usize,
    deadline: Instant,
) -> Vec<ReplyTo> {
    let id = start_uncounted(port, deadline, Purpose::Parts { to, left: parts });
    let replicator = port.replicator();
    (0..parts).map(|_| replicator.address(id, 0)).collect()
}

/// Handles the response to one part of a split merge. Replies with the first failure, or with the
/// last response if all parts succeed.
pub(super) fn on_part_answered(port: &mut impl Port, id: RequestId, answer: &[u8]) {
    let Some(Purpose::Parts { left, .. }) = in_flight(port).purpose_mut(id) else {
        return;
    };
    *left -= 1;
    if *left > 0 && is_done(answer).is_some() {
        return;
    }
    if let Some(Purpose::Parts { to, .. }) = in_flight(port).take_purpose(id) {
        port.reply(to, answer);
    }
}
