//! Compiles in a temporary engine. An engine keeps its compiler's buffers for as long as it lives,
//! and those grow with the largest function that it has seen.

#![allow(unsafe_code, reason = "the code comes straight from the compiler")]

use wasmtime::component::Component;
use wasmtime::{Engine, Module, Result};

pub(crate) fn component(engine: &Engine, bytes: &[u8]) -> Result<Component> {
    let code = Engine::new(engine.config())?.precompile_component(bytes)?;
    // SAFETY: an engine with the same configuration has just produced this code.
    unsafe { Component::deserialize(engine, code) }
}

pub(crate) fn module(engine: &Engine, bytes: &[u8]) -> Result<Module> {
    let code = Engine::new(engine.config())?.precompile_module(bytes)?;
    // SAFETY: an engine with the same configuration has just produced this code.
    unsafe { Module::deserialize(engine, code) }
}
