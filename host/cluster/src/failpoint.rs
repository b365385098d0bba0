//! Failpoints: named points at which a test can crash the node, like `kill -9`, or inject a
//! failure.
//!
//! They do nothing unless [`arm`] was called, which only the `host-faults` program does, or a
//! simulator has registered a callback (feature `sim`).

use std::io::Write;
use std::path::PathBuf;
use std::sync::OnceLock;

#[cfg(feature = "sim")]
pub use self::simulated::tell_this_thread;

/// The directory in which tests put the files that trigger failpoints.
static CONTROL_DIRECTORY: OnceLock<PathBuf> = OnceLock::new();

/// Enables failpoints: each is controlled by the file with its name in `directory`. Only the first
/// call has an effect.
pub fn arm(directory: PathBuf) {
    CONTROL_DIRECTORY.get_or_init(|| directory);
}

/// Aborts the process if a test has set this failpoint, and notifies the simulator, if any.
///
/// The failpoint's file holds the number of calls to skip before aborting. The file is removed
/// before the abort, so that the restarted process does not abort again.
pub fn failpoint(name: &str) {
    #[cfg(feature = "sim")]
    simulated::notify(name);
    let Some(path) = CONTROL_DIRECTORY
        .get()
        .map(|directory| directory.join(name))
    else {
        return;
    };
    let Ok(text) = std::fs::read_to_string(&path) else {
        return;
    };
    match text.trim().parse::<u64>() {
        Ok(passes) if passes > 0 => {
            drop(std::fs::write(&path, (passes - 1).to_string()));
        }
        _ => {
            drop(std::fs::remove_file(&path));
            // Abort without unwinding, flushing or notifying peers.
            std::process::abort();
        }
    }
}

/// Whether a test has injected a failure here. The failpoint's file holds the number of failures
/// left.
pub fn fails(name: &str) -> bool {
    let Some(path) = CONTROL_DIRECTORY
        .get()
        .map(|directory| directory.join(name))
    else {
        return false;
    };
    let text = std::fs::read_to_string(&path).unwrap_or_default();
    let left = text.trim().parse::<u64>().unwrap_or(0);
    let fails = left > 0;
    if fails {
        // Do not create the file again if the test has just removed it.
        let file = std::fs::File::options()
            .write(true)
            .truncate(true)
            .open(&path);
        drop(file.and_then(|mut file| file.write_all((left - 1).to_string().as_bytes())));
    }
    fails
}

#[cfg(feature = "sim")]
mod simulated {
    use std::cell::RefCell;
    use std::rc::Rc;

    /// A callback that receives the name of each failpoint reached.
    type Callback = Rc<dyn Fn(&str)>;

    thread_local! {
        static CALLBACK: RefCell<Option<Callback>> = const { RefCell::new(None) };
    }

    /// Sets or clears the callback for failpoints reached on this thread. The node keeps running
    /// after the callback, so the simulator must suppress its later effects to simulate a crash.
    pub fn tell_this_thread(callback: Option<Callback>) {
        CALLBACK.set(callback);
    }

    pub(super) fn notify(name: &str) {
        if let Some(callback) = CALLBACK.with_borrow(Option::clone) {
            callback(name);
        }
    }
}
