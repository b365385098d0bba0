//! Operating system limits on the number of vnodes.

use std::process::Command;

use tests::resp::Reply;
use tests::{Starter, arg, finish, host, text};

/// A command wrapper that limits the address space to 32 GiB.
const LIMITED: [&str; 3] = ["sh", "-c", r#"ulimit -v 33554432 && exec "$0" "$@""#];

#[test]
fn vnodes_start_under_an_address_space_limit_but_a_resize_that_exceeds_it_is_refused() {
    let flags = ["--vnode", "kv", "--ring-size", "256", "--executors", "2"];
    let node = Starter::new(&flags).wrapped(&LIMITED).start();
    assert_eq!(node.json("/v1/status")["verdict"], "ok");
    assert_eq!(node.client().run("SET k v"), Reply::ok());
    node.refuses(
        &["cluster", "resize", "512"],
        &["address space", "ulimit -v"],
    );
}

#[test]
fn a_ring_too_large_for_the_address_space_is_refused_before_any_write() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let mut command = Command::new(LIMITED[0]);
    command.args(&LIMITED[1..]).arg(host());
    command.args([
        "--vnode",
        "kv",
        "--ring-size",
        "1024",
        "--port",
        "0",
        "--data",
        arg(&data),
    ]);
    let output = finish(&mut command);
    assert_eq!(output.status.code(), Some(1));
    assert!(
        text(&output).contains("1024 vnodes need"),
        "{}",
        text(&output)
    );
    assert!(!data.exists());
}
