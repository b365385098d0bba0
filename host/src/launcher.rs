//! Stops this process when its launcher has been killed: the npm package's script, or `host dev`.
//!
//! A launcher that gets SIGKILL cannot stop its child. A node that outlived it would keep its ports
//! and its data directory, although the process that the user knows about is gone.

use std::os::unix::process::parent_id;
use std::time::Duration;
use std::{env, fs, io, process, thread};

use anyhow::{Context, ensure};

const CHECK_EVERY: Duration = Duration::from_millis(50);
/// The code that shells report for a process that SIGKILL has stopped.
const KILLED: i32 = 137;

/// Starts a thread that watches the launcher, if the launcher has started this process. Fails if
/// the launcher has already exited.
#[expect(
    clippy::disallowed_methods,
    reason = "simulations do not run the binary"
)]
pub(crate) fn watch() -> anyhow::Result<()> {
    let variable = env::var("VNODE_LAUNCHER_PID").ok();
    let Some(launcher) = variable.and_then(|pid| pid.parse::<u32>().ok()) else {
        return Ok(());
    };
    // The parent differs if the launcher was killed while this process started, and if this process
    // has only inherited the variable, for example through a project's build script.
    if parent_id() != launcher {
        ensure!(
            !has_exited(launcher),
            "the launcher of this program, process {launcher}, has exited\n  \
             next: start the program again, without the variable VNODE_LAUNCHER_PID"
        );
        return Ok(());
    }
    let watcher = thread::Builder::new().name("launcher".into());
    let started = watcher.spawn(move || {
        while parent_id() == launcher {
            thread::sleep(CHECK_EVERY);
        }
        process::exit(KILLED);
    });
    started.map(drop).context("cannot start a thread")
}

/// Also true of a process that its parent has not reaped yet. Always false without `/proc`.
fn has_exited(pid: u32) -> bool {
    let program = fs::read_link(format!("/proc/{pid}/exe"));
    program.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        && fs::read_link("/proc/self/exe").is_ok()
}
