//! Probes and calls a guest's `migrate` export, which converts stored values between schemas.
//!
//! It runs in a separate instance without rows, because the vnode's own instance may be in the
//! middle of a call. That instance is reused across values, and recreated after a failure.

use std::time::Duration;

use vnode_protocol::descriptor::Descriptor;
use wasmtime::Store;
use wasmtime::component::InstancePre;

use super::budget::check_at_next_tick;
use super::engine::Engine;
use super::guest::{Guest, LoadError};
use super::imports::Scratch;
use super::optional_exports::{MigrationExport, MigrationExportIndices, Row};
use super::{GuestBacktrace, GuestError, bindings, one_line};

/// When a guest loads, the host tests which older schemas its `migrate` can convert to. At most
/// this many schemas are tested.
const BACK_MAX: u32 = 64;

/// A guest's ability to migrate values between schemas.
#[derive(Clone)]
pub(super) struct Migration {
    indices: MigrationExportIndices,
    /// The oldest schema to which the guest can convert its writes.
    back_to: u32,
}

impl Migration {
    /// Detects which migrations a guest supports, by calling its migration export with no rows.
    pub(super) fn probe(
        engine: &Engine,
        pre: &bindings::GuestEffectsPre<Scratch>,
        descriptor: &Descriptor,
    ) -> Result<Migration, LoadError> {
        let indices =
            MigrationExportIndices::new(pre.instance_pre()).map_err(super::guest::types)?;
        let (oldest, own) = (descriptor.schema_reads_from, descriptor.schema_writes);
        let budget = engine.load_budget();
        let failed = |schema: u32| {
            move |error| LoadError::Migrate {
                from: schema,
                to: own,
                error,
            }
        };
        let mut migrator = Migrator::start(engine, pre.instance_pre(), &indices, budget)
            .map_err(failed(oldest))?;
        if oldest < own {
            let able = migrator.call(oldest, own, Vec::new(), budget);
            able.map_err(failed(oldest))?;
        }
        let mut back_to = own;
        while let Some(older) = back_to.checked_sub(1)
            && own - older <= BACK_MAX
            && migrator.call(own, older, Vec::new(), budget).is_ok()
        {
            back_to = older;
        }
        Ok(Migration { indices, back_to })
    }

    /// The oldest schema to which the guest can convert its writes.
    pub(super) fn back_to(&self) -> u32 {
        self.back_to
    }
}

/// An instance that runs a guest's `migrate`.
pub(super) struct Migrator {
    store: Store<Scratch>,
    exports: MigrationExport,
}

impl Migrator {
    /// Starts a migrator for `guest`, which must export the migration interface.
    pub(super) fn of(guest: &Guest, budget: Duration) -> Result<Migrator, GuestError> {
        let Some(migration) = guest.migration() else {
            return Err(GuestError::Contract(
                "the guest does not export migrate".into(),
            ));
        };
        let pre = guest.scratch().instance_pre();
        Migrator::start(guest.engine(), pre, &migration.indices, budget)
    }

    fn start(
        engine: &Engine,
        pre: &InstancePre<Scratch>,
        indices: &MigrationExportIndices,
        budget: Duration,
    ) -> Result<Migrator, GuestError> {
        let mut store = Scratch::store(engine, budget);
        let mut start = || -> wasmtime::Result<MigrationExport> {
            let instance = pre.instantiate(&mut store)?;
            indices.load(&mut store, &instance)
        };
        match start() {
            Ok(exports) => Ok(Migrator { store, exports }),
            Err(error) => Err(failed(&mut store, &error)),
        }
    }

    /// Converts the values of `rows` from schema `written` to `wanted`. After an error the instance
    /// must not be reused.
    pub(super) fn call(
        &mut self,
        written: u32,
        wanted: u32,
        rows: Vec<Row>,
        budget: Duration,
    ) -> Result<Vec<Vec<u8>>, GuestError> {
        check_at_next_tick(&mut self.store);
        self.store.data_mut().begin_call(budget);
        let migrated = self.exports.vnode_host_migration().call_migrate(
            &mut self.store,
            written,
            wanted,
            &rows,
        );
        match migrated {
            Ok(Ok(values)) if values.len() == rows.len() => Ok(values),
            Ok(Ok(values)) => Err(GuestError::Contract(format!(
                "the guest's migrate function was given {} values but returned {}",
                rows.len(),
                values.len()
            ))),
            Ok(Err(why)) => Err(GuestError::Trap {
                why: format!("migrate refused: {}", one_line(&why)),
                frames: GuestBacktrace::default(),
            }),
            Err(error) => Err(failed(&mut self.store, &error)),
        }
    }
}

fn failed(store: &mut Store<Scratch>, error: &wasmtime::Error) -> GuestError {
    let stderr = store.data_mut().take_stderr();
    GuestError::from_wasmtime(error, stderr)
}
