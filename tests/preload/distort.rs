//! A library for `LD_PRELOAD` that shifts a process's wall clock and slows its disk.
//!
//! The `DISTORT` environment variable names a file that is shared with the test. The file holds six
//! native-endian `i64` values:
//! - the clock shift in seconds
//! - the sync delay in milliseconds
//! - the number of delayed syncs
//! - whether the page cache appears empty
//! - whether `pread64` calls block
//! - the number of blocked reads

use std::ffi::{CStr, c_char, c_int, c_void};
use std::os::fd::AsRawFd;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

const RTLD_NEXT: isize = -1;
const CLOCK_REALTIME: c_int = 0;
const READ_WRITE: c_int = 3;
const MAP_SHARED: c_int = 1;
const EAGAIN: c_int = 11;

unsafe extern "C" {
    fn dlsym(handle: isize, name: *const c_char) -> *const c_void;
    fn __errno_location() -> *mut c_int;
    fn mmap(
        at: usize,
        len: usize,
        prot: c_int,
        flags: c_int,
        fd: c_int,
        from: i64,
    ) -> *const c_void;
}

static SHARED: LazyLock<&[AtomicI64; 6]> = LazyLock::new(|| {
    let path = std::env::var_os("DISTORT").expect("DISTORT names a file");
    let file = std::fs::File::options().read(true).write(true).open(path);
    let file = file.expect("the file opens");
    // SAFETY: the file holds six 64-bit integers, and the mapping is never unmapped.
    unsafe { &*mmap(0, 48, READ_WRITE, MAP_SHARED, file.as_raw_fd(), 0).cast() }
});

/// Looks up the C library's original implementation of `name`, which must have the type `F`.
unsafe fn real<F: Copy>(name: &CStr) -> F {
    // SAFETY: the caller guarantees that `F` is the function's type.
    unsafe { std::mem::transmute_copy(&dlsym(RTLD_NEXT, name.as_ptr())) }
}

#[unsafe(no_mangle)]
extern "C" fn clock_gettime(clock: c_int, time: &mut [i64; 2]) -> c_int {
    type Real = extern "C" fn(c_int, &mut [i64; 2]) -> c_int;
    // SAFETY: `Real` is the function's signature on 64-bit Linux.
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
    // SAFETY: `fsync` and `fdatasync` both have this signature.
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

/// Simulates a page cache miss. A node calls `preadv2` only with `RWF_NOWAIT`.
#[unsafe(no_mangle)]
extern "C" fn preadv2(fd: c_int, buffers: usize, count: c_int, at: i64, flags: c_int) -> isize {
    type Real = extern "C" fn(c_int, usize, c_int, i64, c_int) -> isize;
    if SHARED[3].load(Relaxed) != 0 {
        // SAFETY: the pointer refers to this thread's errno.
        unsafe { *__errno_location() = EAGAIN };
        return -1;
    }
    // SAFETY: `Real` is the function's signature on 64-bit Linux.
    unsafe { real::<Real>(c"preadv2")(fd, buffers, count, at, flags) }
}

/// Intercepts `pread64`, and blocks while the test has set the blocking flag. Compaction is exempt,
/// so that the count of blocked reads includes only those for client requests.
#[unsafe(no_mangle)]
extern "C" fn pread64(fd: c_int, buffer: usize, length: usize, at: i64) -> isize {
    type Real = extern "C" fn(c_int, usize, usize, i64) -> isize;
    let is_blocked = || SHARED[4].load(Relaxed) != 0;
    let is_compaction = || {
        std::fs::read("/proc/thread-self/comm").is_ok_and(|name| name.starts_with(b"store-merge"))
    };
    if is_blocked() && !is_compaction() {
        SHARED[5].fetch_add(1, Relaxed);
        while is_blocked() {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
    // SAFETY: `Real` is the function's signature on 64-bit Linux.
    unsafe { real::<Real>(c"pread64")(fd, buffer, length, at) }
}
