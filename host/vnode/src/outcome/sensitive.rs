//! Decides which calls must not appear in the example of a difference between two versions.

use std::collections::BTreeSet;

use vnode_wasm::Guest;

use crate::op::codec::detach_database;

/// The names of the commands that either of two versions declares as sensitive.
pub(crate) struct SensitiveCommands(pub(super) BTreeSet<String>);

impl SensitiveCommands {
    pub(crate) fn of(versions: [&Guest; 2]) -> SensitiveCommands {
        let policies = versions.iter().flat_map(|one| &one.manifest().policies);
        let sensitive = policies.filter(|(_, policy)| policy.is_sensitive);
        SensitiveCommands(sensitive.map(|(name, _)| name.clone()).collect())
    }

    /// In a recorded transaction, `command` may end with the number of a database.
    pub(crate) fn has(&self, command: &str) -> bool {
        let (name, _) = detach_database(command);
        self.0.contains(&name.to_ascii_uppercase())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::op::codec::attach_database;

    #[test]
    fn a_command_is_sensitive_in_every_database() {
        let sensitive = SensitiveCommands(["LOGIN".into()].into());
        for database in [0, 3] {
            assert!(sensitive.has(&attach_database("login", database)));
            assert!(!sensitive.has(&attach_database("greet", database)));
        }
    }
}
