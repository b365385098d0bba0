//! One run of a live query: what it may call, and what the host learns from its reads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::origin::Annotated;
use vnode::service::Service;
use vnode_files::LiveQuery;
use vnode_protocol::descriptor::{CommandKind, CommandSpec};
use vnode_protocol::fault::Code;
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_wasm::app::Operation;

use crate::Runtime;
use crate::pubsub::Dependencies;
use crate::router::{read, retry};

/// One run of a live query.
pub struct QueryRun {
    dependencies: Arc<Dependencies>,
    is_personal: AtomicBool,
    is_incomplete: AtomicBool,
    renewal: Mutex<Option<Instant>>,
}

impl QueryRun {
    /// A run that records its reads in `dependencies`.
    pub fn new(dependencies: &Arc<Dependencies>) -> QueryRun {
        QueryRun {
            dependencies: Arc::clone(dependencies),
            is_personal: AtomicBool::new(false),
            is_incomplete: AtomicBool::new(false),
            renewal: Mutex::default(),
        }
    }

    /// Whether its result may depend on its user.
    pub fn is_personal(&self) -> bool {
        self.is_personal.load(Relaxed)
    }

    /// Whether the cluster has failed to answer it or one of its reads. Its result then means
    /// nothing, even if the guest has handled the error, and no change will make it run again.
    pub fn is_incomplete(&self) -> bool {
        self.is_incomplete.load(Relaxed)
    }

    /// When the query must run again to replace the URLs that it has signed.
    #[doc(hidden)]
    pub fn renewal(&self) -> Option<Instant> {
        *self.renewal.lock()
    }

    pub(super) fn note_personal(&self, is_personal: bool) {
        self.is_personal.fetch_or(is_personal, Relaxed);
    }

    pub(super) fn note_failure(&self, error: &[u8]) {
        self.is_incomplete
            .fetch_or(retry::is_unanswered(error), Relaxed);
    }

    pub(super) async fn read(
        &self,
        runtime: &Runtime,
        executor: Option<usize>,
        command: (GuestCommand, CommandArgs),
    ) -> Vec<u8> {
        self.interpret(read::once(runtime, executor, command, Some(&self.dependencies)).await)
    }

    /// Prepares a read that the caller sends itself.
    pub(super) fn watch(
        &self,
        of: (&Runtime, &Service),
        hash: u64,
        words: &CommandArgs,
    ) -> CommandArgs {
        read::watching(of, &self.dependencies, hash, words)
    }

    /// Learns from the answer to a read, and returns the guest's reply.
    pub(super) fn interpret(&self, reply: Vec<u8>) -> Vec<u8> {
        if let Some(Annotated::Shared(shared)) = Annotated::decode(&reply) {
            return shared.to_vec();
        }
        self.note_personal(true);
        self.note_failure(&reply);
        reply
    }
}

impl LiveQuery for QueryRun {
    fn will_read(&self, owner: u64) {
        self.dependencies.will_read(owner);
    }

    fn renew_after(&self, time: Duration) {
        let (mut renewal, at) = (self.renewal.lock(), Instant::now() + time);
        *renewal = Some(renewal.map_or(at, |other| other.min(at)));
    }
}

/// Refuses an operation that has an effect, or whose result a live query could not follow.
pub(super) fn check_operation(operation: &Operation) -> Result<(), Failure> {
    match operation.name.as_str() {
        "file-info" | "file-url" | "abort" => Ok(()),
        name if name.starts_with("file-") => Err(refusal("it opens, uploads or deletes a file")),
        _ => Err(refusal("it fetches, streams or sleeps")),
    }
}

/// Refuses a command whose changes a live query could not follow.
pub(super) fn check(service: &Service, spec: &CommandSpec) -> Result<(), Failure> {
    match (spec.kind, service.is_strong()) {
        (CommandKind::Read, true) => Ok(()),
        (CommandKind::Read, false) => {
            Err(refusal(&format!("{} is a causal service", service.name())))
        }
        _ => Err(refusal(&format!("{} is not a read with a key", spec.name))),
    }
}

pub(super) fn refusal(why: &str) -> Failure {
    let why = format!("a live query can only call the reads of strong services, but {why}");
    Failure::refused(Code::Invalid, why)
}
