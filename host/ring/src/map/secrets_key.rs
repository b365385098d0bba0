//! Agrees on the key that encrypts secrets. The map holds only the ids of keys.
//!
//! A key comes into use once every member has announced it. Nodes can therefore be given a first
//! or a new key one by one, and none meets a value that it cannot decrypt.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::ClusterMap;
use crate::NodeName;

/// Identifies a key without revealing it.
pub type KeyId = u64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SecretsKey {
    announced: BTreeMap<NodeName, KeyId>,
    in_use: Option<KeyId>,
}

impl ClusterMap {
    /// The key with which new secrets are encrypted.
    #[doc(hidden)]
    #[must_use]
    pub fn secrets_key(&self) -> Option<KeyId> {
        self.extended.level4.secrets_key.in_use
    }

    /// The members that have announced something other than `key`.
    #[doc(hidden)]
    pub fn members_without_key(&self, key: Option<KeyId>) -> impl Iterator<Item = &NodeName> {
        let announced = &self.extended.level4.secrets_key.announced;
        self.members
            .keys()
            .filter(move |node| announced.get(*node).copied() != key)
    }

    /// Whether the map would change if a member announced its key.
    #[doc(hidden)]
    #[must_use]
    pub fn awaits_key(&self, node: &NodeName, key: Option<KeyId>) -> bool {
        let mut others = self.members_without_key(key).peekable();
        match others.peek() {
            None => self.secrets_key() != key,
            Some(_) => others.any(|other| other == node),
        }
    }

    pub(super) fn announce_key(&mut self, node: NodeName, key: Option<KeyId>) {
        let announced = &mut self.extended.level4.secrets_key.announced;
        announced.remove(&node);
        announced.extend(key.map(|key| (node, key)));
        announced.retain(|node, _| self.members.contains_key(node));
        if self.members_without_key(key).next().is_none() {
            self.extended.level4.secrets_key.in_use = key;
        }
    }
}
