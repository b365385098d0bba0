//! A guest: a validated, compiled component with its descriptor.
//!
//! The checks run from cheap to expensive, and each error names the problem: size, file type,
//! imports against the allow-list, exports and their version, types, and finally the descriptor. No
//! guest code runs before its imports are known to be harmless.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ring::digest::{SHA256, digest};
use vnode_protocol::app::renames::{FieldNames, Renames};
use vnode_protocol::app::{Manifest, Visibility, sections};
use vnode_protocol::descriptor::server::{Server, Syntax};
use vnode_protocol::descriptor::{Descriptor, DescriptorError, Details, MergePolicy};
use vnode_protocol::resp::wire::ReplyLimits;
use vnode_replica::entities::shared::FILL;
use vnode_ring::Release;
use vnode_ring::service::{Endpoints, Mode, Settings};
use vnode_workflow::commands::Command;
use wasmtime::Store;
use wasmtime::StoreContextMut;
use wasmtime::component::types::ComponentItem;
use wasmtime::component::{Instance, InstancePre, Linker};

use super::app::App;
use super::budget::Budget;
use super::cache::CompileCache;
use super::compiled::Compiled;
use super::declared::Declared;
use super::engine::{Engine, Limits};
use super::imports::{self, Scratch};
use super::instance::Bound;
use super::lending::Lender;
use super::migration::Migration;
use super::state::VnodeState;
use super::tables::DeployNotes;
use super::{GuestError, ReadableSecrets, bindings, one_line, optional_exports, wasi};

/// The names and versions of the WIT package and its interfaces.
pub mod interface {
    /// The package name and version, for display.
    pub const NAME: &str = "vnode:host@0.1.0";
    pub(super) const VNODE: &str = "vnode:host/vnode@0.1.0";
    pub(crate) const APP: &str = "vnode:host/app@0.1.0";
    pub(crate) const WORKFLOWS: &str = "vnode:host/workflows@0.1.0";
    pub(crate) const SIGNATURES: &str = "vnode:host/signatures@0.1.0";
    pub(crate) const TEXT: &str = "vnode:host/text@0.1.0";
    pub(super) const SOURCE: &str = "vnode:host/source@0.1.0";
    pub(super) const OUTBOUND: &str = "vnode:host/outbound@0.1.";
    pub(crate) const OPERATIONS: &str = "vnode:host/operations@0.1.";
    pub(crate) const BLOCKING: &str = "vnode:host/blocking@0.1.";
    pub(super) const BATCH: &str = "vnode:host/batch@0.1.0";
    pub(super) const LIFECYCLE: &str = "vnode:host/lifecycle@0.1.0";
    pub(super) const MIGRATION: &str = "vnode:host/migration@0.1.0";
    pub(crate) const SERVICE: &str = "vnode:host/service@0.1.0";
    pub(crate) const COMMANDS: &str = "vnode:host/commands@0.1.0";
    pub(crate) const SERVER: &str = "vnode:host/server@0.1.0";
    pub(super) const EXPIRY: &str = "vnode:host/expiry@0.1.";
    pub(super) const EFFECTS: &str = "vnode:host/effects@0.1.";
    pub(super) const TABLES: &str = "vnode:host/tables@0.1.";
    pub(super) const OFFERED: [&str; 16] = [
        BLOCKING,
        TABLES,
        OPERATIONS,
        SOURCE,
        OUTBOUND,
        EFFECTS,
        EXPIRY,
        "vnode:host/caller@0.1.",
        "vnode:host/crypto@0.1.",
        "vnode:host/keyspace@0.1.",
        "vnode:host/ranges@0.1.",
        "vnode:host/request@0.1.",
        "vnode:host/types@0.1.",
        "vnode:host/store@0.1.",
        "vnode:host/log@0.1.",
        "vnode:host/usage@0.1.",
    ];
}

/// The configuration key by which the SDKs know that a guest will get no secrets.
const USE_STAND_INS: &str = "vnode:stand-ins";

