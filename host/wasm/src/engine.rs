//! One wasmtime engine for a node: its settings, its limits, and the clock that ends guests that run too long.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How often a running guest is looked at. A deadline is a number of these.
const TICK: Duration = Duration::from_millis(5);

/// All that a guest can name with 32 bits. An instance that has so much address space needs no checks of where it reads and writes.
/// Seen in turn at a pipeline of 16: 3 to 9 % more SETs per second; of GETs the runs disagree, by as much as two equal nodes do.
const WHOLE_MEMORY: u64 = 4 << 30;
/// Instances that can have it: half of what a process can name on x86-64. Elsewhere it may be far less.
const INSTANCES_WITH_WHOLE: usize = if cfg!(target_arch = "x86_64") {
    1 << 14
} else {
    0
};

/// The least time for a call that is made while a guest loads. Starting an interpreter on a busy
/// machine can take longer than a command may.
const LOAD_BUDGET_MIN: Duration = Duration::from_secs(5);

/// What one instance may use. Each is a setting; past it the call ends with an error, and nothing else suffers.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Linear memory of an instance, bytes.
    pub memory_bytes_max: usize,
    /// Elements of its tables.
    pub table_elements_max: usize,
    /// Stack of a call, bytes.
    pub stack_bytes_max: usize,
    /// Time for one command.
    pub command_budget: Duration,
    /// Calls of one command back into the host.
    pub host_calls_max: u32,
    /// Bytes of one reply.
    pub reply_bytes_max: usize,
    /// Bytes of a component.
    pub component_bytes_max: usize,
    /// Bytes of a key in the store.
    pub key_bytes_max: usize,
    /// Bytes of a value in the store.
    pub value_bytes_max: usize,
}

/// A wasmtime engine with its ticker. Cheap to clone; the ticker ends with the last clone.
#[derive(Clone)]
pub struct Engine {
    wasmtime: wasmtime::Engine,
    limits: Arc<Limits>,
    gc: bool,
    _ticker: Arc<Ticker>,
}

impl Engine {
    /// An engine for so many instances at most, each of which stays inside `limits`. Fails when the machine cannot run compiled guests.
    pub fn new(limits: Limits, instances_max: usize) -> wasmtime::Result<Engine> {
        Engine::with_gc(limits, instances_max, true)
    }

    /// The same with or without the garbage collection proposal, which is a large attack surface.
    #[doc(hidden)]
    pub fn with_gc(limits: Limits, instances_max: usize, gc: bool) -> wasmtime::Result<Engine> {
        let address_space = match instances_max <= INSTANCES_WITH_WHOLE {
            true => WHOLE_MEMORY,
            false => limits.memory_bytes_max as u64,
        };
        let mut config = wasmtime::Config::new();
        config
            .epoch_interruption(true)
            .max_wasm_stack(limits.stack_bytes_max)
            // No call is async, but wasmtime refuses a guest stack larger than this.
            .async_stack_size(limits.stack_bytes_max)
            .memory_reservation(address_space)
            .memory_guard_size(64 * 1024)
            .memory_may_move(false)
            // Files and lines of a failure, for a component that brings them along.
            .wasm_backtrace_details(wasmtime::WasmBacktraceDetails::Enable)
            .wasm_relaxed_simd(false)
            .wasm_memory64(false)
            .wasm_gc(gc)
            .cranelift_nan_canonicalization(true)
            .concurrency_support(false);
        let wasmtime = wasmtime::Engine::new(&config)?;
        let ticker = Ticker::start(&wasmtime)?;
        Ok(Engine {
            wasmtime,
            limits: Arc::new(limits),
            gc,
            _ticker: Arc::new(ticker),
        })
    }

    /// What its instances may use.
    pub fn limits(&self) -> &Arc<Limits> {
        &self.limits
    }

    /// The time for a call that is made while a guest loads, such as `describe`.
    pub(crate) fn load_budget(&self) -> Duration {
        self.limits.command_budget.max(LOAD_BUDGET_MIN)
    }

    /// Why a component does not compile, with the setting that would help if there is one.
    pub(super) fn explain(&self, error: &wasmtime::Error) -> String {
        let why = super::one_line(&error.root_cause().to_string());
        let mut words = why.split(|letter: char| !letter.is_alphanumeric());
        match !self.gc && words.any(|word| word.eq_ignore_ascii_case("gc")) {
            true => format!(
                "it uses WebAssembly garbage collection, which is off; start every node with --guest-gc ({why})"
            ),
            false => why,
        }
    }

    pub(super) fn wasmtime(&self) -> &wasmtime::Engine {
        &self.wasmtime
    }
}

/// Ticks of the engine's clock that make up `budget`, at least one; a call gets up to one tick more.
pub(super) fn ticks(budget: Duration) -> u64 {
    let ticks = budget.as_nanos().div_ceil(TICK.as_nanos());
    u64::try_from(ticks).unwrap_or(u64::MAX / 2).max(1)
}

/// The thread that advances the engine's epoch. It holds the engine weakly, so that it cannot keep it alive.
struct Ticker {
    stop: Arc<AtomicBool>,
}

impl Ticker {
    #[allow(clippy::disallowed_methods, reason = "the clock of real guests")]
    fn start(engine: &wasmtime::Engine) -> std::io::Result<Ticker> {
        let stop = Arc::new(AtomicBool::new(false));
        if vnode_cluster::simulation::is_active() {
            // A run of the simulator is a function of its seed, and how long a guest takes is not.
            return Ok(Ticker { stop });
        }
        let weak = engine.weak();
        let stopped = Arc::clone(&stop);
        std::thread::Builder::new()
            .name("guest-clock".into())
            .spawn(move || {
                while !stopped.load(Ordering::Relaxed) {
                    std::thread::sleep(TICK);
                    let Some(engine) = weak.upgrade() else { return };
                    engine.increment_epoch();
                }
            })?;
        Ok(Ticker { stop })
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}
