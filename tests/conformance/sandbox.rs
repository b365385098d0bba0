//! A guest may import the WASI file, socket and timer interfaces, but the sandbox denies their use.

use std::io::ErrorKind;
use std::net::TcpListener;

use crate::guests::{TempGuest, beside_kv, rust};
use tests::resp::Reply;

#[test]
fn guest_cannot_open_files_or_sockets_or_sleep() {
    let node = beside_kv(&rust("hostile"), &[]);
    let mut client = node.client();
    let denied = Reply::Error("ERR PermissionDenied".into());

    let file = TempGuest::new(b"kept");
    assert_eq!(client.call(&["HOSTILE.OPEN", "key", file.arg()]), denied);
    assert_eq!(std::fs::read(file.path()).unwrap(), b"kept");

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap();
    assert_eq!(client.run(&format!("HOSTILE.DIAL key {address}")), denied);
    assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);

    let slept = client.run("HOSTILE.SLEEP key");
    assert!(slept.is_error("GUESTTRAP"), "{slept:?}");
    assert!(slept.text().contains("cannot sleep"), "{slept:?}");
}

#[test]
fn guest_stdout_and_stderr_lines_reach_the_node_log() {
    let node = beside_kv(&rust("hostile"), &[]);
    assert_eq!(node.client().run("HOSTILE.PRINT key"), Reply::ok());
    let printed = node.terminate().printed;
    for (level, text) in [("INFO", "first"), ("INFO", "second"), ("WARN", "third")] {
        let mut lines = printed.lines().filter(|line| line.contains(level));
        let message = format!("\"message\":\"{text}\"");
        assert!(lines.any(|line| line.contains(&message)), "{printed}");
    }
}
