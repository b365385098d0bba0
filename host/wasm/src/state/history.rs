//! Tells the replica which command made which changes, and writes the values of earlier records.

use vnode_replica::history::Call;
use vnode_replica::tasks::Deferred;
use vnode_ring::{Object, ObjectRef};

use super::{Lifetime, VnodeState};
use crate::Refusal;

#[doc(hidden)]
impl VnodeState {
    /// Records the command that has just run, with its effects and the guest's version. Its
    /// arguments and reply are left out if it is sensitive.
    pub fn record(&mut self, call: Call) {
        let call = self.describe(call, self.deferred());
        let writes = self.txn.writes.since_savepoint();
        self.txn.replica.history().note_call(call, writes);
    }

    /// Completes a call as [`record`](Self::record) does.
    pub fn describe(&self, mut call: Call, effects: Vec<Deferred>) -> Call {
        let guest = self.txn.values.guest();
        call.version.clone_from(&guest.descriptor().version);
        call.now_ms = self.txn.scope.now_ms;
        call.effects = effects;
        // In a transaction, a database may follow the name.
        let mut names = call
            .commands
            .iter()
            .flat_map(|one| one.command.split(' ').next());
        if names.any(|name| guest.manifest().policy(name).is_sensitive) {
            call = call.redacted();
        }
        call
    }

    /// The values of a recorded object in the guest's schema, and their lifetime.
    pub fn recorded_values(
        &mut self,
        key: &[u8],
        object: Option<&[u8]>,
    ) -> Result<(Vec<Vec<u8>>, Lifetime), Refusal> {
        let Some(object) = object else {
            return Ok((Vec::new(), Lifetime::Unlimited));
        };
        let deadline_ms = ObjectRef::parse(object)?.deadlines().max();
        let values = self.txn.values.read_all(key, &Object::decode(object)?, 0)?;
        Ok((
            values,
            deadline_ms.map_or(Lifetime::Unlimited, Lifetime::Until),
        ))
    }

    /// Writes or deletes a value as a command would, and returns the one before.
    pub fn replace(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<Vec<u8>>, Refusal> {
        let old = self.txn.get(key)?;
        self.txn.put(key, value, Lifetime::Unlimited).map(|_| old)
    }

    /// Writes the value and the deadline of a recorded object, as a command would.
    pub fn put_recorded(&mut self, key: &[u8], object: Option<&[u8]>) -> Result<(), Refusal> {
        let (values, lifetime) = self.recorded_values(key, object)?;
        let value = values.first().map(Vec::as_slice);
        self.txn.put(key, value, lifetime).map(drop)
    }
}
