//! The guest boundary: compiles and validates components, creates instances, calls them, and
//! contains their failures.
//! This crate is internal to the host. Its API may change in any release, except for the items that
//! releases up to 0.1.3 have documented.
//!
//! This crate owns all use of wasmtime. It knows nothing of connections, routing or the ring beyond
//! one partition. Guests are untrusted: every value that they return is validated before use.
//!
//! See `guest` for the checks at load time, `instance` for the calls, and `imports` for the host
//! functions.

#[doc(hidden)]
pub mod app;
mod backtrace;
mod batch;
mod budget;
mod cache;
mod command;
mod compat;
mod compiled;
mod compiler;
pub mod component_store;
mod declared;
mod engine;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
mod guest;
mod guest_log;
mod imports;
mod instance;
mod lending;
mod memory;
mod migration;
mod optional_exports;
mod placement;
mod queue;
pub mod random;
mod refusal;
mod renames;
mod reply;
mod scan;
mod secrets;
mod siblings;
mod signatures;
mod state;
#[doc(hidden)]
pub mod tables;
mod text;
#[doc(hidden)]
pub mod usage;
mod values;
mod wasi;
#[doc(hidden)]
pub mod workflow;

pub use backtrace::GuestBacktrace;
pub use batch::{Answer, Effect, Effects, FrameHead, FrameWriter, answers};
#[doc(hidden)]
#[doc(hidden)]
pub use budget::interrupt_without;
pub use budget::{Budget, thread_cpu_time};
pub use cache::CompileCache;
#[doc(hidden)]
pub use command::CommandRef;
pub use command::TypedCommand;
pub use engine::{Engine, Limits};
pub use guest::{Guest, LoadError, digest_of, interface};
pub use guest_log::{GuestLog, LOST_WORK, LogEntry, LogPage};
pub use instance::{CoveragePage, Done, Hook, Instance, Prepared};
pub use placement::Placement;
pub use refusal::{Refusal, fault_of_store};
pub use secrets::ReadableSecrets;
pub use state::{EffectError, Lifetime, Lifetimes, Scope, VnodeState, Written};
pub use values::{Schemas, Values};
pub use vnode_replica::{Compared, Digests};

use bindings::exports::vnode::host::vnode as exported;
use vnode_protocol::descriptor::{
    Aggregate, CommandKind, CommandSpec, Descriptor, KeyRange, MergePolicy, Quorum,
};
use vnode_protocol::resp::wire::is_code;

/// Types and traits generated from `wit/`. They are private to this crate.
#[allow(
    missing_docs,
    reason = "these bindings are generated from wit/, where every item is documented"
)]
mod bindings {
    wasmtime::component::bindgen!({
        path: "../../wit",
        world: "guest-effects",
        imports: { default: trappable },
    });
}

/// Why a guest call failed. The instance and its uncommitted writes are discarded.
#[derive(Debug, thiserror::Error, Clone, PartialEq, Eq)]
pub enum GuestError {
    /// The guest trapped: a panic, `unreachable`, an out-of-bounds access or exhausted memory.
    #[error("{why}")]
    Trap {
        /// The guest's panic message, or the trap.
        why: String,
        /// The guest's backtrace, which is not sent to clients.
        frames: GuestBacktrace,
    },
    /// The guest exceeded its time budget.
    #[error("guest exceeded its time budget")]
    Deadline,
    /// The guest's reply exceeds the size limit.
    #[error("{0}")]
    TooBig(String),
    /// The guest returned a result that the guest interface does not allow.
    #[error("the guest violated the host interface contract: {0}")]
    Contract(String),
}

impl GuestError {
    /// Classifies a wasmtime error. `stderr` is what the guest last wrote to stderr, usually its
    /// panic message.
    fn from_wasmtime(error: &wasmtime::Error, stderr: Option<String>) -> GuestError {
        let trap = error.downcast_ref::<wasmtime::Trap>();
        if trap == Some(&wasmtime::Trap::Interrupt) {
            return GuestError::Deadline;
        }
        let why = stderr.unwrap_or_else(|| match trap {
            Some(trap) => trap.to_string(),
            None => one_line(&error.root_cause().to_string()),
        });
        GuestError::Trap {
            why,
            frames: GuestBacktrace::of(error),
        }
    }

    /// The guest's backtrace, if it is known.
    pub fn backtrace(&self) -> Option<&GuestBacktrace> {
        match self {
            GuestError::Trap { frames, .. } => frames.shown(),
            _ => None,
        }
    }
}

/// The text without line breaks, so that it fits an error reply.
fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Makes a guest's refusal fit an error reply: an uppercase code, and a single line of bounded
/// length.
pub fn sanitize_refusal(code: &str, message: &str) -> (String, String) {
    let code = if is_code(code) { code } else { "ERR" };
    let message: String = one_line(message).chars().take(1024).collect();
    (code.to_owned(), message)
}

impl From<exported::Descriptor> for Descriptor {
    fn from(d: exported::Descriptor) -> Descriptor {
        Descriptor {
            name: d.name,
            // The version is printed in logs and terminals, so control characters are removed.
            version: d.version.replace(char::is_control, ""),
            schema_reads_from: d.schema_reads_from,
            schema_writes: d.schema_writes,
            merge: match d.merge {
                exported::MergePolicy::LastWrite => MergePolicy::LastWrite,
                exported::MergePolicy::Siblings => MergePolicy::Siblings,
                exported::MergePolicy::Custom => MergePolicy::Custom,
            },
            commands: d.commands.into_iter().map(CommandSpec::from).collect(),
            quorum: Quorum {
                n: d.n,
                r: d.r,
                w: d.w,
            },
        }
    }
}

impl From<exported::CommandSpec> for CommandSpec {
    fn from(c: exported::CommandSpec) -> CommandSpec {
        CommandSpec {
            name: c.name,
            summary: c.summary,
            syntax: c.syntax,
            arity: c.arity,
            kind: match c.kind {
                exported::CommandKind::Read => CommandKind::Read,
                exported::CommandKind::Write => CommandKind::Write,
                exported::CommandKind::Each => CommandKind::Each,
                exported::CommandKind::Coverage => CommandKind::Coverage,
                exported::CommandKind::CoverageWrite => CommandKind::CoverageWrite,
                exported::CommandKind::Any => CommandKind::Any,
            },
            keys: c.keys.map(|k| KeyRange {
                first: k.first,
                last: k.last,
                step: k.step,
                prefix: k.prefix,
            }),
            blind: c.blind,
            aggregate: match c.aggregate {
                exported::Aggregate::Single => Aggregate::Single,
                exported::Aggregate::Sum => Aggregate::Sum,
                exported::Aggregate::Concat => Aggregate::Concat,
                exported::Aggregate::AllOk => Aggregate::AllOk,
                exported::Aggregate::Cursor => Aggregate::Cursor,
            },
            quorum: Quorum {
                n: c.n,
                r: c.r,
                w: c.w,
            },
        }
    }
}
