//! `wasi:cli`: an empty environment, the standard streams and no terminal.

use wasmtime::component::Linker;
use wasmtime::{Error, Result};

use super::{Handle, Kind};

pub(super) fn add_to_linker<T: 'static>(linker: &mut Linker<T>, version: &str) -> Result<()> {
    let mut environment = linker.instance(&format!("wasi:cli/environment@{version}"))?;
    environment.func_wrap("get-environment", |_, (): ()| {
        Ok((Vec::<(String, String)>::new(),))
    })?;
    environment.func_wrap("get-arguments", |_, (): ()| Ok((Vec::<String>::new(),)))?;
    environment.func_wrap("initial-cwd", |_, (): ()| Ok((None::<String>,)))?;

    linker
        .instance(&format!("wasi:cli/exit@{version}"))?
        .func_wrap("exit", |_, (_status,): (Result<(), ()>,)| -> Result<()> {
            Err(Error::msg("guest called exit"))
        })?;

    for (name, kind) in [
        ("stdin", Kind::Inert),
        ("stdout", Kind::Stdout),
        ("stderr", Kind::Stderr),
    ] {
        linker
            .instance(&format!("wasi:cli/{name}@{version}"))?
            .func_wrap(&format!("get-{name}"), move |_, (): ()| {
                Ok((kind.handle(),))
            })?;
        linker
            .instance(&format!("wasi:cli/terminal-{name}@{version}"))?
            .func_wrap(&format!("get-terminal-{name}"), |_, (): ()| {
                Ok((None::<Handle>,))
            })?;
    }
    Ok(())
}
