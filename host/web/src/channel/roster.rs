//! The members of one channel as one node knows them, and the peers that it must tell of its own.
//!
//! A node announces all its members at once, with one announcement in flight for each peer. So a
//! later announcement repairs a lost one, and nothing needs a version.

use std::collections::{BTreeMap, BTreeSet};

use vnode_ring::NodeName;

/// The JSON of each member, by its id.
pub(crate) type Members = BTreeMap<u64, String>;

#[derive(Default)]
pub(super) struct Roster {
    own: Members,
    /// The peers that have members.
    peers: BTreeMap<NodeName, Members>,
    /// The peers that may not know `own`.
    owed: BTreeSet<NodeName>,
    /// The peers that have not replied yet, and whether each has announced itself meanwhile.
    in_flight: BTreeMap<NodeName, bool>,
}

impl Roster {
    pub(super) fn own(&self) -> &Members {
        &self.own
    }

    pub(super) fn count(&self) -> usize {
        self.own.len() + self.peers.values().map(Members::len).sum::<usize>()
    }

    /// The size of the JSON of the peers' members.
    pub(super) fn peer_bytes(&self) -> usize {
        let all = self.peers.values();
        all.flat_map(Members::values).map(String::len).sum()
    }

    /// All members as a JSON array, which has the same order on every node.
    pub(super) fn to_json(&self) -> String {
        let all = BTreeMap::from_iter(self.peers.values().flatten().chain(&self.own));
        let entries = Vec::from_iter(all.into_values().map(String::as_str));
        format!("[{}]", entries.join(","))
    }

    /// Whether this node has no member, and its peers know that.
    pub(super) fn is_finished(&self) -> bool {
        self.own.is_empty() && self.owed.is_empty() && self.in_flight.is_empty()
    }

    /// Adds, changes or removes a member of this node.
    pub(super) fn set(&mut self, id: u64, entry: Option<String>) {
        match entry {
            Some(entry) => self.own.insert(id, entry),
            None => self.own.remove(&id),
        };
        self.owed.extend(self.peers.keys().cloned());
        self.owed.extend(self.in_flight.keys().cloned());
    }

    /// Drops the members of nodes that are down, and announces to all others again.
    pub(super) fn refresh(&mut self, up: BTreeSet<NodeName>) {
        self.peers.retain(|node, _| up.contains(node));
        self.owed = up;
    }

    /// Takes a peer's announcement.
    pub(super) fn receive(&mut self, from: NodeName, members: Members, wants_ours: bool) {
        if let Some(has_announced) = self.in_flight.get_mut(&from) {
            *has_announced = true;
        }
        if members.is_empty() {
            self.peers.remove(&from);
        } else if self.peers.insert(from.clone(), members).is_none() || wants_ours {
            self.owed.insert(from);
        }
    }

    /// The peers to announce to now, and whether this node lacks the members of each.
    pub(super) fn take_due(&mut self) -> Vec<(NodeName, bool)> {
        let is_free = |node: &NodeName| !self.in_flight.contains_key(node);
        let due = self.owed.extract_if(.., is_free);
        let due = Vec::from_iter(due.map(|node| (node.clone(), !self.peers.contains_key(&node))));
        self.in_flight
            .extend(due.iter().map(|(node, _)| (node.clone(), false)));
        due
    }

    /// Takes a peer's reply: whether it has the channel, or `None` if it must be told again.
    pub(super) fn replied(&mut self, node: NodeName, has_channel: Option<bool>) {
        let has_announced = self.in_flight.remove(&node) == Some(true);
        if has_channel.is_none() {
            self.owed.insert(node);
        } else if has_channel == Some(false) && !has_announced {
            self.peers.remove(&node);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    enum Message {
        Announcement(Members, bool),
        Reply(Option<bool>),
    }

    /// Three nodes, and their calls in flight with the caller and the callee of each.
    #[derive(Default)]
    struct Network {
        rosters: [Option<Roster>; 3],
        calls: Vec<(usize, usize, Message)>,
    }

    fn name(node: usize) -> NodeName {
        format!("n{node}").parse().unwrap()
    }

    impl Network {
        fn set(&mut self, node: usize, entry: Option<String>) {
            let roster = self.rosters[node].get_or_insert_default();
            if roster.own.is_empty() {
                roster.refresh((0..3).filter(|peer| *peer != node).map(name).collect());
            }
            roster.set(node as u64, entry);
        }

        fn send(&mut self) {
            for (from, roster) in self.rosters.iter_mut().enumerate() {
                roster.take_if(|roster| roster.is_finished());
                let Some(roster) = roster else { continue };
                for (peer, wants) in roster.take_due() {
                    let to = (0..3).find(|node| name(*node) == peer).unwrap();
                    self.calls
                        .push((from, to, Message::Announcement(roster.own.clone(), wants)));
                }
            }
        }

        fn deliver(&mut self, pick: usize, is_lost: bool) {
            let (from, to, message) = self.calls.remove(pick % self.calls.len());
            match if is_lost {
                Message::Reply(None)
            } else {
                message
            } {
                Message::Announcement(members, wants) => {
                    let has_channel = self.rosters[to].is_some();
                    self.calls
                        .push((from, to, Message::Reply(Some(has_channel))));
                    if let Some(roster) = &mut self.rosters[to] {
                        roster.receive(name(from), members, wants);
                    }
                }
                Message::Reply(has) => self.rosters[from].as_mut().unwrap().replied(name(to), has),
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        #[test]
        fn nodes_agree_after_any_delays_and_losses(
            steps in prop::collection::vec((0..9, 0..60_usize), 0..60),
        ) {
            let mut network = Network::default();
            for (step, pick) in steps {
                match step {
                    0 | 1 => network.set(pick % 3, (step == 0).then(|| pick.to_string())),
                    _ if network.calls.is_empty() => {}
                    _ => network.deliver(pick, step == 2),
                }
                network.send();
            }
            while !network.calls.is_empty() {
                network.deliver(0, false);
                network.send();
            }
            let rosters = || network.rosters.iter().flatten();
            let all = Vec::from_iter(rosters().flat_map(|roster| roster.own.values().cloned()));
            for roster in rosters() {
                assert_eq!(roster.to_json(), format!("[{}]", all.join(",")));
            }
        }
    }
}
