//! Decides which calls must not appear in the example of a difference between two versions.

use std::collections::BTreeSet;

use vnode_wasm::Guest;

/// The names of the commands that either of two versions declares as sensitive.
pub(crate) struct SensitiveCommands(pub(super) BTreeSet<String>);

impl SensitiveCommands {
    pub(crate) fn of(versions: [&Guest; 2]) -> SensitiveCommands {
        let policies = versions.iter().flat_map(|one| &one.manifest().policies);
        let sensitive = policies.filter(|(_, policy)| policy.is_sensitive);
        SensitiveCommands(sensitive.map(|(name, _)| name.clone()).collect())
    }

    pub(crate) fn has(&self, command: &str) -> bool {
        self.0.contains(&command.to_ascii_uppercase())
    }
}
