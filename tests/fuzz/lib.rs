//! Code shared by the fuzz targets: a memory limit and corpus seeding.

use std::alloc::System;
use std::path::Path;

pub use libfuzzer_sys::fuzz_target;

/// Limits the heap to 128 MiB. A decoder that trusts a length in its input then fails to allocate,
/// which libFuzzer reports as a crash. libFuzzer's own `-malloc_limit_mb` cannot be used, because
/// it needs a sanitizer and stable Rust has none.
#[global_allocator]
static ALLOCATOR: cap::Cap<System> = cap::Cap::new(System, 128 << 20);

/// Writes the seeds to the directory that FUZZ_CORPUS names, before libFuzzer reads it.
pub fn write_seeds(seeds: &[Vec<u8>]) {
    let Some(corpus) = std::env::var_os("FUZZ_CORPUS") else {
        return;
    };
    for (number, seed) in seeds.iter().enumerate() {
        let path = Path::new(&corpus).join(format!("seed-{number}"));
        std::fs::write(path, seed).expect("the corpus is writable");
    }
}

/// Defines a fuzz target from a module with `check(&[u8])` and `seeds()`.
#[macro_export]
macro_rules! target {
    ($module:path) => {
        use $module as target;
        $crate::fuzz_target!(
            init: $crate::write_seeds(&target::seeds()),
            |input: &[u8]| target::check(input)
        );
    };
}
