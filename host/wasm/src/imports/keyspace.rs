//! The host's implementation of the WIT interface `keyspace`.

use vnode_replica::KeyEvent;
use vnode_ring::HashId;

use super::Answer;
use crate::optional_exports::keyspace_import::{Event, Host};
use crate::state::VnodeState;

impl Host for VnodeState {
    fn database(&mut self) -> wasmtime::Result<u8> {
        Ok(self.databases.current)
    }

    fn select(&mut self, database: u8) -> Answer<()> {
        self.answer(|state| state.switch_database(database))
    }

    fn order(&mut self) -> Answer<Vec<u8>> {
        self.answer(VnodeState::database_order)
    }

    fn swap(&mut self, first: u8, second: u8) -> Answer<()> {
        self.answer(|state| state.swap_databases(first, second))
    }

    fn is_single(&mut self) -> wasmtime::Result<bool> {
        Ok(self.placement().hash == HashId::Single)
    }

    fn range_prefix(&mut self) -> wasmtime::Result<Vec<u8>> {
        Ok(VnodeState::range_prefix(self))
    }

    fn stored_bytes(&mut self) -> wasmtime::Result<u64> {
        Ok(VnodeState::stored_bytes(self))
    }

    fn clear(&mut self, cursor: Option<Vec<u8>>, every_database: bool) -> Answer<Option<Vec<u8>>> {
        self.answer(|state| state.clear_page(cursor.as_deref(), every_database))
    }

    fn count(&mut self, event: Event) -> wasmtime::Result<()> {
        self.count_event(match event {
            Event::Evicted => KeyEvent::Evicted,
            Event::Expired => KeyEvent::Expired,
        });
        Ok(())
    }

    fn wait_with(&mut self, timeout_ms: u64, args: Vec<Vec<u8>>) -> Answer<()> {
        self.answer(|state| state.request_wait_with(timeout_ms, args))
    }
}
