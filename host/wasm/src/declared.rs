//! Reads a guest's declarations from the optional interfaces `service`, `commands` and `server`.

use std::collections::{BTreeMap, BTreeSet};

use vnode_protocol::descriptor::server::{MoreKeys, Server, Setting, Syntax, Traits, UnlistedKeys};
use vnode_protocol::descriptor::{Descriptor, Details};

use crate::guest::{interface, types};
use crate::imports::Scratch;
use crate::optional_exports::{
    CommandsExportIndices, Consistency, ServerExportIndices, ServiceExportIndices,
    server_types as wit,
};
use crate::{Engine, LoadError, bindings};

#[derive(Clone, Default)]
pub(crate) struct Declared {
    pub(crate) is_strong: bool,
    pub(crate) yielding: BTreeSet<String>,
    pub(crate) waiting: BTreeSet<String>,
    /// The syntax of every command, by name.
    pub(crate) syntax: BTreeMap<String, Syntax>,
    pub(crate) server: Option<Server>,
}

impl Declared {
    /// Calls the optional interfaces that the guest `exports`, in a temporary instance.
    pub(crate) fn read(
        engine: &Engine,
        pre: &bindings::GuestEffectsPre<Scratch>,
        exports: impl Fn(&str) -> bool,
        descriptor: &Descriptor,
    ) -> Result<Declared, LoadError> {
        let (pre, mut declared) = (pre.instance_pre(), Declared::default());
        let service = exports(interface::SERVICE).then(|| ServiceExportIndices::new(pre));
        let service = service.transpose().map_err(types)?;
        let commands = exports(interface::COMMANDS).then(|| CommandsExportIndices::new(pre));
        let commands = commands.transpose().map_err(types)?;
        let server = exports(interface::SERVER).then(|| ServerExportIndices::new(pre));
        let server = server.transpose().map_err(types)?;
        if service.is_none() && commands.is_none() && server.is_none() {
            return Ok(declared);
        }
        let read = Scratch::run_once(engine, engine.load_budget(), |store| {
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
                for one in exports
                    .vnode_host_commands()
                    .call_command_details(&mut *store)?
                {
                    let details = Details {
                        key_count: one.key_count,
                        flat_pairs: one.flat_pairs,
                        null_array_from: one.null_array_from,
                    };
                    declared.syntax.entry(one.name).or_default().details = details;
                }
            }
            if let Some(indices) = &server {
                let exports = indices.load(&mut *store, &instance)?;
                if let Some(mut server) = exports.vnode_host_server().call_declare(store)? {
                    for spec in &descriptor.commands {
                        let syntax = declared.syntax.entry(spec.name.clone()).or_default();
                        syntax.traits = Some(take_traits(&mut server.commands, &spec.name));
                    }
                    declared.server = Some(server.into());
                }
            }
            Ok(declared)
        });
        read.map_err(LoadError::Describe)
    }
}

fn take_traits(commands: &mut Vec<wit::Traits>, name: &str) -> Traits {
    let Some(at) = commands.iter().position(|one| one.name == name) else {
        return Traits::default();
    };
    let traits = commands.swap_remove(at);
    Traits {
        more_keys: match traits.more_keys {
            wit::MoreKeys::None => MoreKeys::None,
            wit::MoreKeys::Optional(at) => MoreKeys::Optional(at as usize),
            wit::MoreKeys::HalfAfter((keyword, from)) => {
                MoreKeys::HalfAfter(keyword, from as usize)
            }
        },
        unlisted_keys: match traits.unlisted_keys {
            wit::UnlistedKeys::Never => UnlistedKeys::Never,
            wit::UnlistedKeys::WithKeyword(keywords) => UnlistedKeys::WithKeyword(keywords),
            wit::UnlistedKeys::Always => UnlistedKeys::Always,
        },
        map_as_pairs: traits.map_as_pairs,
    }
}

impl From<wit::Declaration> for Server {
    fn from(declared: wit::Declaration) -> Server {
        let setting = |one: wit::Setting| Setting {
            name: one.name,
            default: one.default,
            is_size: one.is_size,
        };
        Server {
            single_placement: declared.single_placement,
            large_limits: declared.large_limits,
            databases: declared.databases.max(1),
            settings: declared.settings.into_iter().map(setting).collect(),
        }
    }
}
