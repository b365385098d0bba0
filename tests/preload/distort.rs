//! A library for `LD_PRELOAD` that shifts a process's wall clock and delays its syncs.
//!
//! `DISTORT` names a file with three native `i64`, which is shared with the test: the shift in
//! seconds, the delay in milliseconds, and the number of syncs that were delayed.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::os::fd::AsRawFd;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

const RTLD_NEXT: isize = -1;
const CLOCK_REALTIME: c_int = 0;
const READ_WRITE: c_int = 3;
const MAP_SHARED: c_int = 1;

unsafe extern "C" {
    fn dlsym(handle: isize, name: *const c_char) -> *const c_void;
    fn mmap(
        at: usize,
        len: usize,
        prot: c_int,
        flags: c_int,
        fd: c_int,
        from: i64,
    ) -> *const c_void;
}

static SHARED: LazyLock<&[AtomicI64; 3]> = LazyLock::new(|| {
    let path = std::env::var_os("DISTORT").expect("DISTORT names a file");
    let file = std::fs::File::options().read(true).write(true).open(path);
    let file = file.expect("the file opens");
    // SAFETY: the file has three numbers, and the mapping is never removed.
    unsafe { &*mmap(0, 24, READ_WRITE, MAP_SHARED, file.as_raw_fd(), 0).cast() }
});

/// The C library's own function, which must have the type `F`.
unsafe fn real<F: Copy>(name: &CStr) -> F {
    // SAFETY: the caller names the type.
    unsafe { std::mem::transmute_copy(&dlsym(RTLD_NEXT, name.as_ptr())) }
}

#[unsafe(no_mangle)]
extern "C" fn clock_gettime(clock: c_int, time: &mut [i64; 2]) -> c_int {
    type Real = extern "C" fn(c_int, &mut [i64; 2]) -> c_int;
    // SAFETY: that is its type on 64-bit Linux.
    static REAL: LazyLock<Real> = LazyLock::new(|| unsafe { real(c"clock_gettime") });
    let result = REAL(clock, time);
    if clock == CLOCK_REALTIME {
        time[0] += SHARED[0].load(Relaxed);
    }
    result
}

fn sync(name: &CStr, fd: c_int) -> c_int {
    if let Ok(ms @ 1..) = u64::try_from(SHARED[1].load(Relaxed)) {
        SHARED[2].fetch_add(1, Relaxed);
        std::thread::sleep(Duration::from_millis(ms));
    }
    // SAFETY: that is the type of both callers.
    unsafe { real::<extern "C" fn(c_int) -> c_int>(name)(fd) }
}

#[unsafe(no_mangle)]
extern "C" fn fsync(fd: c_int) -> c_int {
    sync(c"fsync", fd)
}

#[unsafe(no_mangle)]
extern "C" fn fdatasync(fd: c_int) -> c_int {
    sync(c"fdatasync", fd)
}
