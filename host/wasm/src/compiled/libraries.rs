//! Takes the shared libraries out of a component, and makes it import them instead.
//!
//! A library is a large core module without data. A Python guest keeps its memory snapshot in
//! another module, so its interpreter has the same bytes in every build.

use std::borrow::Cow;

use vnode_protocol::app::sections::{self, PREAMBLE_BYTES, Section};
use wasm_encoder::reencode::{Reencode, RoundtripReencoder};
use wasm_encoder::{
    ComponentImportSection, ComponentSection, ComponentSectionId, ComponentTypeRef,
    CoreTypeSection, EntityType, ModuleType,
};
use wasmparser::{ExternalKind, Parser, Payload, TypeRef};

/// Smaller modules compile quickly enough.
const LIBRARY_BYTES_MIN: usize = 128 << 10;

/// A component, and the libraries that it imports under [`import_name`].
pub(super) struct Split<'a> {
    pub(super) component: Cow<'a, [u8]>,
    pub(super) libraries: Vec<&'a [u8]>,
}

pub(super) fn import_name(nth: usize) -> String {
    format!("vnode-library-n{nth}")
}

impl<'a> Split<'a> {
    pub(super) fn of(bytes: &'a [u8]) -> Split<'a> {
        let is = |section: &Section<'_>, id: ComponentSectionId| section.kind == u8::from(id);
        let type_of = |section: &Section<'_>| {
            let is_large = section.content.len() >= LIBRARY_BYTES_MIN;
            (is(section, ComponentSectionId::CoreModule) && is_large)
                .then(|| library_type(section.content))?
        };
        let all = Vec::from_iter(sections::of(bytes).map(|one| (one, type_of(&one))));
        let is_whole = PREAMBLE_BYTES + all.iter().map(|(one, _)| one.whole.len()).sum::<usize>()
            == bytes.len();
        // Each import adds a core type, which would renumber those of the component.
        let has_types = all
            .iter()
            .any(|(one, _)| is(one, ComponentSectionId::CoreType));
        let mut split = Split {
            component: Cow::Borrowed(bytes),
            libraries: Vec::new(),
        };
        if !is_whole || has_types || all.iter().all(|(_, library)| library.is_none()) {
            return split;
        }
        let mut component = bytes.get(..PREAMBLE_BYTES).unwrap_or_default().to_vec();
        for (section, library) in all {
            let Some(library) = library else {
                component.extend(section.whole);
                continue;
            };
            let (mut types, mut imports) = (CoreTypeSection::new(), ComponentImportSection::new());
            let nth = split.libraries.len();
            types.ty().module(&library);
            let index = u32::try_from(nth).unwrap_or(u32::MAX);
            imports.import(&*import_name(nth), ComponentTypeRef::Module(index));
            types.append_to_component(&mut component);
            imports.append_to_component(&mut component);
            split.libraries.push(section.content);
        }
        split.component = component.into();
        split
    }
}

/// The type of a module; `None` unless it is a library with only function types.
fn library_type(module: &[u8]) -> Option<ModuleType> {
    let (mut declared, mut items) = (ModuleType::new(), Items::default());
    for payload in Parser::new(0).parse_all(module) {
        match payload.ok()? {
            Payload::DataSection(_) | Payload::MemorySection(_) | Payload::TableSection(_) => {
                return None;
            }
            Payload::TypeSection(types) => {
                for function in types.into_iter_err_on_gc_types() {
                    let function = RoundtripReencoder.func_type(function.ok()?).ok()?;
                    declared.ty().func_type(&function);
                }
            }
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    let import = import.ok()?;
                    declared.import(import.module, import.name, items.add(import.ty)?);
                }
            }
            Payload::FunctionSection(functions) => {
                for index in functions {
                    items.add(TypeRef::Func(index.ok()?))?;
                }
            }
            Payload::GlobalSection(globals) => {
                for global in globals {
                    items.add(TypeRef::Global(global.ok()?.ty))?;
                }
            }
            Payload::ExportSection(exports) => {
                for export in exports {
                    let export = export.ok()?;
                    let item = items.of(export.kind)?.get(export.index as usize)?;
                    declared.export(export.name, *item);
                }
            }
            _ => {}
        }
    }
    Some(declared)
}

/// The index spaces of a module.
#[derive(Default)]
struct Items {
    functions: Vec<EntityType>,
    tables: Vec<EntityType>,
    memories: Vec<EntityType>,
    globals: Vec<EntityType>,
}

impl Items {
    fn of(&mut self, kind: ExternalKind) -> Option<&mut Vec<EntityType>> {
        match kind {
            ExternalKind::Func => Some(&mut self.functions),
            ExternalKind::Table => Some(&mut self.tables),
            ExternalKind::Memory => Some(&mut self.memories),
            ExternalKind::Global => Some(&mut self.globals),
            _ => None,
        }
    }

    fn add(&mut self, item: TypeRef) -> Option<EntityType> {
        let kind = match item {
            TypeRef::Func(_) => ExternalKind::Func,
            TypeRef::Table(_) => ExternalKind::Table,
            TypeRef::Memory(_) => ExternalKind::Memory,
            TypeRef::Global(_) => ExternalKind::Global,
            _ => return None,
        };
        let item = RoundtripReencoder.entity_type(item).ok()?;
        self.of(kind)?.push(item);
        Some(item)
    }
}
