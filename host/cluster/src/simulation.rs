//! Reports whether the code runs in the simulator, which has one thread and its own network.
//!
//! Test builds enable the `sim` feature and check at run time, so that simulations and real nodes
//! share one build. Without the feature, [`is_active`] is always false.

#[cfg(feature = "sim")]
static ENTERED: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(false);

/// Marks the whole process as simulated, including set-up that precedes a simulation.
#[cfg(feature = "sim")]
pub fn enter() {
    ENTERED.store(true, std::sync::atomic::Ordering::Relaxed);
}

/// Whether the calling code runs in the simulator.
#[inline]
#[must_use]
pub fn is_active() -> bool {
    #[cfg(feature = "sim")]
    return ENTERED.load(std::sync::atomic::Ordering::Relaxed) || turmoil::in_simulation();
    #[cfg(not(feature = "sim"))]
    false
}
