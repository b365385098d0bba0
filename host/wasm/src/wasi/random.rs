//! `wasi:random`: the running command's random stream.

use wasmtime::component::Linker;
use wasmtime::{Error, Result};

use super::WasiState;

/// The maximum number of bytes per call, which is also the limit of JavaScript's `getRandomValues`.
const BYTES_MAX: usize = 65_536;

pub(super) fn add_to_linker<T: WasiState>(linker: &mut Linker<T>, version: &str) -> Result<()> {
    for (interface, get) in [
        ("random", "get-random"),
        ("insecure", "get-insecure-random"),
    ] {
        let mut random = linker.instance(&format!("wasi:random/{interface}@{version}"))?;
        random.func_wrap(&format!("{get}-bytes"), |mut store, (count,): (u64,)| {
            Ok((bytes(store.data_mut(), usize::try_from(count)?)?,))
        })?;
        random.func_wrap(&format!("{get}-u64"), |mut store, (): ()| {
            Ok((store.data_mut().random(),))
        })?;
    }
    linker
        .instance(&format!("wasi:random/insecure-seed@{version}"))?
        .func_wrap("insecure-seed", |mut store, (): ()| {
            Ok((store.data_mut().hash_map_seed(),))
        })
}

fn bytes(state: &mut impl WasiState, count: usize) -> Result<Vec<u8>> {
    if count > BYTES_MAX {
        return Err(Error::msg("the guest requested too many random bytes"));
    }
    let words = std::iter::repeat_with(|| state.random().to_le_bytes());
    Ok(words.flatten().take(count).collect())
}
