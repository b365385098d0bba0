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
#[allow(missing_docs, reason = "`MapChange` documents the same variants")]
pub enum MapEvent {
    Founded(Box<ClusterMap>),
    JoinStaged {
        node: NodeName,
        card: Card,
        size: RingSize,
        hash: HashId,
        location: Option<String>,
    },
    ChangeStaged(Staged),
    StagedCleared,
    PlanCommitted {
        plan: PlanId,
        owners: Vec<NodeName>,
    },
    MarkedDown(NodeName),
    Returned {
        node: NodeName,
        card: Card,
    },
    HandedOver(BTreeMap<PartitionId, u64>),
    TransfersRenewed(BTreeMap<PartitionId, u64>),
    Left(NodeName),
    TransfersLimited(TransferLimits),
    Rollout {
        service: String,
        event: RolloutEvent,
    },
    Resize(ResizeEvent),
    Recovered(u64),
    Replaced {
        node: NodeName,
        old_number: u64,
        card: Card,
    },
    Service(Box<ServiceEvent>),
    Reconfigured(Vec<Proposal>),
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
