//! Traces the work of an async task: a client's command, a procedure, or an attempt of a task.
//!
//! The current span is local to the task, so that the layers in between need not pass it on. Every
//! request that the task submits carries it to its vnode.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::spans::{Label, Tracer};
use vnode_cluster::features::FeatureLevel;
use vnode_protocol::trace_context::TraceContext;

use crate::Runtime;

/// The header that carries a trace into and out of the cluster.
pub const HEADER: &str = "traceparent";
/// How many requests of one command are remembered for the slow log.
const REQUESTS_MAX: usize = 64;

tokio::task_local! {
    static CURRENT: Option<TraceContext>;
    static SPENT: RefCell<Spent>;
}

/// What a command has spent its time on.
#[derive(Clone, Debug, Default)]
pub(crate) struct Spent {
    /// The ids of its requests to vnodes.
    pub(crate) requests: smallvec::SmallVec<u64, 2>,
    /// The time in which a procedure took steps.
    pub(crate) procedure: Duration,
    /// Whether a procedure has fetched, streamed or slept. Such a wait does not count as slowness.
    pub(crate) has_waited: bool,
}

impl Spent {
    /// For a command that was a single request.
    pub(crate) fn on_request(id: u64) -> Spent {
        Spent {
            requests: [id].into(),
            procedure: Duration::ZERO,
            has_waited: false,
        }
    }
}

/// The span under which this task runs.
pub(crate) fn current() -> Option<TraceContext> {
    CURRENT.try_with(|current| *current).ok().flatten()
}

/// Runs `work` as part of the trace that a client's [`HEADER`] names, if it is valid.
pub fn continuing<F: Future>(
    header: Option<&[u8]>,
    work: F,
) -> impl Future<Output = F::Output> + use<F> {
    CURRENT.scope(header.and_then(TraceContext::parse), work)
}

/// Like [`continuing`], but beyond this node's rate the trace is only passed on, not recorded.
#[doc(hidden)]
pub fn continuing_untrusted<F: Future>(
    runtime: &Runtime,
    header: Option<&[u8]>,
    work: F,
) -> impl Future<Output = F::Output> + use<F> {
    let limited = |trace: TraceContext| TraceContext {
        is_sampled: trace.is_sampled && runtime.tracer().admit_untrusted(Instant::now()),
        ..trace
    };
    CURRENT.scope(header.and_then(TraceContext::parse).map(limited), work)
}

/// The current span, or else the start of a new trace if this node's rate allows one.
pub(crate) fn current_or_new(runtime: &Runtime, now: Instant) -> Option<TraceContext> {
    current().or_else(|| {
        runtime.tracer().start_trace(now).then(|| {
            let random = vnode_wasm::random::secret_seed(runtime.router.next_id());
            TraceContext {
                trace_id: u128::from_be_bytes(random.first_chunk().copied().unwrap_or_default()),
                span_id: 0,
                is_sampled: true,
            }
        })
    })
}

/// Runs `work` in a span of its own, if there is a `parent`.
pub(crate) async fn within<T>(
    runtime: &Runtime,
    parent: Option<TraceContext>,
    work: impl Future<Output = T> + Unpin,
    describe: impl FnOnce(&T) -> Label,
) -> T {
    let Some(parent) = parent else {
        return work.await;
    };
    let (tracer, id, begun) = (runtime.tracer(), runtime.router.next_id(), Instant::now());
    let result = CURRENT.scope(Some(tracer.child(parent, id)), work).await;
    tracer.finish((parent, id), (begun, Instant::now()), || describe(&result));
    result
}

/// Runs work on another task inside a span that [`current`] has returned.
pub(crate) async fn inside<T>(span: Option<TraceContext>, work: impl Future<Output = T>) -> T {
    CURRENT.scope(span, work).await
}

/// Runs `work`, and also returns what it has spent its time on.
pub(crate) async fn measured<T>(work: impl Future<Output = T> + Unpin) -> (T, Spent) {
    let measuring = async { (work.await, SPENT.with(RefCell::take)) };
    SPENT.scope(RefCell::default(), measuring).await
}

/// Notes a request that this task submits. If it runs a guest's command, it joins the trace.
pub(crate) fn note_request(runtime: &Runtime, id: u64, words: Option<&mut CommandArgs>) {
    _ = SPENT.try_with(|spent| {
        let requests = &mut spent.borrow_mut().requests;
        requests.extend((requests.len() < REQUESTS_MAX).then_some(id));
    });
    if let Some((parent, words)) = current().zip(words)
        && runtime.cluster.feature_level() >= FeatureLevel::V3
    {
        words.set_trace(parent);
    }
}

/// Notes that a procedure has taken a step since `begun`.
pub(crate) fn note_step(runtime: &Runtime, begun: Instant) {
    let now = Instant::now();
    _ = SPENT.try_with(|spent| spent.borrow_mut().procedure += now - begun);
    if let Some(parent) = current() {
        let span = (parent, runtime.router.next_id());
        runtime
            .tracer()
            .finish(span, (begun, now), || Label::internal("procedure"));
    }
}

/// Records that this task's procedure may wait for long on purpose.
pub(crate) fn note_long_wait() {
    _ = SPENT.try_with(|spent| spent.borrow_mut().has_waited = true);
}

impl Runtime {
    /// Where this node's spans go.
    #[doc(hidden)]
    #[inline]
    pub fn tracer(&self) -> &Arc<Tracer> {
        &self.observations.slow_log.tracer
    }
}
