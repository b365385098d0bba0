//! Compiles a component or a core module, and loads the machine code.
//!
//! Large code is mapped from a file. Only the pages that are used then take memory, the kernel can
//! reclaim them, and instances map their initial memory from the same file instead of from a copy.
//! The file has no name, so that damage to the cache cannot reach running code.

#![allow(unsafe_code, reason = "wasmtime cannot check machine code")]

use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

use wasmtime::component::Component;
use wasmtime::{Engine, Module, Result};

/// Smaller code is not worth a file descriptor.
const MAPPED_BYTES_MIN: usize = 1 << 20;
/// Linux caches a large write in large blocks, and a page fault may map a whole block.
const WRITE_BYTES: usize = 16 << 10;

/// wasmtime's functions of the same names, for either kind of code.
pub(crate) trait Code: Sized {
    const PRECOMPILE: fn(&Engine, &[u8]) -> Result<Vec<u8>>;
    const SERIALIZE: fn(&Self) -> Result<Vec<u8>>;
    const DESERIALIZE: unsafe fn(&Engine, Vec<u8>) -> Result<Self>;
    const DESERIALIZE_FILE: unsafe fn(&Engine, String) -> Result<Self>;
}

impl Code for Component {
    const PRECOMPILE: fn(&Engine, &[u8]) -> Result<Vec<u8>> = Engine::precompile_component;
    const SERIALIZE: fn(&Self) -> Result<Vec<u8>> = Self::serialize;
    const DESERIALIZE: unsafe fn(&Engine, Vec<u8>) -> Result<Self> = Self::deserialize;
    const DESERIALIZE_FILE: unsafe fn(&Engine, String) -> Result<Self> = Self::deserialize_file;
}

impl Code for Module {
    const PRECOMPILE: fn(&Engine, &[u8]) -> Result<Vec<u8>> = Engine::precompile_module;
    const SERIALIZE: fn(&Self) -> Result<Vec<u8>> = Self::serialize;
    const DESERIALIZE: unsafe fn(&Engine, Vec<u8>) -> Result<Self> = Self::deserialize;
    const DESERIALIZE_FILE: unsafe fn(&Engine, String) -> Result<Self> = Self::deserialize_file;
}

/// Machine code that is ready to run.
pub(crate) struct Loaded<T> {
    pub(crate) code: T,
    /// The file from which it is mapped.
    file: Option<File>,
}

impl<T: Code> Loaded<T> {
    /// Compiles in a temporary engine. An engine keeps its compiler's buffers for as long as it
    /// lives, and those grow with the largest function that it has seen.
    pub(crate) fn compile(engine: &Engine, bytes: &[u8], folder: &Path) -> Result<Self> {
        let code = T::PRECOMPILE(&Engine::new(engine.config())?, bytes)?;
        // SAFETY: an engine with the same configuration has just produced this code.
        unsafe { Self::deserialize(engine, code, folder) }
    }

    /// Keeps the code in memory if it cannot be mapped from `folder`, which may be full, read-only
    /// or mounted with `noexec`.
    ///
    /// # Safety
    /// wasmtime must have produced `code`.
    pub(crate) unsafe fn deserialize(
        engine: &Engine,
        code: Vec<u8>,
        folder: &Path,
    ) -> Result<Self> {
        if code.len() >= MAPPED_BYTES_MIN
            && let Some(mut file) = unnamed_file(folder)
            && code
                .chunks(WRITE_BYTES)
                .all(|chunk| file.write_all(chunk).is_ok())
        {
            let path = format!("/proc/self/fd/{}", file.as_raw_fd());
            // SAFETY: the file holds `code`, and nothing writes to it again.
            if let Ok(code) = unsafe { T::DESERIALIZE_FILE(engine, path) } {
                let file = Some(file);
                return Ok(Loaded { code, file });
            }
        }
        // SAFETY: the caller guarantees it.
        let code = unsafe { T::DESERIALIZE(engine, code) }?;
        Ok(Loaded { code, file: None })
    }

    /// Reads mapped code from its file, because reading the mapping would make all of it resident.
    pub(crate) fn serialize(&self) -> Result<Vec<u8>> {
        let Some(file) = &self.file else {
            return T::SERIALIZE(&self.code);
        };
        let mut code = vec![0; usize::try_from(file.metadata()?.len())?];
        file.read_exact_at(&mut code, 0)?;
        Ok(code)
    }
}

#[cfg(target_os = "linux")]
fn unnamed_file(folder: &Path) -> Option<File> {
    use rustix::fs::{Mode, OFlags};
    let flags = OFlags::TMPFILE | OFlags::EXCL | OFlags::RDWR | OFlags::CLOEXEC;
    rustix::fs::open(folder, flags, Mode::RUSR)
        .ok()
        .map(File::from)
}

#[cfg(not(target_os = "linux"))]
fn unnamed_file(_folder: &Path) -> Option<File> {
    None
}

#[cfg(test)]
mod tests {
    use wasm_encoder::DataSection;

    use super::*;

    #[test]
    fn large_code_is_the_same_whether_or_not_it_can_be_mapped() {
        let mut module = wasm_encoder::Module::new();
        let mut data = DataSection::new();
        data.passive(vec![7; MAPPED_BYTES_MIN]);
        module.section(&data);
        let engine = Engine::default();
        let compile = |folder: &Path| {
            let loaded = Loaded::<Module>::compile(&engine, module.as_slice(), folder);
            loaded.unwrap().serialize().unwrap()
        };
        assert!(compile(&std::env::temp_dir()) == compile(Path::new("/dev/null")));
    }
}
