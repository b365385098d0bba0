//! Tracks whether a node has caught up with the writes that it missed. No I/O.
//!
//! A node that has caught up stays ready, because later hints must not take a serving node out of a
//! load balancer. The exception is a node that became ready while no peer was reachable, such as
//! the first node of a cold start. Such a node still waits for the hints of each peer that appears
//! later.

use std::collections::{BTreeMap, BTreeSet};

use vnode_ring::{NodeName, View};

use crate::peer::peers_up;

#[derive(Default)]
pub(super) struct Readiness {
    /// The peers that this node has compared store histories (lineages) with since it started. The
    /// value is true if the peer holds hinted writes for this node.
    has_hints: BTreeMap<NodeName, bool>,
    /// Whether the node owns partitions and has caught up on missed writes. Reset whenever the node
    /// may have lost rows.
    caught_up: bool,
    /// The peers that have not responded yet. Used only if this node became ready while no peer was
    /// reachable.
    unasked: BTreeSet<NodeName>,
}

impl Readiness {
    pub(super) fn has_caught_up(&self) -> bool {
        self.caught_up
    }

    pub(super) fn has_caught_up_with(&self, peer: &NodeName) -> bool {
        let has_hints = self.has_hints.get(peer);
        has_hints.is_some_and(|has_hints| !has_hints || self.caught_up)
    }

    /// Marks the node as not caught up, because it may have lost rows.
    pub(super) fn reset(&mut self) {
        self.caught_up = false;
    }

    pub(super) fn heard_from(&mut self, peer: &NodeName, has_hints: bool) {
        self.has_hints.insert(peer.clone(), has_hints);
    }

    /// Whether every peer that is up has answered.
    pub(super) fn has_heard_all(&self, view: &View) -> bool {
        peers_up(view).all(|peer| self.has_hints.contains_key(peer))
    }

    /// The peers that must finish hinted handoff to this node before it counts as caught up.
    pub(super) fn awaited<'a>(&'a self, view: &'a View) -> impl Iterator<Item = &'a NodeName> {
        peers_up(view).filter(|peer| !self.caught_up && self.has_hints.get(*peer) == Some(&true))
    }

    /// Recomputes whether the node has caught up. Call it after every change of the view, the
    /// replicas or the peers' responses.
    pub(super) fn update(&mut self, view: &View, is_complete_owner: bool) {
        for peer in peers_up(view) {
            if let Some(&has_hints) = self.has_hints.get(peer)
                && self.unasked.remove(peer)
            {
                self.caught_up &= !has_hints;
            }
        }
        let no_hints = peers_up(view).all(|peer| self.has_hints.get(peer) == Some(&false));
        if self.caught_up || !is_complete_owner || !no_hints {
            return;
        }
        self.caught_up = true;
        if peers_up(view).next().is_none() {
            let peers = view.nodes().iter().filter(|node| *node != view.me());
            self.unasked = peers.cloned().collect();
        }
    }
}
