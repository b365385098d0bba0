//! The serialized form of a cluster map.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::change::Staged;
use super::limits::TransferLimits;
use super::resize::Resize;
use super::{ClusterId, ClusterMap, Level3, Level4, Transfer};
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
    Level3(Box<Rest>),
    Level4(Box<Rest>, Level4),
}

/// The trailing fields of a serialized cluster map, as feature level 3 has them.
#[derive(Default, Serialize, Deserialize)]
struct Rest {
    resize: Option<Resize>,
    services: Services,
    groups: BTreeMap<String, Arc<Groups>>,
    users: Users,
    level3: Level3,
}

impl TryFrom<Parts> for ClusterMap {
    type Error = String;

    fn try_from(parts: Parts) -> Result<ClusterMap, String> {
        let (mut rest, mut level4) = <(Rest, Level4)>::default();
        match parts.tail {
            Tail::Empty => {}
            Tail::Resize(resize) => rest.resize = Some(resize),
            Tail::Services(resize, services, groups) => {
                (rest.resize, rest.services, rest.groups) = (resize, services, groups);
            }
            Tail::Users(resize, services, groups, users) => {
                (rest.resize, rest.services, rest.groups) = (resize, services, groups);
                rest.users = users;
            }
            Tail::Level3(all) => rest = *all,
            Tail::Level4(all, added) => (rest, level4) = (*all, added),
        }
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
            resize: rest.resize,
            services: rest.services,
            groups: rest.groups,
            users: rest.users,
            level3: rest.level3,
            level4,
        };
        map.check()?;
        Ok(map)
    }
}

impl From<ClusterMap> for Parts {
    fn from(map: ClusterMap) -> Parts {
        let rest = Rest {
            resize: map.resize,
            services: map.services,
            groups: map.groups,
            users: map.users,
            level3: map.level3,
        };
        // Choose the oldest form that holds everything.
        let tail = if map.level4 != Level4::default() {
            Tail::Level4(Box::new(rest), map.level4)
        } else if rest.level3 != Level3::default() {
            Tail::Level3(Box::new(rest))
        } else if !rest.users.is_empty() {
            Tail::Users(rest.resize, rest.services, rest.groups, rest.users)
        } else if !rest.services.is_empty() {
            Tail::Services(rest.resize, rest.services, rest.groups)
        } else {
            rest.resize.map_or(Tail::Empty, Tail::Resize)
        };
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
            tail,
        }
    }
}
