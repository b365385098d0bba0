//! Changes the log filter of a running node.

use parking_lot::Mutex;

type Apply = dyn Fn(&str) -> Result<(), String> + Send + Sync;

/// The node's handle on the logging of its process.
pub struct LogLevel {
    current: Mutex<String>,
    apply: Box<Apply>,
}

impl LogLevel {
    /// A handle on logging that uses the filter `current`, and takes another through `apply`.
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

    /// Takes what the `log` setting takes. An invalid filter changes nothing.
    pub(crate) fn set(&self, filter: &str) -> Result<(), String> {
        let filter = vnode_config::parse_log_filter(filter)?;
        let mut current = self.current.lock();
        // Before the change, which may turn logging off.
        tracing::warn!(from = *current, to = filter, "the log level is changed");
        (self.apply)(&filter)?;
        *current = filter;
        Ok(())
    }
}
