//! A WASI 0.2 shim that gives no access to the system. It is enough for the standard libraries of
//! Rust, Python and JavaScript.
//!
//! - `cli`: the environment is empty and there is no terminal.
//! - `io`: stdin is closed, stdout and stderr go to the node's log, and sleeping traps.
//! - `clocks` and `random`: both derive from the running command.
//! - `config`: the settings of the guest's service.
//! - `denied`: files, sockets and HTTP can be imported, but every access is refused.
//!
//! Nothing here calls the operating system.

mod cli;
mod clocks;
mod config;
mod denied;
mod io;
mod random;

use std::collections::{BTreeMap, BTreeSet};

use wasmtime::Result;
use wasmtime::component::types::ComponentItem;
use wasmtime::component::{Component, Linker, Resource, ResourceType};

/// The WASI interfaces that the host implements, in any version 0.2.x.
const IMPLEMENTED: &[&str] = &[
    "wasi:cli/environment",
    "wasi:cli/exit",
    "wasi:cli/stdin",
    "wasi:cli/stdout",
    "wasi:cli/stderr",
    "wasi:cli/terminal-input",
    "wasi:cli/terminal-output",
    "wasi:cli/terminal-stdin",
    "wasi:cli/terminal-stdout",
    "wasi:cli/terminal-stderr",
    "wasi:io/error",
    "wasi:io/poll",
    "wasi:io/streams",
    "wasi:clocks/monotonic-clock",
    "wasi:clocks/wall-clock",
    "wasi:config/store",
    "wasi:random/random",
    "wasi:random/insecure",
    "wasi:random/insecure-seed",
];

/// The instance state that the WASI shim needs.
pub(super) trait WasiState: 'static {
    /// Handles the guest's output to stdout or stderr.
    fn print(&mut self, stream: Stream, text: &[u8]);
    /// Wall clock of the running command, milliseconds since 1970.
    fn now_ms(&self) -> u64;
    /// The next 64 bits of the running command's random stream.
    fn random(&mut self) -> u64;
    /// The service's configuration; `None` in calls that must not depend on it.
    fn config(&self) -> Option<&BTreeMap<String, String>> {
        None
    }
    /// The seed for the guest's hash maps.
    fn hash_map_seed(&mut self) -> (u64, u64) {
        (self.random(), self.random())
    }
}

/// A guest's output stream.
#[derive(Clone, Copy)]
pub(super) enum Stream {
    Stdout,
    Stderr,
}

/// A handle to any WASI resource. Resources are stateless, so the handle's number only encodes the
/// [`Kind`].
type Handle = Resource<Kind>;

#[derive(Clone, Copy)]
enum Kind {
    /// A resource that does nothing. As a stream, it discards writes and has nothing to read. As a
    /// pollable, it is always ready.
    Inert,
    Stdout,
    Stderr,
    /// A pollable for a future time. It never becomes ready, because the guest's clock does not
    /// advance during a command.
    Timer,
}

impl Kind {
    fn handle(self) -> Handle {
        Resource::new_own(self as u32)
    }

    fn is(self, handle: &Handle) -> bool {
        handle.rep() == self as u32
    }
}

/// Whether a component may import the interface `import`.
pub(super) fn offers(import: &str) -> bool {
    import
        .split_once("@0.2.")
        .is_some_and(|(name, _)| IMPLEMENTED.contains(&name) || denied::covers(name))
}

/// Adds the WASI shim to `linker`, once for each WASI version that `component` imports.
pub(super) fn add_to_linker<T: WasiState>(
    linker: &mut Linker<T>,
    component: &Component,
) -> Result<()> {
    let (engine, component) = (component.engine(), component.component_type());
    let mut versions = BTreeSet::new();
    for (import, item) in component.imports(engine).filter(|(name, _)| offers(name)) {
        let ComponentItem::ComponentInstance(interface) = item.ty else {
            continue;
        };
        versions.extend(import.split_once('@').map(|(_, version)| version));
        let mut instance = linker.instance(import)?;
        for (name, item) in interface.exports(engine) {
            match item.ty {
                ComponentItem::Resource(_) => {
                    instance.resource(name, ResourceType::host::<Kind>(), |_, _| Ok(()))?;
                }
                ComponentItem::ComponentFunc(_) if denied::covers(import) => {
                    denied::define(&mut instance, name)?;
                }
                _ => {}
            }
        }
    }
    for version in versions {
        cli::add_to_linker(linker, version)?;
        clocks::add_to_linker(linker, version)?;
        config::add_to_linker(linker, version)?;
        io::add_to_linker(linker, version)?;
        random::add_to_linker(linker, version)?;
    }
    Ok(())
}
