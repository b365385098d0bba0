//! Writes to the node's log. The host adds the service, partition and guest version to each line.
//! Never log user data.
//!
//! ```
//! use guest_sdk::prelude::*;
//!
//! log::info!("{} rows to look at", 12);
//! ```

use std::fmt;

pub use crate::{
    __log_debug as debug, __log_error as error, __log_info as info, __log_trace as trace,
    __log_warn as warn,
};

/// The severity of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// An operation failed.
    Error,
    /// A problem that needs attention.
    Warn,
    /// A notable event.
    Info,
    /// Diagnostics for the guest's author.
    Debug,
    /// Per-command diagnostics for the guest's author.
    Trace,
}

/// Writes one log line. The macros of this module, such as `log::info!`, are more convenient.
pub fn write(level: Level, message: fmt::Arguments<'_>) {
    let message = message.to_string();
    #[cfg(target_family = "wasm")]
    {
        use crate::bindings::vnode::host::log as host;
        let level = match level {
            Level::Error => host::Level::Error,
            Level::Warn => host::Level::Warn,
            Level::Info => host::Level::Info,
            Level::Debug => host::Level::Debug,
            Level::Trace => host::Level::Trace,
        };
        host::write(level, &message);
    }
    #[cfg(not(target_family = "wasm"))]
    eprintln!("{level:?}: {message}");
}

/// Logs a line at error level.
#[doc(hidden)]
#[macro_export]
macro_rules! __log_error {
    ($($line:tt)+) => { $crate::log::write($crate::log::Level::Error, ::std::format_args!($($line)+)) };
}

/// Logs a line at warn level.
#[doc(hidden)]
#[macro_export]
macro_rules! __log_warn {
    ($($line:tt)+) => { $crate::log::write($crate::log::Level::Warn, ::std::format_args!($($line)+)) };
}

/// Logs a line at info level.
#[doc(hidden)]
#[macro_export]
macro_rules! __log_info {
    ($($line:tt)+) => { $crate::log::write($crate::log::Level::Info, ::std::format_args!($($line)+)) };
}

/// Logs a line at debug level.
#[doc(hidden)]
#[macro_export]
macro_rules! __log_debug {
    ($($line:tt)+) => { $crate::log::write($crate::log::Level::Debug, ::std::format_args!($($line)+)) };
}

/// Logs a line at trace level.
#[doc(hidden)]
#[macro_export]
macro_rules! __log_trace {
    ($($line:tt)+) => { $crate::log::write($crate::log::Level::Trace, ::std::format_args!($($line)+)) };
}