/// Why a component cannot be loaded. The message describes the problem; the caller adds the file
/// name.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The component exceeds the size limit.
    #[error("the component has {bytes} bytes, but the limit is {max} (component_bytes_max)")]
    TooLarge {
        /// The component's size in bytes.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// The file is not WebAssembly.
    #[error("the file is not a WebAssembly component: it does not start with \\0asm")]
    NotWasm,
    /// The file is a core module instead of a component.
    #[error(
        "this is a core WebAssembly module, not a component; build it with --target wasm32-wasip2"
    )]
    CoreModule,
    /// wasmtime rejects the component.
    #[error("the component is not valid: {0}")]
    Invalid(String),
    /// The component has an import that is not on the allow-list.
    #[error(
        "the guest imports {import:?}, which this host does not offer; a guest may import \
         vnode:host/store, vnode:host/log, vnode:host/expiry, vnode:host/ranges, \
         vnode:host/effects, vnode:host/caller, vnode:host/request, vnode:host/outbound, \
         vnode:host/operations, vnode:host/source, vnode:host/keyspace, vnode:host/tables, \
         vnode:host/usage, vnode:host/crypto, vnode:host/blocking, wasi:config/store and what the \
         standard library needs"
    )]
    Import {
        /// The name of the import.
        import: String,
    },
    /// The component does not export the `vnode` interface, or exports another version of it.
    #[error("{found}; this host supports {expected}")]
    World {
        /// A description of what the component exports instead.
        found: String,
        /// The required package and version.
        expected: &'static str,
    },
    /// The imports and exports have the right names but the wrong types.
    #[error("the types of the component's imports or exports do not match {expected}: {why}")]
    Types {
        /// The required WIT package and version.
        expected: &'static str,
        /// wasmtime's description of the mismatch.
        why: String,
    },
    /// The guest calls a sleep function. Only host version 0.1.0 reports this error; later versions
    /// load the guest and fail the command that sleeps.
    #[error(
        "the guest sleeps (for example with `std::thread::sleep`), which is not allowed; use a \
         timer instead"
    )]
    Sleeps,
    /// The guest failed in `describe`.
    #[error("the guest failed in describe: {0}")]
    Describe(GuestError),
    /// The guest cannot migrate from the oldest schema that it reads.
    #[error("the guest declares a migration from schema {from} to {to}, but it fails: {error}")]
    Migrate {
        /// The oldest schema that the guest reads.
        from: u32,
        /// The schema that the guest writes.
        to: u32,
        /// The error from `migrate`.
        error: GuestError,
    },
    /// The guest's descriptor is invalid.
    #[error("the guest's descriptor is invalid: {0}")]
    Descriptor(#[from] DescriptorError),
}

/// A compiled guest, ready to be instantiated.
#[derive(Clone)]
pub struct Guest {
    /// The original guest, if this guest is a copy that was [configured](Guest::configured) for a
    /// service.
    origin: Option<Arc<Guest>>,
    limits: Arc<Limits>,
    /// Includes the readable secrets.
    config: Arc<BTreeMap<String, String>>,
    secrets: ReadableSecrets,
    endpoints: Arc<Endpoints>,
    engine: Engine,
    compiled: Compiled,
    pre: InstancePre<VnodeState>,
    indices: bindings::GuestEffectsIndices,
    scratch: bindings::GuestEffectsPre<Scratch>,
    batch: Option<optional_exports::BatchExportIndices>,
    lifecycle: Option<optional_exports::LifecycleExportIndices>,
    migration: Option<Migration>,
    declared: Declared,
    app: Arc<App>,
    pub(crate) renames: Option<Arc<Renames>>,
    /// The name by which its calls address its own service. A restored copy keeps its origin's.
    pub(crate) own_name: Arc<str>,
    table_notes: Arc<DeployNotes>,
    /// Whether its service is strong, so that the host repairs its listed tables.
    pub(crate) is_in_strong_service: bool,
    /// The long workflows whose code is still running in this version, with this configuration.
    pub(crate) suspended: Arc<crate::workflow::Suspensions>,
    /// The workflows that have recently failed on this node, in this version and configuration.
    pub(crate) workflow_failures: Arc<vnode_workflow::failures::Failures>,
    /// The instances that the vnodes of this version and configuration share.
    pub(crate) lender: Arc<Lender>,
    digest: String,
    bytes: usize,
    settles: bool,
    lists_tables: bool,
    imports: Vec<String>,
    exports: Vec<String>,
    descriptor: Arc<Descriptor>,
}

