//! The global allocator. It is mimalloc, because buffers are often allocated on one thread and
//! freed on another, which is slow with the system allocator.

use std::alloc::{GlobalAlloc, Layout};
use std::time::Duration;

use mimalloc::MiMalloc;

const RELEASE_EVERY: Duration = Duration::from_secs(5);

#[expect(
    unsafe_code,
    reason = "libmimalloc-sys links this function, but does not declare it"
)]
// SAFETY: this is the signature in mimalloc.h, and any thread may call the function at any time.
unsafe extern "C" {
    safe fn mi_collect(force: bool);
}

/// Starts a thread that returns free memory to the system. mimalloc itself does so only while it
/// frees more memory, so an idle node would stay large.
///
/// # Errors
/// If the thread cannot start.
#[doc(hidden)]
#[allow(clippy::disallowed_methods, reason = "not simulated")]
pub fn release_in_background() -> std::io::Result<()> {
    vnode_runtime::heap::trim_with(|| mi_collect(false));
    let release = || {
        // mimalloc ignores the call from a thread that has never allocated.
        drop(std::hint::black_box(Box::new(0_u8)));
        loop {
            std::thread::sleep(RELEASE_EVERY);
            mi_collect(true);
        }
    };
    let thread = std::thread::Builder::new().name("memory-release".into());
    thread.spawn(release).map(drop)
}

/// [`MiMalloc`], except that it asks for an alignment only if a plain block may lack it.
///
/// In mimalloc 3, an aligned allocation takes the slow path every time if its size is exactly that
/// of a size class, such as 48 or 192 bytes.
pub struct Allocator;

#[expect(unsafe_code, reason = "an allocator cannot be written in safe Rust")]
// SAFETY: every block of mimalloc is aligned to a word, and all its functions accept the blocks of
// `mi_malloc`. Everything else is passed to `MiMalloc` with the caller's guarantees.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        match layout.align() <= align_of::<usize>() {
            // SAFETY: `mi_malloc` accepts any size.
            true => unsafe { libmimalloc_sys::mi_malloc(layout.size()).cast() },
            // SAFETY: see above.
            false => unsafe { MiMalloc.alloc(layout) },
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: see above.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: see above.
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: see above.
        unsafe { MiMalloc.realloc(block, layout, size) }
    }
}
