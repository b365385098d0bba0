//! The released encodings of requests, and the released items that describe them. These bytes are
//! written below feature level 4, and are always read.
//!
//! A request of a [`Kind`] is sent as another request, with a marker among its arguments. Hosts
//! that do not know the marker refuse it as the first argument, and ignore it as the second.

use bincode::{Decode, Encode};
use vnode_cluster::features::FeatureLevel;
use vnode_replica::Watcher;
use vnode_replica::tasks::{TaskVersion, Ticket};
use vnode_ring::strong::{decode, encode};

use super::Trigger;
use super::codec::{Annotated, marked};
use crate::args::{CommandArgs, Kind};
use crate::request::Work;

/// Starts a command's name that holds an [`Origin`]. A message's cause may follow the origin.
pub(super) const ORIGIN: u8 = 0xff;

const CENSUS: &[u8] = b"\xffcensus";
const CLEANUP: &[u8] = b"\xffcleanup";
const HISTORY: &[u8] = b"\xffhistory";
const IDENTITIES: &[u8] = b"\xffidentities";
const SENSITIVE: &[u8] = b"\xffsensitive";

pub(super) fn encode_kind(kind: Kind, argument: &[u8]) -> CommandArgs {
    match kind {
        // No released host has these requests, so they are never sent to one.
        Kind::Atomic | Kind::Entities | Kind::Files => CommandArgs::copy([HISTORY]),
        Kind::Census => CommandArgs::copy([CENSUS]),
        Kind::Cleanup => CommandArgs::copy([CLEANUP, argument]),
        Kind::History => CommandArgs::copy([HISTORY, argument]),
        Kind::IdentifiedTasks => CommandArgs::copy([argument, IDENTITIES]),
        Kind::SensitiveClaim => CommandArgs::copy([argument, SENSITIVE]),
    }
}

pub(super) fn decode_kind(work: Work, words: &CommandArgs) -> Option<(Kind, &[u8])> {
    Some(match (work, words.get(0), words.get(1)) {
        (Work::Tasks, CENSUS, argument) => (Kind::Census, argument),
        (Work::Tasks, CLEANUP, argument) => (Kind::Cleanup, argument),
        (Work::Backup, HISTORY, argument) => (Kind::History, argument),
        (Work::Tasks, argument, IDENTITIES) => (Kind::IdentifiedTasks, argument),
        (Work::Claim, argument, SENSITIVE) => (Kind::SensitiveClaim, argument),
        _ => return None,
    })
}

/// What triggered a command. The order of the variants is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Origin {
    /// A client sent the command, and the client can be blocked if the command has to wait.
    Waiter,
    /// The command runs a task stored under the same tag as the command. One commit therefore
    /// applies the writes and completes the task. The reply is a `Receipt`.
    Task(TaskVersion),
    /// The command delivers a message. The [`Ticket`] deduplicates deliveries; without it the
    /// command may run more than once. The reply is a `Receipt`.
    Message(Option<Ticket>),
}

impl Origin {
    /// Builds the argument list of a command with this origin.
    pub fn words<'a>(self, args: impl Iterator<Item = &'a [u8]>) -> CommandArgs {
        marked(ORIGIN, &encode(&self), args)
    }
}

/// The encoded origin that stands for a trigger at this level, if one does.
pub(super) fn encode_origin(trigger: Trigger, level: FeatureLevel) -> Option<Vec<u8>> {
    Some(match trigger {
        _ if level >= FeatureLevel::V4 => return None,
        Trigger::Waiter(_) if level < FeatureLevel::V3 => encode(&Origin::Waiter),
        Trigger::Task(task) => encode(&Origin::Task(task)),
        Trigger::Message(ticket, None) => encode(&Origin::Message(ticket)),
        Trigger::Message(ticket, Some(cause)) => encode(&(Origin::Message(ticket), cause.0)),
        _ => return None,
    })
}

pub(super) fn decode_origin(encoded: &[u8]) -> Option<Trigger> {
    let plain = decode(encoded).map(|origin| (origin, None));
    let with_cause = || decode(encoded).map(|(origin, cause)| (origin, Some(cause)));
    Some(match plain.or_else(with_cause)? {
        (Origin::Waiter, _) => Trigger::Waiter(Watcher::EVERY),
        (Origin::Task(task), _) => Trigger::Task(task),
        (Origin::Message(ticket), cause) => Trigger::Message(ticket, cause),
    })
}

/// Returns the timeout if `reply` indicates that a blocking command must wait.
pub fn timeout_of_wait(reply: &[u8]) -> Option<u64> {
    match Annotated::decode(reply)? {
        Annotated::Waits(timeout_ms, _) => Some(timeout_ms),
        Annotated::Shared(_) | Annotated::Timed(..) => None,
    }
}