impl Guest {
    /// Validates and compiles `bytes`, and reads the guest's descriptor.
    pub fn load(
        engine: &Engine,
        cache: Option<&CompileCache>,
        bytes: &[u8],
    ) -> Result<Guest, LoadError> {
        let digest = check_file(bytes, engine.limits())?;
        let engine = &engine.for_component(bytes);
        let compiled = Compiled::new(engine, cache, bytes);
        let compiled = compiled.map_err(|error| LoadError::Invalid(engine.explain(&error)))?;
        let wasmtime = engine.wasmtime();
        let component_type = compiled.component().component_type();
        let imported: Vec<_> = component_type
            .imports(wasmtime)
            .filter(|(name, _)| !compiled.provides(name))
            .collect();
        let imports: Vec<String> = imported.iter().map(|&(name, _)| name.to_owned()).collect();
        let exports: Vec<String> = component_type
            .exports(wasmtime)
            .map(|(name, _)| name.to_owned())
            .collect();
        let needed = imported
            .iter()
            .filter(|(_, item)| !is_only_types(wasmtime, &item.ty));
        check_imports(needed.map(|&(name, _)| name))?;
        check_exports(&exports)?;

        let source: Arc<[u8]> = sections::source_of(bytes).unwrap_or_default().into();
        let pre = link::<VnodeState>(
            engine,
            (&compiled, &source),
            imports::add_to_linker,
            VnodeState::budget,
        )?;
        let indices = bindings::GuestEffectsIndices::new(&pre).map_err(types)?;
        let scratch = link::<Scratch>(
            engine,
            (&compiled, &source),
            imports::add_scratch_to_linker,
            Scratch::budget,
        )?;
        let scratch = bindings::GuestEffectsPre::new(scratch).map_err(types)?;
        let has = |interface: &str| exports.iter().any(|name| name == interface);
        let described = Scratch::run_once(engine, engine.load_budget(), |store| {
            let guest = scratch.instantiate(&mut *store)?;
            guest.vnode_host_vnode().call_describe(store)
        });
        let mut descriptor: Descriptor = described.map_err(LoadError::Describe)?.into();
        let app = App::read(engine, (&scratch, has), bytes, &mut descriptor)?;
        descriptor.check()?;
        let batch = has(interface::BATCH)
            .then(|| optional_exports::BatchExportIndices::new(&pre))
            .transpose()
            .map_err(types)?;
        let lifecycle = has(interface::LIFECYCLE)
            .then(|| optional_exports::LifecycleExportIndices::new(&pre))
            .transpose()
            .map_err(types)?;
        let migration = has(interface::MIGRATION)
            .then(|| Migration::probe(engine, &scratch, &descriptor))
            .transpose()?;
        let declared = Declared::read(engine, &scratch, has, &descriptor)?;
        let is_large = declared
            .server
            .as_ref()
            .is_some_and(|server| server.large_limits);
        Ok(Guest {
            origin: None,
            declared,
            renames: Renames::of(&app.manifest, &FieldNames::default()).map(Arc::new),
            own_name: descriptor.name.as_str().into(),
            app: Arc::new(app),
            table_notes: Arc::new(DeployNotes::of(bytes).map_err(LoadError::Invalid)?),
            is_in_strong_service: false,
            suspended: Arc::default(),
            workflow_failures: Arc::default(),
            lender: Arc::default(),
            limits: Arc::clone(if is_large {
                engine.large_limits()
            } else {
                engine.limits()
            }),
            config: Arc::default(),
            secrets: ReadableSecrets::default(),
            endpoints: Arc::default(),
            engine: engine.clone(),
            compiled,
            pre,
            indices,
            scratch,
            batch,
            lifecycle,
            migration,
            digest,
            bytes: bytes.len(),
            settles: sections::settles(bytes),
            lists_tables: (imports.iter()).any(|name| name.starts_with(interface::TABLES))
                && descriptor.command(FILL).is_some(),
            imports,
            exports,
            descriptor: Arc::new(descriptor),
        })
    }

