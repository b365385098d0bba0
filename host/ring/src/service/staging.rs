//! Staged services: temporary services into which a restore loads rows, while the service to be
//! replaced still exists.
//!
//! A staged service is an ordinary service in the removed state. Its name is its storage name, such
//! as `kv#4`. It is replicated like any other, but no client can call it and none of its tasks
//! runs. Renaming it to `kv` moves no rows.
//!
//! A service name has at most one staged entry. If the restore is abandoned, the entry remains in
//! the purged state. Its generation is therefore not reused, and a node that was down still deletes
//! its rows.

use std::collections::{BTreeMap, BTreeSet};

use super::{Entry, Restoration, ServiceError, Services, split_storage_name, storage_name};
use crate::rollout::Versions;

/// The name under which clients will call a service once it is restored: `kv` for both `kv#4` and
/// `kv`.
#[doc(hidden)]
#[must_use]
pub fn serving_name(name: &str) -> &str {
    split_storage_name(name).0
}

/// Whether `name` belongs to a staged service, into which a restore loads its rows.
#[doc(hidden)]
#[must_use]
pub fn is_staged(name: &str) -> bool {
    serving_name(name) != name
}

impl Services {
    /// Returns the staging copy that a restore created for the service `name`, whatever its state,
    /// together with the copy's own name.
    #[doc(hidden)]
    #[must_use]
    pub fn staged(&self, name: &str) -> Option<(&str, &Entry)> {
        let (key, entry) = self.0.range(format!("{name}#")..).next()?;
        (serving_name(key) == name).then_some((key, entry))
    }

    /// Removes the temporary service that a restore has staged for `name`. Returns the highest
    /// generation number that a service of this name has had.
    pub(super) fn forget_staged(&mut self, name: &str) -> u32 {
        let key = self.staged(name).map(|(key, _)| key.to_owned());
        let staged = key.and_then(|key| self.0.remove(&key));
        let entries = staged.iter().chain(self.get(name));
        entries.map(|entry| entry.generation).max().unwrap_or(0)
    }

    /// Adds the temporary (staged) service into which a restore loads its rows. The nodes in
    /// `members` must delete the rows left by earlier, abandoned restores.
    pub(crate) fn stage(
        &mut self,
        restoration: &Restoration,
        members: BTreeSet<u64>,
        versions: &mut BTreeMap<String, Versions>,
    ) -> Result<(), ServiceError> {
        let name = &restoration.deployment.name;
        if self.staged(name).is_some_and(|(_, one)| one.is_hosted()) {
            return Err(ServiceError::Restoring(name.clone()));
        }
        let generation = self.forget_staged(name) + 1;
        let mut staged = restoration.clone();
        staged.deployment.name = storage_name(name, generation);
        self.begin_restore(&staged, versions)?;
        let entry = self.hosted_mut(&staged.deployment.name)?;
        (entry.generation, entry.purged_on) = (generation, members);
        Ok(())
    }

    /// Purges the temporary service into which a restore of `name` was loading rows. The nodes in
    /// `members` must delete those rows. Returns the temporary service's name.
    pub(crate) fn abandon(&mut self, name: &str, members: BTreeSet<u64>) -> Option<String> {
        let key = self.staged(name)?.0.to_owned();
        self.delete(&key, members).ok()?;
        Some(key)
    }

    /// Replaces the service `name` with the staged copy that a restore has loaded, and returns the
    /// copy's staging name. Clients cannot call the restored service yet. The nodes in `members`
    /// must delete the old service's rows.
    pub(crate) fn promote(
        &mut self,
        name: &str,
        members: BTreeSet<u64>,
    ) -> Result<String, ServiceError> {
        // The staged service must have a later generation than the service that it replaces. This
        // check fails only if a joining node has added the service during the restore.
        let replaced = self.get(name).map_or(0, |entry| entry.generation);
        let staged = self.staged(name);
        let staged = staged.filter(|(_, one)| one.is_hosted() && one.generation > replaced);
        let (key, entry) = staged.ok_or_else(|| ServiceError::OtherRestore(name.to_owned()))?;
        let (key, mut entry) = (key.to_owned(), entry.clone());
        entry.purged_on = members;
        self.0.remove(&key);
        self.0.insert(name.to_owned(), entry);
        Ok(key)
    }
}
