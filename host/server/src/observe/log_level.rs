//! Changes the log filter of a running node.

use parking_lot::Mutex;

type Apply = dyn Fn(&str) -> Result<(), String> + Send + Sync;

/// A handle for reading and changing the log filter of the process.
pub struct LogLevel {
    current: Mutex<String>,
    apply: Box<Apply>,
}

impl LogLevel {
    /// Creates a handle whose filter is `current`. `apply` is called to install a new filter.
    pub fn new(
        current: &str,
        apply: impl Fn(&str) -> Result<(), String> + Send + Sync + 'static,
    ) -> LogLevel {
        LogLevel {
            current: Mutex::new(current.to_owned()),
            apply: Box::new(apply),
        }
    }

    pub(crate) fn get(&self) -> String {
        self.current.lock().clone()
    }

    /// Sets the filter, in the syntax of the `log` setting. An invalid filter changes nothing.
    pub(crate) fn set(&self, filter: &str) -> Result<(), String> {
        let filter = vnode_config::parse_log_filter(filter)?;
        let mut current = self.current.lock();
        // Log before changing the filter, because the new filter may turn logging off.
        tracing::warn!(from = *current, to = filter, "changing the log level");
        (self.apply)(&filter)?;
        *current = filter;
        Ok(())
    }
}