    /// Returns a copy of this guest with the name and settings of a service. The compiled code is
    /// shared.
    pub fn configured(self: &Arc<Self>, name: &str, settings: &Settings) -> Arc<Guest> {
        self.configured_with(name, settings, &ReadableSecrets::default())
    }

    /// Makes a configured guest use the stand-ins of the secrets that it lacks. That is only for a
    /// guest which serves nobody, as in a replay or in the checks before a deploy.
    #[doc(hidden)]
    pub fn with_stand_ins(mut self: Arc<Self>) -> Arc<Guest> {
        let config = Arc::make_mut(&mut Arc::make_mut(&mut self).config);
        config.insert(USE_STAND_INS.into(), String::new());
        self
    }

    /// Like [`configured`](Self::configured), with secrets that the guest reads as settings.
    #[doc(hidden)]
    pub fn configured_with(
        self: &Arc<Self>,
        name: &str,
        settings: &Settings,
        secrets: &ReadableSecrets,
    ) -> Arc<Guest> {
        let origin = self.origin.as_ref().unwrap_or(self);
        let config = settings.config.iter().chain(secrets.iter());
        // No setting may make a deployed service use a stand-in, which is not secret.
        let config = config.filter(|(key, _)| *key != USE_STAND_INS);
        let config = config.map(|(key, value)| (key.clone(), value.clone()));
        let mut limits = Limits::clone(&origin.limits);
        if let Some(ms) = settings.limits.command_budget_ms {
            limits.command_budget = Duration::from_millis(ms);
        }
        if let Some(bytes) = settings.limits.memory_bytes {
            let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
            limits.memory_bytes_max = limits.memory_bytes_max.min(bytes);
        }
        let mut guest = Guest {
            origin: Some(Arc::clone(origin)),
            limits: Arc::new(limits),
            config: Arc::new(config.collect()),
            secrets: secrets.clone(),
            endpoints: Arc::new(settings.endpoints.clone()),
            renames: Renames::of(origin.manifest(), &FieldNames::read(&settings.config))
                .map(Arc::new),
            own_name: settings.origin().unwrap_or(name).into(),
            is_in_strong_service: settings.mode == Mode::Strong,
            suspended: Arc::default(),
            workflow_failures: Arc::default(),
            lender: Arc::default(),
            ..Guest::clone(origin)
        };
        if guest.descriptor.name != name {
            name.clone_into(&mut Arc::make_mut(&mut guest.descriptor).name);
        }
        if settings.last_write_wins {
            guest.keep_last_write();
        }
        Arc::new(guest)
    }

    /// The name that the component declares, which may differ from its service's name.
    pub fn declared_name(&self) -> &str {
        &self.origin.as_deref().unwrap_or(self).descriptor.name
    }

    /// Whether a rollout of this version [settles](sections::settles).
    #[doc(hidden)]
    pub fn settles(&self) -> bool {
        self.settles
    }

    /// The description of this guest version that the cluster map stores.
    pub fn release(&self) -> Release {
        Release {
            digest: self.digest.clone(),
            version: self.descriptor.version.clone(),
            schema_reads_from: self.descriptor.schema_reads_from,
            schema_writes: self.descriptor.schema_writes,
            schema_stores_from: self.stores_from(),
            bytes: self.bytes as u64,
        }
    }

