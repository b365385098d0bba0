//! A node's snapshot of the cluster, and the command routing derived from it.
//!
//! A view may be stale, so a command may be sent to the wrong node. That node corrects the routing
//! with its own newer view, or waits until it has one.

mod lists;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use self::lists::Lists;
use crate::index::PartitionId;
use crate::map::ClusterMap;
use crate::preflist::{Replica, ReplicaKind};
use crate::ring::{NodeName, Ring};

/// The largest replica count for which a view computes preference lists.
pub const REPLICAS_MAX: u16 = 64;

/// The role in which a vnode serves a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The vnode's node is the partition's owner.
    Primary,
    /// The owner is down; writes to this vnode are hints for the owner.
    Fallback,
}

impl Role {
    /// The role's name, for display: `primary` or `fallback`.
    pub fn word(self) -> &'static str {
        match self {
            Role::Primary => "primary",
            Role::Fallback => "fallback",
        }
    }
}

/// Where the commands for a partition go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// Commands go to a vnode on this node.
    Here(Role),
    /// Commands go to the node at this index of [`View::nodes`].
    There(usize, Role),
    /// No node that could serve the partition is up.
    Nowhere,
}

/// One replica in a preference list: a partition, the node that serves it, and its role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The partition served. A fallback serves the partition of the owner that it stands in for.
    pub partition: PartitionId,
    /// The vnode's node, as an index into [`View::nodes`].
    pub node: u16,
    /// Whether the node is the owner or a fallback.
    pub role: Role,
}

impl Holder {
    /// Whether the vnode's node is the partition's owner.
    #[must_use]
    pub fn is_primary(&self) -> bool {
        self.role == Role::Primary
    }
}

/// The cluster map, plus the members that this node considers up.
#[derive(Clone, Debug)]
pub struct View {
    me: NodeName,
    /// The index of `me` in `nodes`; `None` if this node is not a member.
    my_position: Option<u16>,
    map: Arc<ClusterMap>,
    up: BTreeSet<NodeName>,
    unheard: BTreeSet<NodeName>,
    claimant: Option<NodeName>,
    nodes: Vec<NodeName>,
    /// Preference lists, indexed by replica count minus one. Built lazily, since few counts are
    /// used.
    lists: Vec<OnceLock<Lists>>,
}

impl View {
    /// Creates the view of node `me`, which always considers itself up.
    #[must_use]
    pub fn new(
        me: NodeName,
        map: Arc<ClusterMap>,
        up: &BTreeSet<NodeName>,
        claimant: Option<NodeName>,
    ) -> View {
        let nodes: Vec<NodeName> = map.members().keys().cloned().collect();
        let up: BTreeSet<NodeName> = nodes
            .iter()
            .filter(|node| **node == me || up.contains(node))
            .cloned()
            .collect();
        let my_position = position(&nodes, &me);
        let widths = REPLICAS_MAX.min(map.ring().size().get());
        View {
            me,
            my_position,
            up,
            unheard: BTreeSet::new(),
            claimant,
            nodes,
            lists: (0..widths).map(|_| OnceLock::new()).collect(),
            map,
        }
    }

    /// Returns this view with the `unheard` members assumed to be up, although this node has not
    /// heard from them yet.
    #[must_use]
    pub fn presuming(self, unheard: BTreeSet<NodeName>) -> View {
        let up = self.up.union(&unheard).cloned().collect();
        let view = View::new(self.me, self.map, &up, self.claimant);
        View { unheard, ..view }
    }

    /// The members that are assumed to be up, although this node has not heard from them yet.
    #[must_use]
    pub fn unheard(&self) -> &BTreeSet<NodeName> {
        &self.unheard
    }

    /// The name of this node.
    #[must_use]
    pub fn me(&self) -> &NodeName {
        &self.me
    }

    /// The cluster map.
    #[must_use]
    pub fn map(&self) -> &Arc<ClusterMap> {
        &self.map
    }

    /// The current partition owners.
    #[must_use]
    pub fn ring(&self) -> &Ring {
        self.map.ring()
    }

    /// Whether commands are routed to a member: it is seen as up, or presumed up.
    #[must_use]
    pub fn is_up(&self, node: &NodeName) -> bool {
        self.up.contains(node)
    }

    /// Whether a member has been seen as up, rather than only presumed up.
    #[must_use]
    pub fn is_seen(&self, node: &NodeName) -> bool {
        self.is_up(node) && !self.unheard.contains(node)
    }

