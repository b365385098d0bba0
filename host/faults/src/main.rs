//! The `host` binary with failpoints enabled. Tests configure the failpoints through the directory
//! named by `VNODE_FAILPOINTS`.

#[path = "../../src/main.rs"]
mod host;

use std::process::ExitCode;

use vnode_cluster::failpoint;

fn main() -> ExitCode {
    if let Some(directory) = std::env::var_os("VNODE_FAILPOINTS") {
        failpoint::arm(directory.into());
    }
    host::main()
}
