//! Seeds for the fuzz targets. The `fuzz` module of each crate includes this file by path.

#![allow(dead_code, reason = "each crate uses a part")]

/// Extracts the golden vectors whose kind starts with `prefix` from the text of a vector file.
pub(crate) fn golden(file: &str, prefix: &str) -> Vec<Vec<u8>> {
    let lines = file.lines().filter(|line| line.starts_with(prefix));
    let byte = |pair: &[u8]| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap();
    let hex = lines.map(|line| line.split(' ').nth(1).unwrap().as_bytes());
    let vectors: Vec<_> = hex.map(|hex| hex.chunks(2).map(byte).collect()).collect();
    assert!(!vectors.is_empty(), "no golden vector of kind {prefix}");
    vectors
}

/// Runs a fuzz target on its seeds, and on truncated and altered copies of them.
pub(crate) fn exercise(seeds: &[Vec<u8>], check: fn(&[u8])) {
    const PLACES: usize = 32;
    for seed in seeds {
        check(seed);
        for at in (0..seed.len()).step_by(seed.len().div_ceil(PLACES).max(1)) {
            check(&seed[..at]);
            for byte in [0, seed[at] ^ 1, u8::MAX] {
                let mut altered = seed.clone();
                altered[at] = byte;
                check(&altered);
            }
        }
    }
}
