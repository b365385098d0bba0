//! A command for the typed interface, and the guest exports that accept such a command.

use vnode_protocol::descriptor::{CommandSpec, Descriptor};
use wasmtime::Store;
use wasmtime::component::{ComponentType, Lower, TypedFunc};

use super::bindings::exports::vnode::host::vnode as exported;
use super::bindings::vnode::host::types::{Error, Node, ReplicaKind};
use super::state::{Scope, VnodeState};

/// One command for the typed interface.
#[derive(Clone, Debug)]
pub struct TypedCommand {
    /// The command's name, as spelled in the descriptor.
    pub name: String,
    /// Arguments after the name.
    pub args: Vec<Vec<u8>>,
    /// The command's cluster-wide id.
    pub request_id: u64,
    /// Whether the vnode is a fallback.
    pub fallback: bool,
    /// The command's range, write permission, timestamp and random seed.
    pub scope: Scope,
}

/// A [`TypedCommand`] that borrows its name and arguments.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct CommandRef<'a> {
    pub name: &'a str,
    /// The command's likely position in the guest's descriptor, which spares a search by name.
    pub position: Option<u16>,
    pub args: &'a [&'a [u8]],
    pub request_id: u64,
    pub fallback: bool,
    pub scope: Scope,
}

impl<'a> CommandRef<'a> {
    /// The command's declaration.
    pub(crate) fn spec<'d>(&self, descriptor: &'d Descriptor) -> Option<&'d CommandSpec> {
        self.position
            .and_then(|at| descriptor.commands.get(usize::from(at)))
            .filter(|spec| spec.name == self.name)
            .or_else(|| Some(descriptor.command(self.name)?.1))
    }

    /// Calls `run` with this command and other arguments.
    #[inline(never)]
    pub(crate) fn with_args<T>(
        &self,
        args: &[Vec<u8>],
        run: impl FnOnce(&CommandRef<'_>) -> T,
    ) -> T {
        let args = &Vec::from_iter(args.iter().map(Vec::as_slice));
        run(&CommandRef { args, ..*self })
    }

    /// The argument at `position`, where the name counts as position 0.
    pub(crate) fn word(&self, position: usize) -> Option<&'a [u8]> {
        self.args.get(position.checked_sub(1)?).copied()
    }
}

impl TypedCommand {
    /// Calls `run` with a borrowed view of the command.
    #[doc(hidden)]
    pub fn with_ref<T>(&self, run: impl FnOnce(CommandRef<'_>) -> T) -> T {
        let args: Vec<&[u8]> = self.args.iter().map(Vec::as_slice).collect();
        run(CommandRef {
            name: &self.name,
            position: None,
            args: &args,
            request_id: self.request_id,
            fallback: self.fallback,
            scope: self.scope,
        })
    }
}

/// A borrowed form of the WIT record `command`. The generated type owns its fields, so using it
/// would copy the arguments on every call. When an instance starts, this type is checked against
/// the guest's type.
#[derive(ComponentType, Lower)]
#[component(record)]
pub(super) struct Lowered<'a> {
    name: &'a str,
    args: &'a [&'a [u8]],
    context: Context<'a>,
}

#[derive(ComponentType, Lower)]
#[component(record)]
pub(super) struct Context<'a> {
    #[component(name = "now-ms")]
    now_ms: u64,
    seed: u64,
    #[component(name = "request-id")]
    request_id: u64,
    partition: u32,
    node: &'a str,
    replica: ReplicaKind,
}

impl<'a> Lowered<'a> {
    pub(super) fn new(command: &CommandRef<'a>, state: &VnodeState, node: &'a str) -> Lowered<'a> {
        Lowered {
            name: command.name,
            args: command.args,
            context: Context {
                now_ms: command.scope.now_ms,
                seed: command.scope.seed,
                request_id: command.request_id,
                partition: u32::from(state.partition().number()),
                node,
                replica: match command.fallback {
                    true => ReplicaKind::Fallback,
                    false => ReplicaKind::Primary,
                },
            },
        }
    }
}

type Export<Params, Answer> = TypedFunc<Params, (Result<Answer, Error>,)>;

/// The exports `handle` and `handle-coverage` of one instance.
pub(super) struct Handlers {
    pub(super) command: Export<(Lowered<'static>,), Vec<Node>>,
    pub(super) page: Export<(Lowered<'static>, Option<&'static [u8]>), exported::CoveragePage>,
}

impl Handlers {
    pub(super) fn of(
        exports: &exported::Guest,
        store: &Store<VnodeState>,
    ) -> wasmtime::Result<Handlers> {
        Ok(Handlers {
            command: exports.func_handle().func().typed(store)?,
            page: exports.func_handle_coverage().func().typed(store)?,
        })
    }
}