    /// The names of the guest's commands that its service reserves, so that clients can call them
    /// without a service prefix.
    pub fn claimed_names(&self) -> BTreeSet<String> {
        let names = self.descriptor.commands.iter().map(|spec| &spec.name);
        names.filter(|name| !self.yields(name)).cloned().collect()
    }

    /// The secrets that the guest may read.
    #[doc(hidden)]
    pub fn secrets(&self) -> &ReadableSecrets {
        &self.secrets
    }

    /// The configuration of the guest's service, with its readable secrets.
    #[doc(hidden)]
    pub fn config(&self) -> &BTreeMap<String, String> {
        &self.config
    }

    pub(super) fn endpoints(&self) -> &Endpoints {
        &self.endpoints
    }

    /// The guest's validated descriptor.
    pub fn descriptor(&self) -> &Arc<Descriptor> {
        &self.descriptor
    }

    /// Forces the last-write-wins merge policy, overriding the descriptor.
    pub fn keep_last_write(&mut self) {
        Arc::make_mut(&mut self.descriptor).merge = MergePolicy::LastWrite;
    }

    /// SHA-256 of the component, hexadecimal.
    pub fn digest(&self) -> &str {
        &self.digest
    }

    /// Size of the component, bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The names of the component's imports.
    pub fn imports(&self) -> &[String] {
        &self.imports
    }

    /// The names of the component's exports.
    pub fn exports(&self) -> &[String] {
        &self.exports
    }

    /// Whether the guest declares strong consistency as its default.
    pub fn is_strong(&self) -> bool {
        self.declared.is_strong
    }

    /// Whether a command gives up its unprefixed name if another service has a command of the same
    /// name.
    pub fn yields(&self, command: &str) -> bool {
        self.declared.yielding.contains(command)
            || Command::named(command).is_some() && self.manifest().has_workflows()
            || self.is_queue_command(command)
            || self.manifest().policy(command).visibility == Visibility::Internal
    }

    /// The guest's procedures, routes, static files and access rules.
    #[doc(hidden)]
    pub fn manifest(&self) -> &Manifest {
        &self.app.manifest
    }

    pub(super) fn app(&self) -> &App {
        &self.app
    }

    /// Whether a command may block until a row of its tag changes.
    pub fn may_wait(&self, command: &str) -> bool {
        self.declared.waiting.contains(command)
    }

    /// The optional metadata that the guest declares for a command in addition to its descriptor
    /// entry.
    pub fn details(&self, command: &str) -> Details {
        self.syntax(command).details
    }

    /// Everything that the guest declares for a command in addition to its descriptor entry.
    #[doc(hidden)]
    pub fn syntax(&self, command: &str) -> &Syntax {
        self.declared.syntax.get(command).unwrap_or(Syntax::PLAIN)
    }

    /// The guest's declaration, if it stands in for a data server.
    #[doc(hidden)]
    #[inline]
    pub fn server(&self) -> Option<&Server> {
        self.declared.server.as_ref()
    }

    /// Whether the guest gets the node's higher limits.
    #[doc(hidden)]
    pub fn has_large_limits(&self) -> bool {
        self.server().is_some_and(|server| server.large_limits)
    }

    /// The limits that the node gives this guest, before a service lowers them.
    #[doc(hidden)]
    pub fn node_limits(&self) -> &Limits {
        &self.origin.as_deref().unwrap_or(self).limits
    }

    /// Whether the guest can set timers and send messages.
    pub fn uses_effects(&self) -> bool {
        let mut imports = self.imports.iter();
        self.manifest().has_workflows()
            || !self.queues().is_empty()
            || self.lists_tables()
            || imports.any(|name| {
                name.starts_with(interface::EFFECTS) || name.starts_with(interface::OUTBOUND)
            })
    }

