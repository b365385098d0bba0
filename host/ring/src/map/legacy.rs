//! Converts between [`MapChange`] and the released [`MapEvent`], which cannot gain variants.
//!
//! A change that `MapEvent` lacks is *wrapped*: it becomes a [`ServiceEvent::UsesTasks`] whose
//! service name is a marker followed by the change in hexadecimal. Feature level 3 sends and stores
//! that form. From level 4 on, it exists only in memory, where Raft's released entry type needs a
//! `MapEvent`. The marker records the form on the wire, so a node that forwards or rewrites an
//! entry keeps the bytes that its proposer chose.

use std::collections::BTreeMap;
use std::fmt::Write;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::leases::LeaseEvent;
use super::{ClusterMap, MapChange};
use crate::access::UserEvent;
use crate::service::ServiceEvent;
use crate::strong::Proposal;
use crate::{
    Card, HashId, NodeName, PartitionId, PlanId, ResizeEvent, RingSize, RolloutEvent, Staged,
    TransferLimits,
};

/// Marks a change that stays wrapped on the wire. No service's name starts with a marker.
const WRAPPED: char = '\0';
/// Marks a change that has its own tag on the wire.
const TAGGED: char = '\u{1}';
/// The number of variants of [`MapEvent`]. A wrapped change counts its tag from here.
const RELEASED_TAGS: u8 = 18;
const ENCODING: bincode::config::Configuration = bincode::config::standard();

/// A change to the cluster map, of a kind that feature levels 1 and 2 have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MapEvent {
    /// Creates the cluster. It must be the first event, and is valid only then.
    Founded(Box<ClusterMap>),
    /// A node requests to join. The request may be repeated.
    JoinStaged {
        /// The node's name.
        node: NodeName,
        /// The node's Raft id, addresses and guests.
        card: Card,
        /// The ring size that the node used before joining.
        size: RingSize,
        /// The hash function with which the node placed its keys.
        hash: HashId,
        /// The node's failure domain, such as a rack.
        location: Option<String>,
    },
    /// An operator stages a change, replacing any staged change of the same kind for that node.
    ChangeStaged(Staged),
    /// An operator discards all staged changes, including pending joins.
    StagedCleared,
    /// An operator commits a plan after reviewing it; see [`crate::Plan::commit`].
    PlanCommitted {
        /// The plan's id.
        plan: PlanId,
        /// The final owner of each partition, in ring order.
        owners: Vec<NodeName>,
    },
    /// An operator has marked a node as down, because the node is not expected to return soon.
    MarkedDown(NodeName),
    /// A member has started or is reachable again.
    Returned {
        /// The node's name.
        node: NodeName,
        /// The node's current Raft id, addresses and guests.
        card: Card,
    },
    /// Records completed handoffs, as a map from partition to attempt number. The whole event is
    /// rejected if any attempt number is outdated.
    HandedOver(BTreeMap<PartitionId, u64>),
    /// The current owner abandons these handoff attempts, and each transfer gets a new attempt
    /// number. Entries with an outdated attempt number are ignored.
    TransfersRenewed(BTreeMap<PartitionId, u64>),
    /// A node with the status `Exiting` has finished leaving the cluster.
    Left(NodeName),
    /// An operator replaces the transfer limits, which can also pause transfers.
    TransfersLimited(TransferLimits),
    /// A change to a service's rollout.
    Rollout {
        /// The service.
        service: String,
        /// The change to the service's rollout.
        event: RolloutEvent,
    },
    /// A change to the resize in progress.
    Resize(ResizeEvent),
    /// A forced recovery: one node continues without a majority of the Raft voters. The epoch and
    /// the handoff attempt numbers jump to this value, which exceeds any that the lost majority may
    /// have committed (like etcd's `--bump-revision`).
    Recovered(u64),
    /// A node that has lost its data directory rejoins, replacing the member of the same name. The
    /// first release cannot decode this event, so propose it only after every member is upgraded.
    Replaced {
        /// The member's name.
        node: NodeName,
        /// The member number of the node being replaced.
        old_number: u64,
        /// The new node's member number, addresses and guests. The number differs from
        /// `old_number`.
        card: Card,
    },
    /// A change to the services. Release 0.1.0 cannot decode this event.
    Service(Box<ServiceEvent>),
    /// A node starts a new term for some ranges of strong services, for example to change the
    /// primary or the in-sync set. Outdated changes are ignored.
    Reconfigured(Vec<Proposal>),
    /// A change to the named user.
    User(String, Box<UserEvent>),
}

