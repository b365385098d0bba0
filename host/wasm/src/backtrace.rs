//! The guest's call stack at a trap, shortened for logs.

use std::fmt;

use wasmtime::{FrameInfo, WasmBacktrace};

/// The maximum number of stack frames kept in a backtrace.
const FRAMES_MAX: usize = 12;
/// The maximum length of a function name, which is untrusted input from the component.
const NAME_CHARS_MAX: usize = 160;
/// The maximum length of a file path.
const FILE_CHARS_MAX: usize = 80;
/// Name prefixes of the language runtime's panic functions. Their frames are skipped, because they
/// do not show where the guest panicked.
const RUNTIME_PREFIXES: [&str; 7] = [
    "std::", "core::", "alloc::", "abort", "rust_", "__rust", "dlmalloc",
];

/// The path prefix of Rust's standard library sources in debug information.
const LIBRARY: &str = "/rustc/";

/// A guest's stack frames, innermost first, with file and line if the component has debug
/// information. Empty if the component has no function names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GuestBacktrace(Vec<String>);

impl GuestBacktrace {
    /// Extracts the backtrace from a wasmtime error.
    pub(super) fn of(error: &wasmtime::Error) -> GuestBacktrace {
        let frames = error.downcast_ref::<WasmBacktrace>();
        let frames = frames.map(WasmBacktrace::frames).unwrap_or_default();
        GuestBacktrace::from_calls(frames.iter().flat_map(calls))
    }

    fn from_calls<'a>(calls: impl Iterator<Item = Call<'a>>) -> GuestBacktrace {
        let calls = calls.map(|call| (readable(call.function), call));
        let calls = calls.filter(|(name, _)| !name.is_empty());
        let calls = calls.skip_while(|(name, _)| is_runtime_frame(name));
        let calls = calls.map(|(name, call)| match call.line {
            Some((file, line)) => format!("{name} ({}:{line})", short(file)),
            None => name,
        });
        GuestBacktrace(calls.take(FRAMES_MAX).collect())
    }

    pub(super) fn frames(&self) -> &[String] {
        &self.0
    }

    /// The backtrace, or `None` if it is empty.
    pub fn shown(&self) -> Option<&GuestBacktrace> {
        (!self.0.is_empty()).then_some(self)
    }
}

impl fmt::Display for GuestBacktrace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(" < "))
    }
}

/// One function on the stack, as named in the component.
struct Call<'a> {
    function: &'a str,
    /// The source file and line number.
    line: Option<(&'a str, u32)>,
}

/// The functions of a stack frame; several if some were inlined. Only the outermost function has
/// its full name. Standard library functions are omitted as noise.
fn calls(frame: &FrameInfo) -> Vec<Call<'_>> {
    let symbols = frame.symbols();
    let Some(outermost) = symbols.len().checked_sub(1) else {
        let line = None;
        let calls = frame.func_name().map(|function| Call { function, line });
        return calls.into_iter().collect();
    };
    let calls = symbols.iter().enumerate().filter_map(|(nth, symbol)| {
        let whole = frame.func_name().filter(|_| nth == outermost);
        Some(Call {
            function: whole.or_else(|| symbol.name().map(without_generics))?,
            line: symbol.file().zip(symbol.line()),
        })
    });
    let is_std = |call: &Call<'_>| call.line.is_some_and(|(file, _)| file.starts_with(LIBRARY));
    calls.filter(|call| !is_std(call)).collect()
}

/// Strips generic arguments: `index<u8, usize>` becomes `index`.
fn without_generics(name: &str) -> &str {
    match name.find('<') {
        Some(at) if at > 0 => name.get(..at).unwrap_or(name),
        _ => name,
    }
}

/// Shortens a path to start at its crate's directory, dropping the build machine's prefix.
fn short(file: &str) -> String {
    let from = file.rfind("/src/").map_or(0, |source| {
        file.get(..source)
            .and_then(|before| before.rfind('/'))
            .map_or(0, |folder| folder + 1)
    });
    printable(file.get(from..).unwrap_or(file), FILE_CHARS_MAX)
}

