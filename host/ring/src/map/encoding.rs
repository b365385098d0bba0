//! The serialized form of a cluster map.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::change::Staged;
use super::extension::{Extended, Level4};
use super::limits::TransferLimits;
use super::resize::Resize;
use super::{ClusterId, ClusterMap, Transfer};
use crate::access::Users;
use crate::index::PartitionId;
use crate::member::Member;
use crate::ring::{NodeName, Ring};
use crate::rollout::Versions;
use crate::service::Services;
use crate::strong::Groups;

/// The serialized form of a map, whose invariants are not yet checked.
#[derive(Serialize, Deserialize)]
pub(super) struct Parts {
    cluster: ClusterId,
    n: u16,
    ring: Ring,
    members: BTreeMap<NodeName, Member>,
    transfers: BTreeMap<PartitionId, Transfer>,
    staged: Vec<Staged>,
    next_attempt: u64,
    limits: TransferLimits,
    versions: BTreeMap<String, Versions>,
    tail: Tail,
}

/// The last field of a serialized map. Release 0.1.0 stored an `Option<Resize>` here. The first two
/// variants encode to the same bytes as that option, so 0.1.0 can decode any map that has no
/// services or users.
#[derive(Serialize, Deserialize)]
enum Tail {
    Empty,
    Resize(Resize),
    Services(Option<Resize>, Services, BTreeMap<String, Arc<Groups>>),
    Users(
        Option<Resize>,
        Services,
        BTreeMap<String, Arc<Groups>>,
        Users,
    ),
    Extended(Box<Level3>),
    Level4(Box<Level3>, Level4),
}

impl Tail {
    /// The oldest form that holds all of `fields`.
    fn extended(mut fields: Box<Level3>) -> Tail {
        match std::mem::take(&mut fields.extended.level4) {
            level4 if level4 == Level4::default() => Tail::Extended(fields),
            level4 => Tail::Level4(fields, level4),
        }
    }
}

/// The trailing fields of a serialized cluster map that uses feature level 3. Only `extended` is
/// new at that level.
#[derive(Serialize, Deserialize)]
struct Level3 {
    resize: Option<Resize>,
    services: Services,
    groups: BTreeMap<String, Arc<Groups>>,
    users: Users,
    extended: Extended,
}

impl TryFrom<Parts> for ClusterMap {
    type Error = String;

    fn try_from(parts: Parts) -> Result<ClusterMap, String> {
        let mut extended = Extended::default();
        let (resize, (services, groups), users) = match parts.tail {
            Tail::Empty => Default::default(),
            Tail::Resize(resize) => (Some(resize), Default::default(), Users::default()),
            Tail::Services(resize, services, groups) => {
                (resize, (services, groups), Users::default())
            }
            Tail::Users(resize, services, groups, users) => (resize, (services, groups), users),
            Tail::Extended(tail) => {
                extended = tail.extended;
                (tail.resize, (tail.services, tail.groups), tail.users)
            }
            Tail::Level4(tail, level4) => {
                extended = Extended {
                    level4,
                    ..tail.extended
                };
                (tail.resize, (tail.services, tail.groups), tail.users)
            }
        };
        let map = ClusterMap {
            cluster: parts.cluster,
            n: parts.n,
            ring: parts.ring,
            members: parts.members,
            transfers: parts.transfers,
            staged: parts.staged,
            next_attempt: parts.next_attempt,
            limits: parts.limits,
            versions: parts.versions,
            resize,
            services,
            groups,
            users,
            extended,
        };
        map.check()?;
        Ok(map)
    }
}

impl From<ClusterMap> for Parts {
    fn from(map: ClusterMap) -> Parts {
        Parts {
            cluster: map.cluster,
            n: map.n,
            ring: map.ring,
            members: map.members,
            transfers: map.transfers,
            staged: map.staged,
            next_attempt: map.next_attempt,
            limits: map.limits,
            versions: map.versions,
            tail: match (map.services.is_empty(), map.users.is_empty()) {
                _ if map.extended != Extended::default() => Tail::extended(Box::new(Level3 {
                    resize: map.resize,
                    services: map.services,
                    groups: map.groups,
                    users: map.users,
                    extended: map.extended,
                })),
                (true, true) => map.resize.map_or(Tail::Empty, Tail::Resize),
                (false, true) => Tail::Services(map.resize, map.services, map.groups),
                (_, false) => Tail::Users(map.resize, map.services, map.groups, map.users),
            },
        }
    }
}
