//! Requests short scheduler time slices for data threads, to lower their wake-up latency.
//!
//! A thread that wakes up waits until the thread on its core has used up its slice. That takes
//! milliseconds if the other thread is compacting tables or belongs to another program. Linux
//! (EEVDF, since 6.12) lets a thread request a shorter slice, and then schedules it sooner. The
//! thread's share of the CPU does not change.

/// The requested time slice in nanoseconds; the default is 1 to 3 ms. At Linux's minimum of 100 us,
/// data threads keep preempting each other.
#[cfg(target_os = "linux")]
const TIME_SLICE_NS: u64 = 400_000;

/// Requests a short time slice for the calling thread, if the kernel supports that.
#[cfg(target_os = "linux")]
pub(super) fn request_short_time_slice() {
    let Some(mut attributes) = attributes() else {
        return;
    };
    // `sched_runtime` is the time slice only under `SCHED_OTHER`.
    if attributes.sched_policy == libc::SCHED_OTHER.cast_unsigned() {
        attributes.sched_runtime = TIME_SLICE_NS;
        if !set(&attributes) {
            let error = std::io::Error::last_os_error();
            tracing::debug!(%error, "cannot shorten an executor thread's time slice");
        }
    }
}

/// Does nothing: other systems cannot set a thread's time slice.
#[cfg(not(target_os = "linux"))]
pub(super) fn request_short_time_slice() {}

/// The scheduling attributes of the calling thread.
#[cfg(target_os = "linux")]
#[expect(
    unsafe_code,
    reason = "neither std nor rustix has a safe wrapper for this system call"
)]
fn attributes() -> Option<libc::sched_attr> {
    let mut attributes = libc::sched_attr {
        size: 0,
        sched_policy: 0,
        sched_flags: 0,
        sched_nice: 0,
        sched_priority: 0,
        sched_runtime: 0,
        sched_deadline: 0,
        sched_period: 0,
    };
    let bytes = size_of_val(&attributes);
    // SAFETY: the kernel writes at most `bytes`, the size of `attributes`. Pid 0 is this thread.
    let outcome =
        unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, bytes, 0) };
    (outcome == 0).then_some(attributes)
}

#[cfg(target_os = "linux")]
#[expect(
    unsafe_code,
    reason = "neither std nor rustix has a safe wrapper for this system call"
)]
fn set(attributes: &libc::sched_attr) -> bool {
    // SAFETY: the kernel only reads `attributes`, whose `size` field gives the struct's size. Pid 0
    // is this thread.
    let outcome = unsafe {
        libc::syscall(
            libc::SYS_sched_setattr,
            0,
            std::ptr::from_ref(attributes),
            0,
        )
    };
    outcome == 0
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    #[allow(clippy::disallowed_methods, reason = "not simulated")]
    fn requesting_a_short_scheduler_time_slice_does_not_change_the_thread_priority() {
        let thread = std::thread::spawn(|| {
            let mut low_priority = attributes().unwrap();
            low_priority.sched_nice = 5;
            assert!(set(&low_priority));
            let before = attributes().unwrap();
            request_short_time_slice();
            let after = attributes().unwrap();
            assert_eq!(
                (after.sched_policy, after.sched_nice),
                (before.sched_policy, 5)
            );
            // Kernels before 6.12 ignore the requested time slice.
            assert!([before.sched_runtime, TIME_SLICE_NS].contains(&after.sched_runtime));
        });
        thread.join().unwrap();
    }
}