fn is_runtime_frame(name: &str) -> bool {
    RUNTIME_PREFIXES.iter().any(|start| name.starts_with(start))
}

/// Demangles a Rust name and makes it safe for a log line. Names from other languages are not
/// demangled.
fn readable(name: &str) -> String {
    let name = format!("{:#}", rustc_demangle::demangle(name));
    printable(&name, NAME_CHARS_MAX)
}

fn printable(text: &str, chars_max: usize) -> String {
    let printable = text.chars().filter(|c| !c.is_control());
    printable.take(chars_max).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_names<'a>(names: impl IntoIterator<Item = &'a str>) -> GuestBacktrace {
        let line = None;
        GuestBacktrace::from_calls(names.into_iter().map(|function| Call { function, line }))
    }

    #[test]
    fn backtrace_source_paths_are_shortened_to_start_at_the_crate_directory() {
        let call = |function, file| Call {
            function,
            line: Some((file, 7)),
        };
        let calls = [
            call(
                "_ZN4hits6divide17hd0f1e83c9ae2e2eaE",
                "/home/me/hits/src/a/b.rs",
            ),
            call("handle", "src/lib.rs"),
            call("dispatch", "C:\\guest.js"),
        ];
        assert_eq!(
            GuestBacktrace::from_calls(calls.into_iter()).to_string(),
            "hits::divide (hits/src/a/b.rs:7) < handle (src/lib.rs:7) < dispatch (C:\\guest.js:7)"
        );
    }

    #[test]
    fn generic_arguments_are_stripped_from_backtrace_function_names() {
        assert_eq!(without_generics("index<u8, usize>"), "index");
        assert_eq!(
            without_generics("{closure#0}<hits::Counter>"),
            "{closure#0}"
        );
        assert_eq!(without_generics("<A as B>::c"), "<A as B>::c");
        assert_eq!(without_generics("main"), "main");
    }

    #[test]
    fn backtrace_skips_leading_panic_runtime_frames() {
        let names = [
            "abort",
            "_RNvCs4fqI2P2rA04_7___rustc17rust_begin_unwind",
            "_ZN4core9panicking9panic_fmt17h0123456789abcdefE",
            "_ZN4hits6divide17hd0f1e83c9ae2e2eaE",
            "_ZN57_$LT$hits..Counter$u20$as$u20$guest_sdk..vnode..Vnode$GT$6handle17h7f93dc3f7a495b1aE",
            "_ZN4core3ops8function6FnOnce9call_once17h0123456789abcdefE",
            "vnode:host/vnode@0.1.0#handle",
        ];
        let backtrace = of_names(names);
        assert_eq!(
            backtrace.to_string(),
            "hits::divide < <hits::Counter as guest_sdk::vnode::Vnode>::handle < core::ops::function::FnOnce::call_once \
             < vnode:host/vnode@0.1.0#handle"
        );
        assert!(backtrace.shown().is_some());
        assert_eq!(GuestBacktrace::default().shown(), None);
    }

    #[test]
    fn backtrace_function_names_are_sanitized_and_truncated() {
        let long = "x".repeat(1000);
        let backtrace = of_names(["a\n\u{1b}[31mb", &long]);
        let GuestBacktrace(names) = backtrace;
        assert_eq!(names[0], "a[31mb");
        assert_eq!(names[1].len(), NAME_CHARS_MAX);
        let deep = of_names(std::iter::repeat_n("f", 100));
        assert_eq!(deep.0.len(), FRAMES_MAX);
    }

    #[test]
    fn trap_is_logged_with_one_line_per_stack_frame() {
        let frames = GuestBacktrace(vec!["inner (lib.rs:7)".into(), "outer".into()]);
        let (log, why) = (crate::GuestLog::default(), "panicked".into());
        log.trap(3, "1.0", &crate::GuestError::Trap { why, frames });
        assert_eq!(
            log.page(None, 1).entries[0].message,
            "version 1.0 failed: panicked\n  at inner (lib.rs:7)\n  at outer"
        );
    }
}