/// Defines both conversions from the variants that the two types share.
macro_rules! conversions {
    ($($variant:ident $fields:tt),+) => {
        impl From<MapEvent> for MapChange {
            fn from(event: MapEvent) -> MapChange {
                unwrapped(&event, &[WRAPPED, TAGGED]).unwrap_or(match event {
                    $(MapEvent::$variant $fields => MapChange::$variant $fields,)+
                })
            }
        }

        fn to_event(change: MapChange, marker: char) -> MapEvent {
            match change {
                $(MapChange::$variant $fields => MapEvent::$variant $fields,)+
                later => wrapped(&later, marker),
            }
        }
    };
}

conversions! {
    Founded(map), JoinStaged { node, card, size, hash, location }, ChangeStaged(staged),
    StagedCleared {}, PlanCommitted { plan, owners }, MarkedDown(node), Returned { node, card },
    HandedOver(attempts), TransfersRenewed(attempts), Left(node), TransfersLimited(limits),
    Rollout { service, event }, Resize(event), Recovered(epoch),
    Replaced { node, old_number, card }, Service(event), Reconfigured(proposals), User(name, event)
}

impl From<MapChange> for MapEvent {
    /// Creates an event with the bytes of feature level 3.
    fn from(change: MapChange) -> MapEvent {
        to_event(change, WRAPPED)
    }
}

impl From<LeaseEvent> for MapEvent {
    fn from(event: LeaseEvent) -> MapEvent {
        MapChange::Lease(event).into()
    }
}

/// Creates an event that [`serialize`] writes with the change's own tag. Needs feature level 4.
#[must_use]
pub fn tagged(change: MapChange) -> MapEvent {
    to_event(change, TAGGED)
}

/// Writes an event in the form in which it was created or read; for `#[serde(with)]`.
pub fn serialize<S: Serializer>(event: &MapEvent, to: S) -> Result<S::Ok, S::Error> {
    match unwrapped(event, &[TAGGED]) {
        Some(change) => change.serialize(to),
        None => event.serialize(to),
    }
}

/// Reads an event of any feature level.
pub fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<MapEvent, D::Error> {
    MapChange::deserialize(from).map(tagged)
}

fn wrapped(change: &MapChange, marker: char) -> MapEvent {
    let mut bytes = bincode::serde::encode_to_vec(change, ENCODING).unwrap_or_default();
    if let Some(tag) = bytes.first_mut() {
        *tag -= RELEASED_TAGS;
    }
    let mut name = String::from(marker);
    for byte in bytes {
        _ = write!(name, "{byte:02x}");
    }
    MapEvent::Service(Box::new(ServiceEvent::UsesTasks(name)))
}

fn unwrapped(event: &MapEvent, markers: &[char]) -> Option<MapChange> {
    let MapEvent::Service(event) = event else {
        return None;
    };
    let ServiceEvent::UsesTasks(name) = &**event else {
        return None;
    };
    let digits = name.strip_prefix(markers)?;
    let byte = |at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
    let mut bytes: Vec<u8> = (0..digits.len())
        .step_by(2)
        .map(byte)
        .collect::<Option<_>>()?;
    let tag = bytes.first_mut()?;
    *tag = tag.checked_add(RELEASED_TAGS)?;
    let limited = ENCODING.with_limit::<{ 64 << 20 }>();
    let (change, _) = bincode::serde::decode_from_slice(&bytes, limited).ok()?;
    Some(change)
}
