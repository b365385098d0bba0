//! Stops this process when its launcher has been killed: the npm package's script, or `host dev`.
//!
//! A launcher that gets SIGKILL cannot stop its child. A node that outlived it would keep its ports
//! and its data directory, although the process that the user knows about is gone.

use std::os::unix::process::parent_id;
use std::time::Duration;
use std::{env, io, process, thread};

const CHECK_EVERY: Duration = Duration::from_millis(50);
/// The code that shells report for a process that SIGKILL has stopped.
const KILLED: i32 = 137;

/// Starts a thread that watches the launcher, if the launcher has started this process.
#[expect(
    clippy::disallowed_methods,
    reason = "simulations do not run the binary"
)]
pub(crate) fn watch() -> io::Result<()> {
    // The host's own children inherit the variable, but have another parent.
    let launcher = parent_id();
    if env::var("VNODE_LAUNCHER_PID") != Ok(launcher.to_string()) {
        return Ok(());
    }
    let watcher = thread::Builder::new().name("launcher".into());
    watcher.spawn(move || {
        while parent_id() == launcher {
            thread::sleep(CHECK_EVERY);
        }
        process::exit(KILLED);
    })?;
    Ok(())
}
