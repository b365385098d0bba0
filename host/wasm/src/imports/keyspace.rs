//! The host's implementation of the WIT interface `keyspace`.

use vnode_replica::KeyEvent;
use vnode_ring::HashId;

use super::{Answer, HostCall};
use crate::optional_exports::keyspace_import::{Event, Host};

impl Host for HostCall<'_> {
    fn database(&mut self) -> wasmtime::Result<u8> {
        Ok(self.0.databases.current)
    }

    fn select(&mut self, database: u8) -> Answer<()> {
        self.answer(|state| state.databases.switch(&state.txn, database))
    }

    fn order(&mut self) -> Answer<Vec<u8>> {
        self.answer(|state| state.databases.order(&mut state.txn))
    }

    fn swap(&mut self, first: u8, second: u8) -> Answer<()> {
        self.answer(|state| state.databases.swap(&mut state.txn, first, second))
    }

    fn is_single(&mut self) -> wasmtime::Result<bool> {
        Ok(self.0.placement().hash == HashId::Single)
    }

    fn range_prefix(&mut self) -> wasmtime::Result<Vec<u8>> {
        Ok(vnode_ring::private_prefix(self.0.txn.range_hash()))
    }

    fn stored_bytes(&mut self) -> wasmtime::Result<u64> {
        Ok(self.0.txn.stored_bytes())
    }

    fn clear(&mut self, cursor: Option<Vec<u8>>, every_database: bool) -> Answer<Option<Vec<u8>>> {
        self.answer(|state| {
            state
                .databases
                .clear_page(&mut state.txn, cursor.as_deref(), every_database)
        })
    }

    fn count(&mut self, event: Event) -> wasmtime::Result<()> {
        self.0.databases.count_event(match event {
            Event::Evicted => KeyEvent::Evicted,
            Event::Expired => KeyEvent::Expired,
        });
        Ok(())
    }

    fn wait_with(&mut self, timeout_ms: u64, args: Vec<Vec<u8>>) -> Answer<()> {
        self.answer(|state| state.effects().request_wait_with(timeout_ms, args))
    }
}
