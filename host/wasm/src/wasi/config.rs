//! `wasi:config`: the settings of the guest's service.

use std::collections::BTreeMap;

use wasmtime::Result;
use wasmtime::component::{ComponentType, Linker, Lower};

use super::WasiState;

#[derive(ComponentType, Lower)]
#[component(variant)]
enum ConfigError {
    #[component(name = "upstream")]
    Upstream(String),
    #[component(name = "io")]
    #[allow(
        dead_code,
        reason = "the host never constructs this variant, but the enum must match the WIT type"
    )]
    Io(String),
}

pub(super) fn add_to_linker<T: WasiState>(linker: &mut Linker<T>, version: &str) -> Result<()> {
    let mut config = linker.instance(&format!("wasi:config/store@{version}"))?;
    config.func_wrap("get", |store, (key,): (String,)| {
        Ok((of(store.data()).map(|all| all.get(&key).cloned()),))
    })?;
    config.func_wrap("get-all", |store, (): ()| {
        Ok((of(store.data()).map(|all| Vec::from_iter(all.clone())),))
    })
}

fn of(state: &impl WasiState) -> Result<&BTreeMap<String, String>, ConfigError> {
    let why = "the configuration is not available in the guest's `describe`, `merge` or `migrate` \
               function";
    state
        .config()
        .ok_or_else(|| ConfigError::Upstream(why.into()))
}
