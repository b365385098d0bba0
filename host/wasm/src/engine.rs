//! A node's wasmtime engine: its settings, its limits, and the ticker that interrupts guests that
//! run too long.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::compiled::Parts;

/// How often a running guest checks its [budget](crate::Budget). A call may exceed its budget by up
/// to two ticks.
const TICK: Duration = Duration::from_millis(5);

/// The size of the full 32-bit address space. An instance that reserves this much needs no bounds
/// checks. In a benchmark, removing them gave 3 to 9 % more SETs per second at pipeline depth 16,
/// and no significant change for GETs.
const WHOLE_MEMORY: u64 = 4 << 30;
/// The maximum number of instances for which each may reserve [`WHOLE_MEMORY`]. On x86-64, these
/// reservations fill half of the process's address space. The limit is 0 on other architectures,
/// whose address space may be far smaller.
const INSTANCES_WITH_WHOLE: usize = if cfg!(target_arch = "x86_64") {
    1 << 14
} else {
    0
};
/// Instances reserve extra address space for their component's initial memory image only if all
/// instances together then fit in this size.
const ADDRESS_SPACE_MAX: u64 = 1 << 46;

/// The minimum time budget of a call that is made while a guest loads. On a busy machine, starting
/// a guest's interpreter can take longer than a command's budget.
const LOAD_BUDGET_MIN: Duration = Duration::from_secs(5);

/// The resource limits of one instance, each from a setting. Exceeding one fails only the current
/// call.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The maximum linear memory of an instance in bytes, on top of its component's data.
    pub memory_bytes_max: usize,
    /// The maximum number of table elements of an instance.
    pub table_elements_max: usize,
    /// The maximum stack size of a call, in bytes.
    pub stack_bytes_max: usize,
    /// The time budget of one command.
    pub command_budget: Duration,
    /// The maximum number of host calls per command.
    pub host_calls_max: u32,
    /// The maximum size of a reply, in bytes.
    pub reply_bytes_max: usize,
    /// The maximum size of a component, in bytes.
    pub component_bytes_max: usize,
    /// The maximum size of a stored key, in bytes.
    pub key_bytes_max: usize,
    /// The maximum size of a stored value, in bytes.
    pub value_bytes_max: usize,
}

/// A wasmtime engine, with the ticker that enforces the time limits of guest calls. Cheap to clone;
/// the ticker stops when the last clone is dropped.
#[derive(Clone)]
pub struct Engine {
    wasmtime: wasmtime::Engine,
    limits: Arc<Limits>,
    /// The limits of the guests that ask for large ones.
    large_limits: Arc<Limits>,
    /// In a guest's own clone, the size of its [image](crate::memory).
    image_bytes: usize,
    gc: bool,
    parts: Arc<Parts>,
    _ticker: Arc<Ticker>,
}

impl Engine {
    /// Creates an engine for at most `instances_max` instances, each within `limits`. Fails if the
    /// machine cannot run compiled guests.
    pub fn new(limits: Limits, instances_max: usize) -> wasmtime::Result<Engine> {
        Engine::with_gc(limits, instances_max, true)
    }

    /// Like [`new`](Self::new), but `gc` enables or disables the WebAssembly GC feature, which has
    /// a large attack surface.
    #[doc(hidden)]
    pub fn with_gc(limits: Limits, instances_max: usize, gc: bool) -> wasmtime::Result<Engine> {
        let limit = limits.memory_bytes_max as u64;
        let with_image = limit.saturating_add(limits.component_bytes_max as u64);
        let address_space = if instances_max <= INSTANCES_WITH_WHOLE {
            WHOLE_MEMORY
        } else if with_image.saturating_mul(instances_max as u64) <= ADDRESS_SPACE_MAX {
            with_image
        } else {
            limit
        };
        let mut config = wasmtime::Config::new();
        config
            .epoch_interruption(true)
            .max_wasm_stack(limits.stack_bytes_max)
            // No call is async, but wasmtime requires the async stack to be at least as large as
            // the guest stack.
            .async_stack_size(limits.stack_bytes_max)
            .memory_reservation(address_space)
            .memory_guard_size(64 * 1024)
            .memory_may_move(false)
            // Adds files and lines to backtraces, if the component has debug information.
            .wasm_backtrace_details(wasmtime::WasmBacktraceDetails::Enable)
            .wasm_relaxed_simd(false)
            .wasm_memory64(false)
            // Released hosts lack these, and every member of a cluster must accept the same guests.
            .wasm_wide_arithmetic(false)
            .wasm_component_model_map(false)
            .wasm_gc(gc)
            .cranelift_nan_canonicalization(true)
            .concurrency_support(false);
        let wasmtime = wasmtime::Engine::new(&config)?;
        let ticker = Ticker::start(&wasmtime)?;
        Ok(Engine {
            wasmtime,
            large_limits: Arc::new(limits.clone()),
            limits: Arc::new(limits),
            image_bytes: 0,
            gc,
            parts: Arc::default(),
            _ticker: Arc::new(ticker),
        })
    }

    /// Sets the limits of the guests that ask for large ones. Where an instance reserves only
    /// `memory_bytes_max` of address space, its memory cannot grow beyond that.
    #[doc(hidden)]
    #[must_use]
    pub fn with_large_limits(self, limits: Limits) -> Engine {
        let large_limits = Arc::new(limits);
        Engine {
            large_limits,
            ..self
        }
    }

    /// A clone for the instances of this component.
    pub(crate) fn for_component(&self, component: &[u8]) -> Engine {
        Engine {
            image_bytes: crate::memory::image_bytes(component),
            ..self.clone()
        }
    }

    pub(crate) fn image_bytes(&self) -> usize {
        self.image_bytes
    }

    pub(crate) fn large_limits(&self) -> &Arc<Limits> {
        &self.large_limits
    }

    /// The limits of the engine's instances.
    pub fn limits(&self) -> &Arc<Limits> {
        &self.limits
    }

    /// The time budget of a call that is made while a guest loads, such as `describe`.
    pub(crate) fn load_budget(&self) -> Duration {
        self.limits.command_budget.max(LOAD_BUDGET_MIN)
    }

    /// Explains why a component does not compile, and names the setting that would fix it, if any.
    pub(super) fn explain(&self, error: &wasmtime::Error) -> String {
        let why = super::one_line(&error.root_cause().to_string());
        let mut words = why.split(|letter: char| !letter.is_alphanumeric());
        match !self.gc && words.any(|word| word.eq_ignore_ascii_case("gc")) {
            true => format!(
                "the guest uses WebAssembly garbage collection, which is disabled; start every \
                 node with --guest-gc ({why})"
            ),
            false => why,
        }
    }

    pub(crate) fn parts(&self) -> &Parts {
        &self.parts
    }

    pub(super) fn wasmtime(&self) -> &wasmtime::Engine {
        &self.wasmtime
    }
}

/// The thread that advances the engine's epoch. It holds only a weak reference to the engine, so
/// that the engine can be dropped.
struct Ticker {
    stop: Arc<AtomicBool>,
}

impl Ticker {
    #[allow(
        clippy::disallowed_methods,
        reason = "guest time limits are measured with the real clock"
    )]
    fn start(engine: &wasmtime::Engine) -> std::io::Result<Ticker> {
        let stop = Arc::new(AtomicBool::new(false));
        if vnode_cluster::simulation::is_active() {
            // Do not start the timer thread in a simulation. Its timeouts depend on real time, so
            // the same seed would not reproduce the same run.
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