    /// The claimant (the Raft leader, which orders map changes), if known.
    #[must_use]
    pub fn claimant(&self) -> Option<&NodeName> {
        self.claimant.as_ref()
    }

    /// The members, in the order of their names.
    #[must_use]
    pub fn nodes(&self) -> &[NodeName] {
        &self.nodes
    }

    /// The index of this node in [`View::nodes`]; `None` if it is not a member.
    #[must_use]
    pub fn my_position(&self) -> Option<u16> {
        self.my_position
    }

    /// Whether the replica `holder` is on this node.
    #[must_use]
    pub fn is_here(&self, holder: &Holder) -> bool {
        self.my_position == Some(holder.node)
    }

    /// The preference list of `range`, in ring order. It covers the `n` consecutive partitions that
    /// start at `range`. Each is served by its owner if the owner is up, and otherwise by a
    /// fallback.
    ///
    /// These are the same vnodes as in [`preflist_from`](crate::preflist_from) (which lists owners
    /// first), except that fallbacks are assigned to the partitions of dead members first.
    /// Partitions without an available node are omitted. `n` is clamped between 1 and the smaller
    /// of the ring size and [`REPLICAS_MAX`]. The first call for an `n` computes the lists of all
    /// ranges; later calls take two array lookups.
    #[inline]
    #[must_use]
    pub fn holders(&self, range: PartitionId, n: u16) -> &[Holder] {
        let widest = self.lists.len();
        let n = usize::from(n).clamp(1, widest);
        let lists = self.lists.get(n - 1).map(|lists| {
            lists.get_or_init(|| {
                let position = |node: &NodeName| position(&self.nodes, node);
                let up = |node: &NodeName| position(node).filter(|_| self.up.contains(node));
                Lists::new(&self.map, &up, n)
            })
        });
        lists.map_or(&[], |lists| lists.of(range))
    }

    /// Like [`View::holders`], in the order of [`preflist_from`](crate::preflist_from): owners
    /// first.
    #[must_use]
    pub fn preferred(&self, range: PartitionId, n: u16) -> Vec<Holder> {
        let mut holders = self.holders(range, n).to_vec();
        holders.sort_by_key(|holder| !holder.is_primary());
        holders
    }

    /// Like [`View::preferred`], with node names.
    #[doc(hidden)]
    #[must_use]
    pub fn preflist(&self, range: PartitionId, n: u16) -> Vec<Replica> {
        let replica = |holder: Holder| {
            let kind = match holder.role {
                Role::Primary => ReplicaKind::Primary,
                Role::Fallback => ReplicaKind::Fallback {
                    instead_of: self.ring().owner(holder.partition).clone(),
                },
            };
            Some(Replica {
                partition: holder.partition,
                node: self.nodes.get(usize::from(holder.node))?.clone(),
                kind,
            })
        };
        let holders = self.preferred(range, n).into_iter();
        holders.filter_map(replica).collect()
    }

    /// The coordinating replica of `range`: the first owner that is up, otherwise the first
    /// fallback. See [`View::holders`].
    #[must_use]
    pub fn coordinator(&self, range: PartitionId, n: u16) -> Option<Holder> {
        let holders = self.holders(range, n);
        let primary = holders.iter().find(|holder| holder.is_primary());
        primary.or_else(|| holders.first()).copied()
    }

    /// Where to route commands for this partition if each key has only one replica.
    #[must_use]
    pub fn place(&self, partition: PartitionId) -> Place {
        match self.holders(partition, 1).first() {
            Some(holder) if self.is_here(holder) => Place::Here(holder.role),
            Some(holder) => Place::There(holder.node.into(), holder.role),
            None => Place::Nowhere,
        }
    }

    /// Whether this node owns a partition; always false for a partition of another ring.
    #[must_use]
    pub fn owns(&self, partition: PartitionId) -> bool {
        self.place(partition) == Place::Here(Role::Primary)
    }

    /// The name of the node that a [`Place`] refers to.
    #[must_use]
    pub fn node_at(&self, place: Place) -> Option<&NodeName> {
        match place {
            Place::Here(_) => Some(&self.me),
            Place::There(node, _) => self.nodes.get(node),
            Place::Nowhere => None,
        }
    }
}

/// A node's index in the sorted member list.
fn position(nodes: &[NodeName], node: &NodeName) -> Option<u16> {
    let at = nodes.binary_search(node).ok()?;
    u16::try_from(at).ok()
}
