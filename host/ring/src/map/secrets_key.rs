//! Agrees on the key that encrypts secrets. The map holds only the ids of keys.
//!
//! A key comes into use once every member has announced it. Nodes can therefore be given a first
//! or a new key one by one, and none meets a value that it cannot decrypt.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Member, NodeName};

/// Identifies a key without revealing it.
pub type KeyId = u64;

type Members = BTreeMap<NodeName, Member>;

/// The key that each member has announced, and the last one that all had.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyAgreement {
    announced: BTreeMap<NodeName, KeyId>,
    in_use: Option<KeyId>,
}

impl KeyAgreement {
    /// The key with which new secrets are encrypted.
    #[must_use]
    pub fn in_use(&self) -> Option<KeyId> {
        self.in_use
    }

    /// The members that have announced something other than `key`.
    pub fn lacking<'a>(
        &self,
        members: &'a Members,
        key: Option<KeyId>,
    ) -> impl Iterator<Item = &'a NodeName> {
        members
            .keys()
            .filter(move |node| self.announced.get(*node).copied() != key)
    }

    /// Whether anything would change if `node` announced its key.
    #[must_use]
    pub fn awaits(&self, members: &Members, node: &NodeName, key: Option<KeyId>) -> bool {
        let mut others = self.lacking(members, key).peekable();
        match others.peek() {
            None => self.in_use != key,
            Some(_) => others.any(|other| other == node),
        }
    }

    pub(super) fn announce(&mut self, members: &Members, node: NodeName, key: Option<KeyId>) {
        self.announced.remove(&node);
        self.announced.extend(key.map(|key| (node, key)));
        self.announced.retain(|node, _| members.contains_key(node));
        if self.lacking(members, key).next().is_none() {
            self.in_use = key;
        }
    }
}
