//! Aborts the process when one of the node's essential threads panics.

/// A guard held by an essential thread. If the thread panics, the process aborts: acknowledged
/// writes are on disk, clients switch to other nodes, and the supervisor restarts the process.
#[derive(Debug)]
pub struct Vital(pub &'static str);

impl Drop for Vital {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!(
                thread = self.0,
                "a thread that the node needs has panicked; aborting the process"
            );
            std::process::abort();
        }
    }
}
