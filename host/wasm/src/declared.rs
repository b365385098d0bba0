//! Reads a guest's declarations from the optional interfaces `service` and `commands`.

use std::collections::{BTreeMap, BTreeSet};

use vnode_protocol::descriptor::Details;

use crate::guest::{interface, types};
use crate::imports::Scratch;
use crate::optional_exports::{CommandsExportIndices, Consistency, ServiceExportIndices};
use crate::{Engine, GuestError, LoadError, bindings};

#[derive(Clone, Default)]
pub(crate) struct Declared {
    pub(crate) is_strong: bool,
    pub(crate) yielding: BTreeSet<String>,
    pub(crate) waiting: BTreeSet<String>,
    pub(crate) details: BTreeMap<String, Details>,
}

impl Declared {
    /// Calls the optional interfaces that the guest `exports`, in a temporary instance.
    pub(crate) fn read(
        engine: &Engine,
        pre: &bindings::GuestEffectsPre<Scratch>,
        exports: impl Fn(&str) -> bool,
    ) -> Result<Declared, LoadError> {
        let (pre, mut declared) = (pre.instance_pre(), Declared::default());
        let service = exports(interface::SERVICE).then(|| ServiceExportIndices::new(pre));
        let service = service.transpose().map_err(types)?;
        let commands = exports(interface::COMMANDS).then(|| CommandsExportIndices::new(pre));
        let commands = commands.transpose().map_err(types)?;
        if service.is_none() && commands.is_none() {
            return Ok(declared);
        }
        let mut scratch = Scratch::store(engine, engine.load_budget());
        let mut call = |store: &mut wasmtime::Store<Scratch>| -> wasmtime::Result<()> {
            let instance = pre.instantiate(&mut *store)?;
            if let Some(indices) = &service {
                let exports = indices.load(&mut *store, &instance)?;
                let service = exports.vnode_host_service();
                let consistency = service.call_default_consistency(&mut *store)?;
                declared.is_strong = consistency == Consistency::Strong;
                declared
                    .yielding
                    .extend(service.call_yielding_commands(&mut *store)?);
                declared
                    .waiting
                    .extend(service.call_waiting_commands(&mut *store)?);
            }
            if let Some(indices) = &commands {
                let exports = indices.load(&mut *store, &instance)?;
                for one in exports.vnode_host_commands().call_command_details(store)? {
                    let details = Details {
                        key_count: one.key_count,
                        flat_pairs: one.flat_pairs,
                        null_array_from: one.null_array_from,
                    };
                    declared.details.insert(one.name, details);
                }
            }
            Ok(())
        };
        match call(&mut scratch) {
            Ok(()) => Ok(declared),
            Err(error) => {
                let stderr = scratch.into_data().into_stderr();
                Err(LoadError::Describe(GuestError::from_wasmtime(
                    &error, stderr,
                )))
            }
        }
    }
}