    /// Whether the host maintains the guest's tables, and can have the guest read their records.
    #[doc(hidden)]
    pub fn lists_tables(&self) -> bool {
        self.lists_tables
    }

    /// What the deploy of this version has found out about the stored records.
    #[doc(hidden)]
    pub fn table_notes(&self) -> &Arc<DeployNotes> {
        &self.table_notes
    }

    /// Whether the guest can set expiry times on rows.
    pub fn uses_expiry(&self) -> bool {
        let mut imports = self.imports.iter();
        imports.any(|name| name.starts_with(interface::EXPIRY))
    }

    /// Whether the guest exports the batch interface.
    pub fn has_batch(&self) -> bool {
        self.batch.is_some()
    }

    /// Whether the guest exports the lifecycle hooks for handoff and termination.
    pub fn has_lifecycle(&self) -> bool {
        self.lifecycle.is_some()
    }

    /// Whether the guest can migrate stored values between schemas.
    pub fn migrates(&self) -> bool {
        self.migration.is_some()
    }

    /// The oldest schema in which the guest's writes can be stored.
    pub fn stores_from(&self) -> u32 {
        let own = self.descriptor.schema_writes;
        self.migration.as_ref().map_or(own, Migration::back_to)
    }

    pub(super) fn migration(&self) -> Option<&Migration> {
        self.migration.as_ref()
    }

    pub(super) fn scratch(&self) -> &bindings::GuestEffectsPre<Scratch> {
        &self.scratch
    }

    /// The limits on one of the guest's replies.
    pub fn reply_limits(&self) -> ReplyLimits {
        ReplyLimits {
            bytes_max: self.limits().reply_bytes_max,
            ..ReplyLimits::default()
        }
    }

    /// The limits of the guest's instances.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// The engine that compiled the guest and runs it.
    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    pub(super) fn compiled(&self) -> &Compiled {
        &self.compiled
    }

    pub(super) fn pre(&self) -> &InstancePre<VnodeState> {
        &self.pre
    }

    /// Looks up the exports of a new instance.
    pub(super) fn bind(
        &self,
        store: &mut Store<VnodeState>,
        instance: &Instance,
    ) -> wasmtime::Result<Bound> {
        let batch = match &self.batch {
            Some(exports) => Some(exports.load(&mut *store, instance)?),
            None => None,
        };
        Ok(Bound {
            vnode: self.indices.load(&mut *store, instance)?,
            serves_any: match &batch {
                Some(exports) => exports.vnode_host_batch().call_serves_any(&mut *store)?,
                None => false,
            },
            batch,
            text: match &self.app.text {
                Some(exports) => Some(exports.load(&mut *store, instance)?),
                None => None,
            },
            lifecycle: match &self.lifecycle {
                Some(exports) => Some(exports.load(&mut *store, instance)?),
                None => None,
            },
        })
    }

    /// Merges concurrent values by the merge policy, within `budget`. `values` must be non-empty
    /// and sorted latest first.
    ///
    /// A custom merge runs in a temporary instance, because the vnode's own instance may be in the
    /// middle of a call.
    pub fn join(
        &self,
        key: &[u8],
        values: &[&[u8]],
        budget: Duration,
    ) -> Result<Vec<u8>, GuestError> {
        match (self.descriptor.merge, values) {
            (MergePolicy::Custom, [_, _, ..]) => {
                let values: Vec<Vec<u8>> = values.iter().map(|v| v.to_vec()).collect();
                Scratch::run_once(&self.engine, budget, |store| {
                    let guest = self.scratch.instantiate(&mut *store)?;
                    guest.vnode_host_vnode().call_merge(store, key, &values)
                })
            }
            (_, [latest, ..]) => Ok(latest.to_vec()),
            (_, []) => Ok(Vec::new()),
        }
    }
}

