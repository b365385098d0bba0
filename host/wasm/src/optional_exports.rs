//! Bindings for a guest's optional interfaces. Each is generated separately, so that a guest can
//! use any subset of them.

#![allow(
    missing_docs,
    reason = "these bindings are generated from wit/, where every item is documented"
)]

mod app {
    wasmtime::component::bindgen!({
        path: "../../wit",
        inline: "package vnode-host:optional@0.1.0; world app-export { import vnode:host/request@0.1.0; export vnode:host/app@0.1.0; }",
        additional_derives: [PartialEq],
    });
}

mod text {
    wasmtime::component::bindgen!({
        path: "../../wit",
        inline: "package vnode-host:optional@0.1.0; world text-export { export vnode:host/text@0.1.0; }",
    });
}

mod usage {
    wasmtime::component::bindgen!({
        path: "../../wit",
        inline: "package vnode-host:optional@0.1.0; world usage-import { import vnode:host/usage@0.1.0; }",
    });
}

mod crypto {
    wasmtime::component::bindgen!({
        path: "../../wit",
        inline: "package vnode-host:optional@0.1.0; world crypto-import { import vnode:host/crypto@0.1.0; }",
        imports: { default: trappable },
    });
}

mod workflows {
    wasmtime::component::bindgen!({
        path: "../../wit",
        inline: "package vnode-host:optional@0.1.0; world workflows-export { export vnode:host/workflows@0.1.0; }",
    });
}

mod signatures {
    wasmtime::component::bindgen!({
        path: "../../wit",
        inline: "package vnode-host:optional@0.1.0; world signatures-export { export vnode:host/signatures@0.1.0; }",
    });
}

mod outbound {
    wasmtime::component::bindgen!({
        path: "../../wit",
        inline: "package vnode-host:optional@0.1.0; world outbound-import { import vnode:host/outbound@0.1.0; }",
        imports: { default: trappable },
        with: {
            "vnode:host/effects": crate::bindings::vnode::host::effects,
            "vnode:host/types": crate::bindings::vnode::host::types,
        },
    });
}

mod blocking {
    wasmtime::component::bindgen!({
        path: "../../wit",
        inline: "package vnode-host:optional@0.1.0; world blocking-import { import vnode:host/blocking@0.1.0; }",
        imports: { default: trappable },
    });
}

mod operations {
    wasmtime::component::bindgen!({
        path: "../../wit",
        inline: "package vnode-host:optional@0.1.0; world operations-import { import vnode:host/operations@0.1.0; }",
        imports: { default: trappable },
    });
}

mod tables {
    wasmtime::component::bindgen!({
        path: "../../wit",
        inline: "package vnode-host:optional@0.1.0; world tables-import { import vnode:host/tables@0.1.0; }",
        imports: { default: trappable },
        with: { "vnode:host/types": crate::bindings::vnode::host::types },
    });
}

mod keyspace {
    wasmtime::component::bindgen!({
        path: "../../wit",
        inline: "package vnode-host:optional@0.1.0; world keyspace-import { import \
         vnode:host/keyspace@0.1.0; }",
        imports: { default: trappable },
        with: { "vnode:host/types": crate::bindings::vnode::host::types },
    });
}

mod server {
    wasmtime::component::bindgen!({
        path: "../../wit",
        inline: "package vnode-host:optional@0.1.0; world server-export { export \
         vnode:host/server@0.1.0; }",
    });
}

mod batch {
    wasmtime::component::bindgen!({
        path: "../../wit",
        inline: "package vnode-host:optional@0.1.0; world batch-export { export vnode:host/batch@0.1.0; }",
    });
}

mod lifecycle {
    wasmtime::component::bindgen!({
        path: "../../wit",
        inline: "package vnode-host:optional@0.1.0; world lifecycle-export { export vnode:host/lifecycle@0.1.0; }",
    });
}

mod migration {
    wasmtime::component::bindgen!({
        path: "../../wit",
        inline: "package vnode-host:optional@0.1.0; world migration-export { export vnode:host/migration@0.1.0; }",
    });
}

mod service {
    wasmtime::component::bindgen!({
        path: "../../wit",
        inline: "package vnode-host:optional@0.1.0; world service-export { export vnode:host/service@0.1.0; }",
    });
}

mod commands {
    wasmtime::component::bindgen!({
        path: "../../wit",
        inline: "package vnode-host:optional@0.1.0; world commands-export { export vnode:host/commands@0.1.0; }",
    });
}

pub(super) use app::exports::vnode::host::app as app_types;
pub(super) use app::vnode::host::request;
pub(super) use app::{AppExport, AppExportIndices};
pub(super) use batch::{BatchExport, BatchExportIndices};
pub(super) use blocking::vnode::host::blocking as blocking_import;
pub(super) use commands::CommandsExportIndices;
pub(super) use crypto::vnode::host::crypto as crypto_import;
pub(super) use keyspace::vnode::host::keyspace as keyspace_import;
pub(super) use lifecycle::{LifecycleExport, LifecycleExportIndices};
pub(super) use migration::exports::vnode::host::migration::Row;
pub(super) use migration::{MigrationExport, MigrationExportIndices};
pub(super) use operations::vnode::host::operations as operations_import;
pub(super) use outbound::vnode::host::outbound as outbound_import;
pub(super) use server::ServerExportIndices;
pub(super) use server::exports::vnode::host::server as server_types;
pub(super) use service::ServiceExportIndices;
pub(super) use service::exports::vnode::host::service::Consistency;
pub(super) use signatures::SignaturesExportIndices;
pub(super) use signatures::exports::vnode::host::signatures as signature_types;
pub(super) use tables::vnode::host::tables as tables_import;
pub(super) use text::{TextExport, TextExportIndices};
pub(super) use usage::vnode::host::usage as usage_import;
pub(super) use workflows::exports::vnode::host::workflows as workflow_types;
pub(super) use workflows::{WorkflowsExport, WorkflowsExportIndices};
