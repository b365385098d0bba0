//! Tests that the test harness stops the processes that it starts, even when a test panics.

use std::panic::{AssertUnwindSafe, catch_unwind};

use tests::{Starter, eventually};

/// Whether process `pid` is running. A zombie does not count.
fn runs(pid: &str) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[test]
#[cfg(target_os = "linux")]
fn the_harness_kills_a_node_whose_startup_banner_is_incomplete() {
    let script = "echo pid $$; echo ready; exec sleep 600";
    let starter = Starter::new(&["--vnode", "kv"]).wrapped(&["sh", "-c", script]);
    let panic = catch_unwind(AssertUnwindSafe(|| starter.start())).err();
    let words = panic.and_then(|panic| panic.downcast::<String>().ok());
    let words = words.expect("the start panics with a message");
    assert!(words.contains("no resp in the banner"), "{words}");
    let pid = words.lines().find_map(|line| line.strip_prefix("pid "));
    let pid = pid.expect("the banner is in the panic").to_owned();
    eventually("the process to exit", || (!runs(&pid)).then_some(()));
}