fn check_file(bytes: &[u8], limits: &Limits) -> Result<String, LoadError> {
    if bytes.len() > limits.component_bytes_max {
        return Err(LoadError::TooLarge {
            bytes: bytes.len(),
            max: limits.component_bytes_max,
        });
    }
    // The four bytes after the magic number hold a version and a layer. A core module has version 1
    // and layer 0; a component has layer 1.
    match bytes.split_at_checked(8) {
        Some((b"\0asm\x01\0\0\0", _)) => return Err(LoadError::CoreModule),
        Some((head, _)) if head.starts_with(b"\0asm") => {}
        _ => return Err(LoadError::NotWasm),
    }
    Ok(digest_of(bytes))
}

/// The SHA-256 of a component, in hexadecimal digits.
pub fn digest_of(bytes: &[u8]) -> String {
    // On a CPU without SHA instructions, ring is twice as fast as sha2.
    let digest = digest(&SHA256, bytes);
    digest
        .as_ref()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

/// Whether an import only describes values, and so needs nothing from the host. componentize-py
/// leaves such imports in every component.
fn is_only_types(engine: &wasmtime::Engine, import: &ComponentItem) -> bool {
    match import {
        ComponentItem::Type(_) => true,
        ComponentItem::ComponentInstance(interface) => {
            let mut members = interface.exports(engine).peekable();
            members.peek().is_some() && members.all(|(_, item)| is_only_types(engine, &item.ty))
        }
        _ => false,
    }
}

fn check_imports<'a>(mut imports: impl Iterator<Item = &'a str>) -> Result<(), LoadError> {
    let offered = |name: &str| {
        let mut contract = interface::OFFERED.iter();
        wasi::offers(name) || contract.any(|prefix| name.starts_with(prefix))
    };
    match imports.find(|name| !offered(name)) {
        None => Ok(()),
        Some(import) => Err(LoadError::Import {
            import: import.to_owned(),
        }),
    }
}

fn check_exports(exports: &[String]) -> Result<(), LoadError> {
    if exports.iter().any(|name| name == interface::VNODE) {
        return Ok(());
    }
    let found = match exports
        .iter()
        .find(|name| name.starts_with("vnode:host/vnode"))
    {
        Some(other) => format!("the component exports {other:?}"),
        None if exports.is_empty() => "the component exports nothing".to_owned(),
        None => format!(
            "the component exports {}, but no vnode interface",
            exports.join(", ")
        ),
    };
    Err(LoadError::World {
        found,
        expected: interface::VNODE,
    })
}

pub(super) fn types(error: wasmtime::Error) -> LoadError {
    LoadError::Types {
        expected: interface::NAME,
        why: one_line(&format!("{error:#}")),
    }
}

fn link<T: wasi::WasiState>(
    engine: &Engine,
    (compiled, source): (&Compiled, &Arc<[u8]>),
    add: fn(&mut Linker<T>) -> wasmtime::Result<()>,
    budget: fn(&T) -> &Budget,
) -> Result<InstancePre<T>, LoadError> {
    let (mut linker, component) = (Linker::new(engine.wasmtime()), compiled.component());
    compiled.add_to_linker(&mut linker).map_err(types)?;
    let (source, load_budget) = (Arc::clone(source), engine.load_budget());
    // Loading a program may take longer than the command during which it happens.
    let read = move |store: StoreContextMut<'_, T>, ()| {
        budget(store.data()).raise(load_budget);
        Ok((source.to_vec(),))
    };
    let interface = linker.instance(interface::SOURCE);
    interface
        .and_then(|mut one| one.func_wrap("read", read))
        .map_err(types)?;
    add(&mut linker).map_err(types)?;
    wasi::add_to_linker(&mut linker, component).map_err(types)?;
    // The remaining imports belong to allowed interfaces but are not implemented, so they trap when
    // called.
    linker
        .define_unknown_imports_as_traps(component)
        .map_err(types)?;
    linker.instantiate_pre(component).map_err(types)
}
