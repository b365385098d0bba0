//! The memory limit of an instance.
//!
//! The limit applies on top of the component's *image*: the data with which every instance starts,
//! such as the snapshot of an interpreter and its packages. Instances share the image until they
//! write to it, and `component_bytes_max` bounds its size.

use vnode_protocol::app::sections;
use wasm_encoder::{ComponentSectionId, SectionId};

use crate::{Engine, Limits};

/// The size of a component's image, rounded down to whole MiB.
pub(super) fn image_bytes(component: &[u8]) -> usize {
    let bytes: usize = sections::of(component)
        .filter(|one| one.kind == u8::from(ComponentSectionId::CoreModule))
        .flat_map(|module| sections::of(module.content))
        .filter(|one| one.kind == u8::from(SectionId::Data))
        .map(|data| data.content.len())
        .sum();
    bytes - bytes % (1 << 20)
}

/// Limits an instance's memory and tables. wasmtime consults it before each growth.
pub(super) struct MemoryLimiter {
    memory_bytes_max: usize,
    table_elements_max: usize,
    image_bytes: usize,
    memory_bytes: usize,
}

impl MemoryLimiter {
    pub(super) fn new(engine: &Engine, limits: &Limits) -> MemoryLimiter {
        MemoryLimiter {
            memory_bytes_max: limits.memory_bytes_max,
            table_elements_max: limits.table_elements_max,
            image_bytes: engine.image_bytes(),
            memory_bytes: 0,
        }
    }

    /// The size of the instance's linear memory without the image, in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes.saturating_sub(self.image_bytes)
    }

    /// The limit, in bytes.
    pub(super) fn bytes_max(&self) -> usize {
        self.memory_bytes_max
    }

    /// Resets the memory count after the instance was dropped.
    pub(super) fn reset(&mut self) {
        self.memory_bytes = 0;
    }
}

impl wasmtime::ResourceLimiter for MemoryLimiter {
    fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        _maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        // A component may have several linear memories, and the limit applies to their total size.
        let total = self
            .memory_bytes
            .saturating_add(desired.saturating_sub(current));
        let granted = total.saturating_sub(self.image_bytes) <= self.memory_bytes_max;
        if granted {
            self.memory_bytes = total;
        }
        Ok(granted)
    }

    fn table_growing(
        &mut self,
        _current: usize,
        desired: usize,
        _maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        Ok(desired <= self.table_elements_max)
    }

    fn instances(&self) -> usize {
        // The limit must allow a Python guest, which consists of 38 core instances.
        128
    }

    fn tables(&self) -> usize {
        32
    }

    fn memories(&self) -> usize {
        8
    }
}

#[cfg(test)]
mod tests {
    use wasm_encoder::{Component, ConstExpr, DataSection, Module, ModuleSection};
    use wasmtime::ResourceLimiter;

    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn only_the_data_of_a_component_is_exempt_from_the_limit() {
        let (mut data, mut module) = (DataSection::new(), Module::new());
        data.active(0, &ConstExpr::i32_const(1 << 30), vec![7; 3 * MIB]);
        module.section(&data);
        let mut component = Component::new();
        component.section(&ModuleSection(&module));
        let mut limiter = MemoryLimiter {
            memory_bytes_max: 2 * MIB,
            table_elements_max: 0,
            image_bytes: image_bytes(&component.finish()),
            memory_bytes: 0,
        };
        assert!(!limiter.memory_growing(0, 6 * MIB, None).unwrap());
        assert!(limiter.memory_growing(0, 4 * MIB, None).unwrap());
        assert_eq!(limiter.memory_bytes(), MIB);
        assert!(limiter.memory_growing(4 * MIB, 5 * MIB, None).unwrap());
        assert!(!limiter.memory_growing(0, MIB, None).unwrap());
    }
}
